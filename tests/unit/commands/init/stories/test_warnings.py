"""After a leak, Enter sets a warning for its neighbors. No job and no script is affected."""

import math
import re
from pathlib import Path

import pytest

from lockdoctor.commands.init.family import LEADER
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope
from tests.support.commands.incident import keys_of, put

FILE = Path("lockdoctor.toml")
CRON_S = 300
QUESTION = "Warn about the next one"
WARNING, JOB = {"suspect_after_s": 120.0}, {"max_hold_s": 36_000.0}
WARNING_TABLE = '[[lock]]\npattern = "/bins/*"\nsuspect_after = "2m"\n'


def tables():
    locks = (table for table in read_config(FILE).tables if table.scope is not Scope.PREFIX)
    return {table.prefix.decode(): table.limits for table in locks}


def leak_and_free(incident, *names):
    for name in names:
        incident.lock(name)
        incident.run(f"revoke {name} --force --yes")


@pytest.mark.parametrize(
    ("name", "subject"),
    [
        ("/bins/north", "/bins/*"),
        ("/docks/d-17/c2", "/docks/*/*"),
        ("/docks/d-17/east/c2", "/docks/d-17/east/*"),
        ("/docks/a-b-c-d-e-f", "/docks/*"),
        ("yard:gate:north", "yard:gate:*"),
        ("yard:g-17:north", "yard:*:*"),
        ("/locks/export-acme", "/locks/export-*"),
        ("/locks/export", "/locks/export"),
        ("/lock/17", "/lock/17"),
        ("/locks/17/export", "/locks/17/*"),
    ],
)
def test_enter_chooses_the_pattern_of_the_next_leak_but_never_all_locks(incident, name, subject):
    leak_and_free(incident, name)

    screen = incident.run(f"init {name}/", "\n\n")

    assert tables() == {subject: WARNING}
    assert re.findall(r"(\S+) \[y/n\]", screen, re.IGNORECASE) == ["lockdoctor.toml?"]


def test_enter_sets_a_warning_although_a_waiter_holds_the_freed_lock_now(incident):
    leak_and_free(incident, "/bins/north")
    incident.lock("/bins/north")

    screen = incident.run("init /bins/north/", "\n\ny\n")

    assert "force-released" in screen.partition("What is /bins/")[0]
    assert tables() == {"/bins/*": WARNING}


def test_name_with_one_part_stays_a_name(incident):
    leak_and_free(incident, "/my-lock")

    incident.run("init /my-lock/", "\ny\n")

    assert tables() == {"/my-lock": WARNING}


def test_second_check_mails_the_next_leak_but_not_the_job_beside_it(incident):
    incident.lock("/bins/stocktake")
    leak_and_free(incident, "/bins/north")
    screen = incident.run("init /bins/", "j\n10h\n" + "\n" + "y\n")
    (line,) = re.findall(r"\*/5 .*? (check .*)", screen)
    incident.lock("/bins/south")

    first = incident.run(line)
    incident.cluster.clock.advance(CRON_S)
    second = incident.run(line)

    assert tables() == {"/bins/stocktake": JOB, "/bins/*": WARNING}
    assert (first, re.findall(r"(/\S+) is (\w+) \(", second)) == ("", [("/bins/south", "suspect")])


@pytest.mark.parametrize(("held_s", "after_s"), [(30, 120), (200, 600), (2400, 3600)])
def test_default_is_above_the_healthy_holds(incident, held_s, after_s):
    lease = incident.cluster.session(15)
    incident.run("check /bins/")
    incident.lock("/bins/north", lease)
    incident.run("check /bins/")
    incident.cluster.clock.advance(held_s)
    incident.run("check /bins/")
    incident.unlock("/bins/north", lease)
    incident.run("check /bins/")
    leak_and_free(incident, "/bins/north")

    # A hold of 40m is long enough for the question about what it was.
    incident.run("init /bins/ --write", "k\n\n" if held_s > 600 else "\n")

    assert tables() == {"/bins/*": {"suspect_after_s": after_s}}


def list_warnings(screen):
    """Return the rows of the question about the warnings."""
    return re.findall(r'^  (/\S+) +suspect_after = "(\w+)"$', screen, re.MULTILINE)


def test_incident_needs_two_answers_for_a_job_one_for_a_leader_and_one_for_all_leaks(incident):
    jobs = ["/bins/stocktake", "/crates/41", "/crates/42", "/mail/digest", "/ovens/2"]
    leaders = ["/plant/scheduler", "/yard/dispatcher"]
    patterns = ["/bins/*", "/docks/*/*", "/orders/*", "/ovens/*"]
    for name in (*jobs, *leaders):
        incident.lock(name)
    leak_and_free(incident, "/bins/north", "/docks/d-17/c2", "/orders/7", "/ovens/3")
    answers = ["j", "10h"] * len(jobs) + ["l"] * len(leaders) + [""]

    screen = incident.run("init", "".join(f"{answer}\n" for answer in (*answers, "y")))

    assert list_warnings(screen) == [(pattern, "2m") for pattern in patterns]
    assert tables() == {
        # Once no other lock of its family is in doubt, a job's limit is for the family.
        **{name.replace("42", "*"): JOB for name in jobs},
        **dict.fromkeys(leaders, LEADER),
        **dict.fromkeys(patterns, WARNING),
    }


@pytest.mark.parametrize(
    ("typed", "subjects", "after_s"),
    [
        ("5m", ["/bins/*", "/docks/a/*"], 300),
        ("/docks/*/*", ["/bins/*", "/docks/*/*"], 120),
        ("5 min /bins/north /docks/*/b", ["/bins/north", "/docks/*/b"], 300),
        ("5m /dock/*/*\n", ["/bins/*", "/docks/a/*"], 120),
        ("5m /*/*\n", ["/bins/*", "/docks/a/*"], 120),
        ("s", [], None),
    ],
    ids=["a time", "a pattern", "both", "no match", "all keys", "skip"],
)
def test_typed_time_is_for_all_leaks_and_a_pattern_for_those_that_it_matches(
    incident, typed, subjects, after_s
):
    leak_and_free(incident, "/bins/north", "/docks/a/b")

    incident.run("init --write", f"{typed}\n")

    assert tables() == {subject: {"suspect_after_s": after_s} for subject in subjects}


def test_one_warning_answers_for_all_freed_locks_that_it_covers(incident):
    leak_and_free(incident, "/bins/north", "/bins/south")

    screen = incident.run("init /bins/ --write", "\n")

    assert (screen.count(QUESTION), tables()) == (1, {"/bins/*": WARNING})


@pytest.mark.parametrize("job", ["/bins/t-2", "/bins/upkeep"], ids=["one family", "two families"])
@pytest.mark.parametrize(("typed", "is_declared"), [("j\n10h\n", True), ("\n", False)])
def test_warning_leaves_the_question_about_a_job_open_and_survives_a_skip(
    incident, job, typed, is_declared
):
    incident.lock("/bins/t-1")
    incident.lock(job)

    incident.run("init /bins/ --write", f"k\n{typed}\n")

    assert tables() == {"/bins/*": WARNING, **({job: JOB} if is_declared else {})}


@pytest.mark.parametrize(("written", "after_s"), [("off", math.inf), ("20m", 1200.0)])
@pytest.mark.parametrize("subject", ['name = "/bins/north"', 'pattern = "/bins/*"'])
def test_enter_keeps_the_users_warning_and_a_typed_time_changes_it(
    incident, written, after_s, subject
):
    leak_and_free(incident, "/bins/north")
    FILE.write_text(text := f'[[lock]]\n{subject}\nsuspect_after = "{written}"\n')

    incident.run("init /bins/ --write", "\n\n")
    assert list(tables().values()) == [{"suspect_after_s": after_s}]

    incident.run("init /bins/ --write", "5m /bins/north\n" if "name" in subject else "5m\n")
    assert FILE.read_text() == text.replace(written, "5m")


def test_leak_under_a_limit_gets_no_question(incident):
    FILE.write_text('[[lock]]\npattern = "/bins/*"\nmax_hold = "2m"\n')
    incident.lock("/bins/north")
    incident.run("check /bins/")
    incident.cluster.clock.advance(CRON_S)

    screen = incident.run("init /bins/north/ --write", "k\n\n\n")

    assert ("What is /bins/" in screen, QUESTION in screen) == (True, False)


@pytest.mark.parametrize(
    ("neighbor", "subject"),
    [("healthy", "/bins/t-*"), ("freed", "/bins/t-1"), ("has a warning", "/bins/t-1")],
)
def test_enter_gives_a_job_no_pattern_that_would_hide_a_leak(incident, neighbor, subject):
    incident.lock("/bins/t-1")
    lease = incident.lock("/bins/t-2")
    incident.run("check /bins/")
    if neighbor == "freed":
        incident.run("revoke /bins/t-2 --force --yes")
    else:
        incident.unlock("/bins/t-2", lease)
    if neighbor == "has a warning":
        FILE.write_text(WARNING_TABLE)

    incident.run("init /bins/ --write", "j\n10h\n" + "\n" * 5)

    assert [name for name, limits in tables().items() if limits == JOB] == [subject]


@pytest.mark.parametrize(("has_waiter", "subject"), [(False, "/bins/t-*"), (True, "/bins/t-1")])
def test_enter_declares_a_job_so_that_the_next_scan_is_clean(incident, has_waiter, subject):
    incident.lock("/bins/t-1")
    lease = incident.lock("/bins/t-2")
    incident.run("check /bins/")
    incident.unlock("/bins/t-2", lease)
    if has_waiter:
        incident.lock("/bins/t-1")

    incident.run("init /bins/ --write", "j\n10h\n" + "\n" * 5)
    incident.run("scan /bins/")

    assert (tables(), incident.status) == ({subject: JOB}, 0)


def test_later_leak_takes_back_the_pattern_of_a_job(incident):
    incident.lock("/bins/a")
    incident.lock("/bins/b")

    incident.run("init /bins/ --write", "j\n10h /bins/*\ny\n" + "k\n" + "\n")

    assert tables() == {"/bins/a": JOB, "/bins/*": WARNING}


def test_enter_alone_never_makes_a_key_a_lock(incident):
    put(incident, "yard:gate:north")
    incident.run("revoke yard:gate:north --kind lock --force --yes")

    incident.run("init yard:gate:north --write", "\n" * 9)

    assert not FILE.exists()


def test_key_that_checks_find_by_its_name_gets_no_kind(incident):
    put(incident, "/my-lock/job")

    incident.run("init /my-lock/job --write", "k\n/my-lock/job\n")

    assert tables() == {"/my-lock/job": WARNING}


@pytest.mark.parametrize(
    ("mistyped", "own"),
    [
        ('pattern = "/bin/*"', 'pattern = "/bins/*"'),
        ('name = "/bins/stocktak"', 'name = "/bins/stocktake"'),
    ],
)
@pytest.mark.parametrize(
    ("setting", "is_spared"), [('suspect_after = "2m"', True), ('max_hold = "2m"', False)]
)
def test_warning_does_not_let_a_script_free_a_job_with_a_mistyped_table(
    incident, mistyped, own, setting, is_spared
):
    FILE.write_text(f'[[lock]]\n{mistyped}\nmax_hold = "10h"\n[[lock]]\n{own}\n{setting}\n')
    incident.lock("/bins/stocktake")
    incident.run("check /bins/")
    incident.cluster.clock.advance(CRON_S)

    incident.run("revoke --prefix /bins/ --max-hold 1m --yes")

    assert bool(keys_of(incident)) is is_spared


def test_two_similar_warnings_do_not_stop_a_script_from_freeing_a_leak(incident):
    FILE.write_text(WARNING_TABLE + WARNING_TABLE.replace("bins", "bin"))
    incident.lock("/bins/north")
    incident.run("check /bins/")
    incident.cluster.clock.advance(CRON_S)

    incident.run("revoke --prefix /bins/ --max-hold 1m --yes")

    assert keys_of(incident) == set()


@pytest.mark.parametrize(("limits", "name"), [(WARNING, b"/bins/a/b/7"), (JOB, b"/bins/a/b")])
def test_warning_does_not_take_a_foreign_key_away_from_its_own_limit(limits, name):
    policy = Policy(tables=(ConfigTable(b"/bins/*/*", limits, scope=Scope.PATTERN),))
    key = LockKey(
        key=b"/bins/a/b/7", value=b"", lease_id=7, create_revision=2, mod_revision=2, version=1
    )

    assert policy.name_for_key(key) == name


@pytest.mark.parametrize(
    ("line", "typed", "rows"),
    [
        ("init /bins/north/", "s\n", []),
        ("init /bins/", "s\n", ["/bins/south"]),
        ("init /bins/", None, ["/bins/north", "/bins/south"]),
    ],
    ids=["only questions", "also a healthy lock", "no terminal"],
)
def test_table_of_families_has_no_row_that_a_question_repeats(incident, line, typed, rows):
    lease = incident.lock("/bins/south")
    incident.run("check /bins/")
    incident.unlock("/bins/south", lease)
    incident.run("check /bins/")
    leak_and_free(incident, "/bins/north")

    screen = incident.run(line, typed)

    assert re.findall(r"^(/\S+)  +\d", screen, re.MULTILINE) == rows
    assert ("PROPOSAL" in screen, "no lock needs" in screen) == (bool(rows), False)


OTHER_PREFIX = '[[prefix]]\nprefix = "/other/"\n'


@pytest.mark.parametrize("flags", ["", "--write"])
@pytest.mark.parametrize(("answer", "is_added"), [("", False), ("y", True)])
def test_prefix_for_a_warning_needs_a_yes(incident, flags, answer, is_added):
    FILE.write_text(OTHER_PREFIX)
    leak_and_free(incident, "/bins/north")

    incident.run(f"init /bins/north/ {flags}", f"\n{answer}\ny\n")

    assert tables() == {"/bins/*": WARNING}
    assert ('prefix = "/bins/"' in FILE.read_text()) is is_added


def test_script_adds_no_prefix_for_a_warning_that_covers_a_running_job(incident):
    FILE.write_text(OTHER_PREFIX + WARNING_TABLE)
    incident.lock("/bins/stocktake")

    incident.run("init /bins/ --write --window 0")

    assert 'prefix = "/bins/"' not in FILE.read_text()


def test_second_init_for_a_freed_lock_prints_no_narrower_line_than_the_first(incident):
    incident.run("check /other/")
    leak_and_free(incident, "/bins/north")

    screens = incident.run("init /bins/north/", "\ny\n"), incident.run("init /bins/north/", "\n")

    assert [re.findall(r"\*/5 .*? check (\S+)", screen) for screen in screens] == [["/bins/"]] * 2
