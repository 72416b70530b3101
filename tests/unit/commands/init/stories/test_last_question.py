"""Enter at the last question saves mere warnings. It never saves more, or discards an answer."""

import re
from pathlib import Path

import pytest

from tests.golden.record.shell import Terminal
from tests.support.commands.incident import put, unwrapped

FILE = Path("lockdoctor.toml")
ENTERS = "\n" * 9
YES, NO, NO_DEFAULT = "Y/n", "y/N", "y/n"
UNSAVED = "the cron line has none of these"


def default_of(screen):
    return re.search(r"\.toml\? \[(...)\]", screen)[1]


def reasons_of(screen):
    """Return the first words of each explanation of why Enter does not confirm."""
    return re.findall(r"because it (\w+ a \w+)", unwrapped(screen))


def saved():
    return FILE.read_text() if FILE.exists() else ""


@pytest.fixture
def freed(incident):
    """An incident in which /bins/north was force-released."""
    incident.lock("/bins/north")
    incident.run("revoke /bins/north --force --yes")
    return incident


def test_enter_alone_gets_the_next_leak_mailed(freed):
    screen = freed.run("init /bins/north/", ENTERS)
    (line,) = re.findall(r"\*/5 .*? (check .*)", screen)
    freed.lock("/bins/south")
    freed.run(line)
    freed.cluster.clock.advance(300)

    assert "/bins/south is suspect" in freed.run(line)
    assert UNSAVED not in unwrapped(screen)


@pytest.mark.parametrize(
    ("flags", "which"), [("", "in this directory"), ("--config own.toml", "that read this file")]
)
def test_new_file_says_which_commands_will_use_it(freed, flags, which):
    screen = unwrapped(freed.run(f"init /bins/north/ {flags}", ENTERS))

    assert f"Later commands {which} will use" in screen


@pytest.mark.parametrize(
    ("existing", "time", "default"),
    [
        ("", "1h", YES),
        ("", "61m", NO_DEFAULT),
        ('suspect_after = "5m"', "5m", YES),
        ('suspect_after = "5m"', "6m", NO_DEFAULT),
        ('suspect_after = "off"', "2h", YES),
        ('[[lock]]\npattern = "/bins/*"\nsuspect_after = "5m"', "4m", YES),
        ('[[lock]]\npattern = "/bins/*"\nsuspect_after = "5m"', "6m", NO_DEFAULT),
        ('[[lock]]\npattern = "/*/*"\nsuspect_after = "5m"', "6m", NO_DEFAULT),
        ('[[lock]]\npattern = "/docks/*"\nsuspect_after = "5m"', "6m", YES),
        ('[[lock]]\nname = "/bins/south"\nsuspect_after = "5m"', "6m", YES),
        # The freed lock would warn earlier, but the others under its pattern later.
        ('[[lock]]\npattern = "/*/n*"\nsuspect_after = "3h"', "2h", NO_DEFAULT),
    ],
)
def test_enter_saves_a_warning_only_if_none_comes_later(freed, existing, time, default):
    FILE.write_text(before := f"{existing}\n")

    screen = freed.run("init /bins/north/", f"{time}\n{ENTERS}")

    assert (default_of(screen), saved() != before) == (default, default == YES)
    assert "Later commands" not in screen
    assert reasons_of(screen) == ([] if default == YES else ["delays a warning"])


@pytest.mark.parametrize(
    ("bins", "docks", "default"),
    [("5m", "5m", YES), ("5m", "3m", NO_DEFAULT), ("3m", "5m", NO_DEFAULT)],
    ids=["both earlier", "second later", "first later"],
)
def test_enter_saves_several_warnings_only_if_none_comes_later(freed, bins, docks, default):
    freed.lock("/docks/east")
    freed.run("revoke /docks/east --force --yes")
    table = '[[prefix]]\nprefix = "{}"\nsuspect_after = "{}"\n'
    FILE.write_text(table.format("/bins/", bins) + table.format("/docks/", docks))

    screen = freed.run("init /bins/north/ /docks/east/", f"4m\n{ENTERS}")

    assert (default_of(screen), saved().count("[[lock]]")) == (default, 2 if default == YES else 0)


@pytest.mark.parametrize(("last", "is_saved"), [("y\n", True), ("n\n", False), ("", False)])
@pytest.mark.parametrize("answer", ["j\n10h\n", "l\n"], ids=["limit", "leader"])
def test_enter_asks_again_about_a_limit_or_a_kind(incident, answer, last, is_saved):
    FILE.write_text("\n")
    incident.lock("/bins/north")

    screen = incident.run("init /bins/", answer + ENTERS + last)

    assert (default_of(screen), "[[lock]]" in saved()) == (NO_DEFAULT, is_saved)
    assert (UNSAVED in unwrapped(screen)) is not is_saved
    assert reasons_of(screen) == ["sets a limit"]


def test_enter_does_not_save_a_warning_with_a_kind(incident):
    put(incident, "/ship")
    incident.run("revoke /ship --kind lock --force --yes")

    screen = incident.run("init /ship", f"\ny\n{ENTERS}")

    assert (default_of(screen), saved()) == (NO_DEFAULT, "")


@pytest.mark.parametrize(
    ("answers", "question", "table"),
    [
        ("", "Apply this to lots/*?", 'pattern = "lots/*"'),
        ("n\n", 'Set kind = "lock" for lots/L56?', 'name = "lots/L56"'),
    ],
    ids=["pattern", "name"],
)
def test_enter_does_not_decline_the_kind_that_a_warning_needs(incident, answers, question, table):
    put(incident, "lots/L56", value="")
    incident.run("revoke lots/L56 --kind lock --force --yes")

    screen = incident.run("init lots/L56", f"\n{answers}{ENTERS}y\ny\n")

    assert f"{question} [{NO_DEFAULT}]" in screen
    assert unwrapped(screen).count("next leak gets no mail") == 1
    assert table in saved()


@pytest.mark.parametrize(("answer", "default"), [("y", NO_DEFAULT), ("", YES)])
def test_enter_saves_the_warning_only_without_an_added_prefix(freed, answer, default):
    FILE.write_text('[[prefix]]\nprefix = "/docks/"\n')

    screen = freed.run("init /bins/north/", f"\n{answer}\n{ENTERS}")

    assert "Add this prefix? [y/N]" in screen
    assert (default_of(screen), saved().count("[[prefix]]")) == (default, 1)
    assert ("suspect_after" in saved()) is (default == YES)


def test_enter_does_not_save_the_prefix_of_a_new_file(incident):
    incident.lock("/bins/north")

    screen = incident.run("init /bins/", f"k\n{ENTERS}")

    assert (default_of(screen), saved()) == (NO_DEFAULT, "")
    assert reasons_of(screen) == ["adds a prefix"]


def test_enter_does_not_save_a_login(freed):
    screen = freed.run("init /bins/north/ --user admin:secret", ENTERS)

    assert (default_of(screen), saved()) == (NO_DEFAULT, "")
    assert reasons_of(screen) == ["saves a login"]


def test_login_that_the_file_has_already_does_not_change_the_default(freed):
    Path("password").write_text("secret\n")
    FILE.write_text('[connection]\nuser = "cron"\npassword_file = "password"\n')

    assert default_of(freed.run("init /bins/north/", ENTERS)) == YES


def test_enter_declines_a_prefix_if_there_is_no_answer_to_lose(incident):
    screen = incident.run("init /bins/", ENTERS)

    assert (default_of(screen), saved()) == (NO, "")
    assert UNSAVED not in unwrapped(screen)


@pytest.mark.parametrize("is_interrupted", [False, True], ids=["end of input", "Ctrl-C"])
@pytest.mark.parametrize(("flags", "answered"), [("", 0), ("", 1), ("--write", 0)])
def test_end_of_input_and_ctrl_c_save_nothing(freed, monkeypatch, flags, answered, is_interrupted):
    def read_or_interrupt(terminal, readline=Terminal.readline):
        if line := readline(terminal):
            return line
        raise KeyboardInterrupt

    if is_interrupted:
        monkeypatch.setattr(Terminal, "readline", read_or_interrupt)

    freed.run(f"init /bins/north/ {flags}", "\n" * answered)

    assert (freed.status, FILE.exists()) == (130 if is_interrupted else 0, False)


@pytest.mark.parametrize(("last", "is_noted"), [("n", True), ("", False)])
def test_single_key_whose_warning_is_declined_is_noted_as_unwatched(incident, last, is_noted):
    put(incident, "/lock/stock/north")
    incident.run("revoke /lock/stock/north --kind lock --force --yes")

    screen = incident.run("init /lock/stock/north", f"\n{last}\n")

    assert ("Cron may not warn" in screen) is is_noted
