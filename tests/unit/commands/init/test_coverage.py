"""A lock that was force-released or declared ends up checked, or `init` says that it is not."""

import re
import shlex
import uuid
from pathlib import Path

import pytest

from lockdoctor.commands.init.cron_line import ADD_LINE, COMPARE_LINE
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Scope
from tests.support.commands.incident import keys_of, put, unwrapped

FILE = Path("lockdoctor.toml")
WARNING = {"suspect_after_s": 300.0}
DECLARED = {"kind": Kind.LOCK, **WARNING}
QUESTION = "after how long?"
CRON_S, DAY_S = 300, 86_400
UUID = b"9b1deb4d3b7d4bad"


def tables():
    locks = (table for table in read_config(FILE).tables if table.scope is not Scope.PREFIX)
    return {table.prefix.decode(): table.limits for table in locks}


def prefixes():
    selecting = (table for table in read_config(FILE).tables if table.scope is Scope.PREFIX)
    return [table.prefix.decode() for table in selecting]


def check_of(screen):
    """Return the arguments of the printed cron line."""
    (line,) = re.findall(r"\*/5 .*? (check .*)", screen)
    return line


def free(incident, name, flags=""):
    incident.run(f"revoke {name} {flags} --force --yes")
    assert incident.status == 0


def leak_and_free(incident, *names):
    for name in names:
        incident.lock(name)
        free(incident, name)


def run_cron(incident, line):
    """Return the mails of the checks within a limit of 5m plus two more."""
    mails = ""
    for _ in range(3):
        incident.cluster.clock.advance(CRON_S)
        mails += incident.run(line)
    return mails


@pytest.mark.parametrize(
    ("check", "since_check_s", "is_running"),
    [
        (None, CRON_S, True),
        (None, DAY_S, False),
        ("check /other/", CRON_S, False),
        ("scan", CRON_S, False),
    ],
    ids=["its line", "long ago", "other keys", "no check"],
)
def test_line_that_cron_has_just_run_is_not_to_be_added_again(
    incident, check, since_check_s, is_running
):
    incident.lock("/jobs/a"), incident.lock("/other/a")
    line = check_of(incident.run("init /jobs/ --write"))
    incident.run(check or line)
    incident.cluster.clock.advance(since_check_s)

    screen = unwrapped(again := incident.run("init /jobs/ --write"))

    assert (COMPARE_LINE in screen, ADD_LINE in screen) == (is_running, not is_running)
    assert check_of(again) == line


def test_bare_init_covers_a_lock_without_a_leading_slash_that_is_declared_later(incident):
    put(incident, "rx/manifest")
    screen = incident.run("init", "y\n")

    incident.run("init rx/manifest --kind lock --max-hold 5m --write")

    assert (prefixes(), "--all-keys" in shlex.split(check_of(screen))) == ([], True)
    assert "read permission on every key" in screen
    assert "rx/manifest is leaked" in run_cron(incident, check_of(screen))


@pytest.mark.parametrize("line", ["check", "revoke --yes"])
def test_script_needs_no_prefix_after_a_bare_init(incident, line):
    put(incident, "/services/a")
    screen = incident.run("init --write")

    incident.run(line)

    assert (incident.status, prefixes()) == (0, ["/"])
    assert "--all-keys" in shlex.split(check_of(screen))


def test_bare_init_still_works_for_a_role_that_reads_only_under_the_slash(incident):
    incident.cluster.denied_prefixes.add(b"")

    screen = incident.run("init --write")

    assert (incident.status, prefixes()) == (0, ["/"])
    assert "Only the keys under / are covered" in screen


def test_new_file_names_the_history_even_if_that_is_the_default(incident, monkeypatch, tmp_path):
    with monkeypatch.context() as patch:
        patch.delenv("LOCKDOCTOR_HISTORY")
        patch.setattr("lockdoctor.history.database.paths.state_directory", lambda _: tmp_path)
        incident.run("init /a/ --write --window 0")

    assert read_config(FILE).history == tmp_path / "history.sqlite3"


def test_every_kind_of_freed_lock_is_asked_about_and_its_next_leak_is_mailed(incident):
    def leak_all():
        incident.lock("/billing/acme")
        incident.cluster.put(b"/locks/export", UUID, incident.cluster.session(15))
        put(incident, "/my-lock/job", "rx/manifest")

    leak_all()
    names = ["/billing/acme", "/locks/export", "/my-lock/job", "rx/manifest"]
    for name in names:
        free(incident, name, "--kind lock")

    screen = incident.run("init", "\ny\ny\n")
    leak_all()

    assert (screen.count(QUESTION), "[j]" in screen, "not warn" in screen) == (1, False, False)
    mails = run_cron(incident, check_of(screen))
    assert [name for name in names if f"{name} is suspect" in mails] == names


@pytest.mark.parametrize(("days", "questions"), [(6, 1), (8, 0)])
def test_lock_is_asked_about_for_a_week(incident, days, questions):
    leak_and_free(incident, "/jobs/a")
    incident.cluster.clock.advance(days * DAY_S)

    assert incident.run("init", "\n").count(QUESTION) == questions


@pytest.mark.parametrize(
    "config",
    [
        '[[lock]]\nname = "/jobs/a"\nmax_hold = "1h"\n',
        '[[lock]]\nname = "/jobs/a"\nkind = "election"\n',
        '[[prefix]]\nprefix = "/other/"\n',
    ],
    ids=["has a limit", "a leader", "outside the scope"],
)
def test_freed_lock_that_needs_no_limit_is_not_asked_about(incident, config):
    leak_and_free(incident, "/jobs/a")
    FILE.write_text(config)

    assert "was force-released" not in incident.run("init", "\n")


def test_lock_that_its_client_released_is_not_asked_about(incident):
    lease = incident.lock("/jobs/a")
    incident.run("check /jobs/")
    incident.unlock("/jobs/a", lease)

    assert QUESTION not in incident.run("init", "\n")


def test_reported_hold_that_was_freed_needs_only_the_question_about_a_warning(incident):
    incident.lock("/jobs/a")
    for _ in range(15):
        incident.cluster.clock.advance(CRON_S)
        incident.run("check /jobs/")
    free(incident, "/jobs/a")

    assert "[j]" not in incident.run("init /jobs/", "5m\ny\n")
    assert tables() == {"/jobs/*": WARNING}


def test_family_gets_one_question(incident):
    leak_and_free(incident, "/orders/17", "/orders/18")

    assert incident.run("init", "5m\ny\n").count(QUESTION) == 1
    assert tables() == {"/orders/*": WARNING}


@pytest.mark.parametrize(
    ("answer", "subjects"),
    [
        ("jobs/17 jobs/18\ny", ["jobs/17", "jobs/18"]),
        ("\nn\ny", ["jobs/17", "jobs/18"]),
        ("\nn\nn", []),
        ("\ny", ["jobs/*"]),
    ],
)
def test_unrecognized_keys_of_one_family_become_locks_only_after_a_yes(incident, answer, subjects):
    for name in ("jobs/17", "jobs/18"):
        put(incident, name)
        free(incident, name, "--kind lock")

    screen = incident.run("init", f"5m {answer}\ny\n")

    assert (screen.count(QUESTION), tables()) == (1, dict.fromkeys(subjects, DECLARED))
    assert ("Checks skip such keys" in unwrapped(screen)) is answer.startswith("\n")


def test_one_numbered_lock_is_offered_its_family_and_a_line_for_it(incident):
    leak_and_free(incident, "/orders/17")

    screen = incident.run("init /orders/17/", "5m\ny\n")
    incident.lock("/orders/18")

    assert "/orders/18 is suspect" in run_cron(incident, check_of(screen))


LIMITED = '[[prefix]]\nprefix = "rx/"\nmax_hold = "1h"\n'


@pytest.mark.parametrize(
    ("config", "typed", "written"),
    [
        ("", "5m rx/manifest\ny\ny\n", {"rx/manifest": DECLARED}),
        ("", "5m rx/manifest\nn\ny\n", {}),
        ("", "s\ny\n", {}),
        ("", "5m rx/manifest\ny\nn\n", {}),
        (LIMITED, "rx/manifest\ny\ny\n", {"rx/manifest": {"kind": Kind.LOCK}}),
        (LIMITED, "rx/manifest\nn\n", {}),
    ],
)
def test_unrecognized_key_is_declared_or_said_to_be_unchecked(incident, config, typed, written):
    put(incident, "rx/manifest")
    free(incident, "rx/manifest", "--kind lock")
    FILE.write_text(config)

    screen = incident.run("init rx/manifest --kind lock", typed)

    assert (tables(), "Cron will not warn about rx/manifest" in screen) == (written, not written)
    assert ("suspect_after" in screen) is (config != LIMITED)
    assert "--kind" not in check_of(screen)
    assert ("Not saved" in screen) is ("manifest\ny" not in typed)


def test_skip_warns_about_a_single_key_but_not_about_a_queue(incident):
    leak_and_free(incident, "/jobs/a")
    put(incident, "/my-lock/job")
    free(incident, "/my-lock/job", "--kind lock")

    screen = incident.run("init", "s\ny\n")

    assert (tables(), re.findall(r"not warn about (\S+)", screen)) == ({}, ["/my-lock/job"])


def test_first_init_after_an_incident_prints_a_line_for_all_that_was_scanned(incident):
    incident.lock("/jobs/a")
    incident.run("scan /jobs/ --window 0")
    free(incident, "/jobs/a")

    screen = incident.run("init /jobs/a/", "5m\ny\n")

    assert (prefixes(), check_of(screen).split()[:2]) == ([], ["check", "/jobs/"])


SLASH = '[[prefix]]\nprefix = "/"\n'


@pytest.mark.parametrize(
    ("config", "arguments", "typed", "is_added"),
    [
        (SLASH, "--kind lock --max-hold 5m --write", None, True),
        (SLASH, "", "j\n5m\ny\ny\n", True),
        (SLASH, "", "j\n5m\ny\n", False),
        (f'{SLASH}[[lock]]\nname = "rx/manifest"\nkind = "lock"\n', "--write", None, True),
        (SLASH, "--kind registration --write", None, False),
        (SLASH, "--write", None, False),
        ('[[prefix]]\nprefix = "rx/"\n', "--kind lock --max-hold 5m --write", None, False),
        ("# no prefixes\n", "--kind lock --max-hold 5m --write", None, False),
        (
            f'{SLASH}[[prefix]]\nprefix = "rx/"\nkind = "ignore"\n',
            "--kind lock --write",
            None,
            False,
        ),
    ],
    ids=[
        *("--write", "yes", "Enter", "declared earlier", "no lock", "undeclared", "covered"),
        *("the line selects the keys", "ignored"),
    ],
)
def test_prefix_is_offered_for_a_declared_lock_outside_all_others(
    incident, config, arguments, typed, is_added
):
    FILE.write_text(config)
    put(incident, "rx/manifest")

    incident.run(f"init rx/manifest {arguments}", typed)

    assert (incident.status, "rx/manifest" in prefixes()) == (0, is_added)


def test_offer_lists_the_other_keys_and_the_existing_cron_line_then_warns(incident):
    FILE.write_text(SLASH)
    put(incident, "rx/manifest", "rx/other")
    incident.cluster.put(b"rx/manifest-cache", b"data", 0)

    screen = incident.run("init rx/manifest --kind lock --max-hold 5m --write")

    assert re.findall(r"^  (rx/\S+)$", screen, re.MULTILINE) == ["rx/manifest-cache"]
    assert "`revoke --yes` reads" in screen
    assert "any later key that begins with rx/manifest" in screen
    assert "rx/manifest is leaked" in run_cron(incident, "check --changes")


@pytest.mark.parametrize("is_mutex", [True, False])
def test_write_adds_no_prefix_that_would_let_a_script_revoke_another_lock(incident, is_mutex):
    FILE.write_text(SLASH.replace("/", "/other/"))
    put(incident, "/x/job")
    if is_mutex:
        incident.lock("/x/jobs/nightly")
    else:
        put(incident, "/x/job-west")

    screen = incident.run("init /x/job --kind lock --max-hold 5m --write")

    assert prefixes() == ["/other/"]
    assert "It is not added, because those keys may be locks" in screen


def test_prefix_for_a_single_key_exposes_no_later_neighbor_to_a_script(incident):
    FILE.write_text(SLASH)
    put(incident, "n/eu")
    incident.run("init n/eu --kind lock --write --window 0")
    lease = incident.lock("n/eu-west")
    run_cron(incident, "check")

    incident.run("revoke --yes --max-hold 5m")

    assert keys_of(incident) == {f"n/eu-west/{lease:x}"}


def test_prefix_for_a_mutex_leaves_out_the_names_that_begin_with_its_own(incident):
    FILE.write_text(SLASH.replace("/", "/other/"))
    incident.lock("/x/sync")

    incident.run("init /x/sync --max-hold 5m --write")

    assert prefixes() == ["/other/", "/x/sync/"]
    assert "/x/sync is leaked" in run_cron(incident, "check --changes")


def test_prefix_that_the_role_cannot_read_is_not_added(incident):
    FILE.write_text(SLASH.replace("/", "/other/"))
    leak_and_free(incident, "/orders/17")
    incident.cluster.denied_prefixes.add(b"/orders/")

    screen = incident.run("init /orders/17/", "5m\ny\n")

    assert (prefixes(), tables()) == (["/other/"], {"/orders/*": WARNING})
    assert "Cron will not check /orders/:" in unwrapped(screen)


def test_signal_during_the_scan_of_an_offered_prefix_changes_nothing(incident, monkeypatch):
    config = '[[prefix]]\nprefix = "/other/"\n'
    FILE.write_text(config)
    incident.lock("/jobs/a")

    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr("lockdoctor.commands.init.runner.read_locks", interrupt)
    incident.run("init /jobs/a/ --max-hold 5m --write")

    assert (incident.status, FILE.read_text()) == (130, config)


@pytest.mark.parametrize(("neighbor", "added"), [("/t/b/export", ["/t/"]), ("/t/b/leader", [])])
def test_write_adds_a_patterns_prefix_only_if_it_covers_no_other_lock(incident, neighbor, added):
    pattern = '[[lock]]\npattern = "/t/*/export"\nmax_hold = "5m"\n'
    FILE.write_text(SLASH.replace("/", "/other/") + pattern)
    incident.lock("/t/a/export")
    incident.lock(neighbor)

    incident.run("init /t/ --write --window 0")

    assert prefixes() == ["/other/", *added]


@pytest.mark.parametrize("config", ["# no prefixes\n", SLASH.replace("/", "/pay/")])
def test_lock_that_no_check_reads_gets_a_line_of_its_own(incident, config):
    FILE.write_text(config)
    incident.run("check /pay/ --no-sessions")
    incident.run("scan --all-keys --window 0")
    leak_and_free(incident, "/jobs/a")

    screen = incident.run("init /jobs/a/", "5m /jobs/a\ny\ny\n")
    incident.lock("/jobs/a")

    assert "No check in the history has read /jobs/a." in screen
    assert ("is needed only if" in unwrapped(screen)) is bool(prefixes())
    assert re.match("check /jobs/a/ --config .* --no-sessions", check_of(screen))
    assert "/jobs/a is suspect" in run_cron(incident, check_of(screen))
    again = incident.run("init /jobs/a/ --max-hold 1h --write")
    assert ("A check read /jobs/a at" in again, "*/5" in again) == (True, False)


def test_bare_scan_still_finds_other_locks_after_the_init_for_a_freed_one(incident):
    leak_and_free(incident, "/jobs/export")
    incident.run("init /jobs/export/", "5m\ny\n")
    incident.lock("/pay/settle")

    assert "/pay/settle" in incident.run("scan")
    assert (incident.status, tables()) == (1, {"/jobs/*": WARNING})


def test_freed_lock_is_offered_a_pattern_however_long_its_leak_lasted(incident):
    for area in (b"north", b"south"):
        value = uuid.uuid1(node=1).bytes  # as python-etcd3 writes it
        incident.cluster.put(b"/locks/roster/" + area, value, incident.cluster.session(60))
    incident.run("scan --window 0")
    incident.cluster.delete(b"/locks/roster/south")
    incident.cluster.clock.advance(CRON_S)
    free(incident, "/locks/roster/north")

    incident.run("init /locks/roster/north", "5m\ny\n")

    assert tables() == {"/locks/roster/*": WARNING}


def test_second_bare_init_of_a_script_prints_the_same_line(incident):
    put(incident, "/services/a")

    assert check_of(incident.run("init --write")) == check_of(incident.run("init --write"))


@pytest.mark.parametrize(
    ("arguments", "answer", "is_asked", "users"),
    [
        ("/team/ --user team:secret", "y", True, ["team"]),
        ("/team/ --user oncall:secret", "", True, []),
        ("/team/ --user root:secret", "y", False, []),
        ("/team/a/ --user oncall:secret", "y", False, []),
    ],
    ids=["a team", "Enter", "root", "the step of revoke"],
)
def test_login_of_a_run_after_a_revoke_gets_into_the_line_only_after_a_yes(
    incident, arguments, answer, is_asked, users
):
    leak_and_free(incident, "/team/a")
    Path("password").write_text("secret")
    FILE.write_text('[connection]\nuser = "cron"\npassword_file = "password"\n')

    screen = incident.run(f"init {arguments}", f"s\n{answer}\n")

    assert ("Should cron log in" in screen) is is_asked
    assert re.findall(r"--user (\w+)", check_of(screen)) == users


@pytest.mark.parametrize(
    ("flags", "typed", "added"), [("", "5m\ny\n", []), ("--max-hold 5m --write", None, ["/a/"])]
)
def test_config_login_that_cannot_be_tested_is_still_the_one_for_cron(
    incident, flags, typed, added
):
    leak_and_free(incident, "/a")
    login = '[connection]\nuser = "cron"\npassword_file = "/nonexistent"\n'
    FILE.write_text(login + SLASH.replace("/", "/pay/"))

    screen = incident.run(f"init /a/ --user root:secret {flags}", typed)

    assert ("Cannot test whether cron" in screen, prefixes()) == (True, ["/pay/", *added])
    assert ("--user" in check_of(screen), "umask" in screen) == (False, False)
