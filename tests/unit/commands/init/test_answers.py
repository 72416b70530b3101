"""What `init` writes for flags about one lock, for a deadlock, and for a leader's plain key."""

from pathlib import Path

import pytest

from lockdoctor.config.file import read_config
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Scope
from tests.support.commands.incident import open_incident, unwrapped

FILE = Path("lockdoctor.toml")
PREFIX = '[[prefix]]\nprefix = "/locks/"\n'
JOB, LEADER = {"max_hold_s": 5400.0}, {"kind": Kind.ELECTION}
WAITER = "/lock/stock/9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d"


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as opened:
        yield opened


def tables():
    tables = read_config(FILE).tables
    return {
        table.prefix.decode(): table.limits for table in tables if table.scope is not Scope.PREFIX
    }


def put(incident, key):
    incident.cluster.put(key.encode(), b"worker-1", incident.cluster.session(15))


def commands(screen):
    return [
        line
        for line in screen.splitlines()
        if (" check " in line and "*/5" in line) or "lockdoctor init" in line
    ]


@pytest.mark.parametrize("typed", [None, "y\n"], ids=["script", "terminal"])
@pytest.mark.parametrize("config", [PREFIX, ""], ids=["configured", "first setup"])
@pytest.mark.parametrize(("flag", "limits"), [("--max-hold 90m", JOB), ("--kind election", LEADER)])
def test_flag_for_one_lock_is_written_once_and_stays_with_it(incident, flag, limits, config, typed):
    FILE.write_text(config)
    incident.lock("/locks/export")
    incident.lock("/locks/other")
    line = f"init /locks/export/ {flag} --write --window 0"

    screen = incident.run(line, typed)
    written = FILE.read_text()
    incident.run(line, typed)

    assert (tables(), FILE.read_text(), incident.status) == ({"/locks/export": limits}, written, 0)
    assert [flag in command for command in commands(screen)] == [False]
    assert "`revoke" in screen
    assert "[j]" not in screen


def test_flag_changes_the_limit_of_an_existing_table(incident):
    FILE.write_text(text := f'{PREFIX}[[lock]]\nname = "/locks/export"\nmax_hold = "6h"\n')
    incident.lock("/locks/export")

    incident.run("init /locks/export --max-hold 90m --write --window 0")

    assert FILE.read_text() == text.replace("6h", "90m")


def test_flags_change_the_limit_of_a_table_and_add_the_kind_that_it_lacks(incident):
    FILE.write_text('[[lock]]\nname = "/lock/job"\nmax_hold = "6h"\n')
    put(incident, "/lock/job")

    incident.run("init /lock/job --kind lock --max-hold 90m --write --window 0")

    assert tables() == {"/lock/job": {"kind": Kind.LOCK, **JOB}}


@pytest.mark.parametrize("kind", ["election", "registration"])
@pytest.mark.parametrize("table", [PREFIX, '[[lock]]\npattern = "/locks/*"\n'])
def test_limit_under_an_inherited_kind_is_written_only_with_kind_lock(incident, table, kind):
    FILE.write_text(text := f'{table}kind = "{kind}"\n')
    incident.lock("/locks/a")
    line = "init /locks/a --max-hold 90m --write --window 0"

    screen = unwrapped(incident.run(line))
    assert (incident.status, FILE.read_text(), "--kind lock" in screen) == (2, text, True)

    incident.run(f"{line} --kind lock")
    assert tables()["/locks/a"] == {"kind": Kind.LOCK, **JOB}


@pytest.mark.parametrize(
    "arguments",
    [
        "/locks/export/",
        "/locks/unseen/ --write",
        "/locks/t/ --write",
        "/locks/export/ /locks/t/1/ --write",
    ],
)
def test_flag_that_is_no_answer_is_said_to_be_unsaved_and_does_not_spread(incident, arguments):
    FILE.write_text(PREFIX)
    incident.lock("/locks/export")
    incident.lock("/locks/t/1")

    screen = incident.run(f"init {arguments} --max-hold 90m --window 0")

    assert (tables(), "Not saved: --max-hold 90m" in screen) == ({}, True)
    assert ["--max-hold" in command for command in commands(screen)] == [False]


@pytest.mark.parametrize("names", [["/locks/a"], ["/locks", "/locks/a"]])
def test_flag_for_a_prefix_goes_into_its_cron_line(incident, names):
    for name in names:
        incident.lock(name)

    (line,) = commands(incident.run("init /locks/ --max-hold 90m --write --window 0"))

    assert (tables(), "--max-hold 90m" in line) == ({}, True)


@pytest.mark.parametrize(
    ("key", "flags", "limits"),
    [
        ("/jobs/nightly", "--kind lock", {"kind": Kind.LOCK}),
        ("/jobs/nightly", "--max-hold 90m", {"kind": Kind.LOCK, **JOB}),
        ("/jobs/nightly", "--kind lock --max-hold 90m", {"kind": Kind.LOCK, **JOB}),
        ("/my-lock/job1", "--kind registration", {"kind": Kind.REGISTRATION}),
        ("/lock/leader", "--kind election", LEADER),
        (WAITER, "--max-hold 90m", JOB),
    ],
)
def test_flags_declare_a_plain_key(incident, key, flags, limits):
    put(incident, key)

    incident.run(f"init {key} {flags} --write --window 0")

    assert tables() == {key: limits}


@pytest.mark.parametrize(
    ("typed", "limits"),
    [
        ("j\n90m\ny\n", {"kind": Kind.LOCK, **JOB}),
        ("k\n/app/export\ny\ny\n", {"kind": Kind.LOCK, "suspect_after_s": 120.0}),
        ("l\ny\n", LEADER),
        ("j\n90m\nn\n", None),
        ("s\n", None),
    ],
    ids=["job", "leak", "leader", "not confirmed", "skipped"],
)
def test_step_for_a_key_that_was_shown_as_a_lock_saves_its_kind(incident, typed, limits):
    FILE.write_text('[[prefix]]\nprefix = "/app/"\n')
    put(incident, "/app/export")
    (step,) = commands(incident.run("show /app/export --kind lock"))

    screen = incident.run(step.partition("lockdoctor ")[2].partition("   (")[0], typed)

    assert tables() == ({"/app/export": limits} if limits else {})
    assert ("Not saved: --kind lock" in screen) is (limits is None)


@pytest.mark.parametrize(
    ("config", "arguments"),
    [
        (PREFIX, "/locks/a --kind election --max-hold 90m"),
        (PREFIX, f"{WAITER} --kind lock"),
        ('[[lock]]\nname = "/locks/a"\nmax_hold = "5m"\n', "/locks/a --kind election"),
        ('[connection]\nendpoints = ["prod:2379"]\n', "/locks/a --max-hold 90m --endpoints b:2379"),
    ],
    ids=["contradiction", "possible waiter", "conflict", "another cluster"],
)
def test_flag_that_cannot_be_written_fails_and_changes_nothing(incident, config, arguments):
    FILE.write_text(config)
    incident.lock("/locks/a")
    put(incident, WAITER)

    incident.run(f"init {arguments} --write --window 0")

    assert (incident.status, FILE.read_text()) == (2, config)


def deadlock(incident):
    first, second = incident.lock("/locks/a"), incident.lock("/locks/b")
    incident.lock("/locks/b", first)
    incident.lock("/locks/a", second)


@pytest.mark.parametrize("config", [PREFIX, f'{PREFIX}max_hold = "6h"\n'])
@pytest.mark.parametrize(
    ("typed", "written"),
    [
        ("l\nl\ny\n", {"/locks/a": LEADER, "/locks/b": LEADER}),
        ("j\n90m /locks/*\n" * 2 + "y\n", {"/locks/*": JOB}),
        ("k\nk\n90m\ny\n", {}),
        ("j\n\n\ny\n", {}),
    ],
    ids=["leaders", "jobs", "a deadlock", "Enter"],
)
def test_person_is_asked_about_the_locks_of_a_deadlock(incident, config, typed, written):
    FILE.write_text(config)
    deadlock(incident)

    screen = incident.run("init", typed)

    assert (tables(), "[k] a deadlock" in unwrapped(screen)) == (written, True)
    incident.run("check")
    assert incident.status == (0 if written else 2)


def test_without_a_person_a_deadlock_gets_only_comments(incident):
    FILE.write_text(PREFIX)
    deadlock(incident)

    incident.run("init --write")

    assert (tables(), FILE.read_text().count("# [[lock]]")) == ({}, 2)
    assert "deadlock" in incident.run("scan")


@pytest.mark.parametrize(("limit", "questions"), [("6h", 1), ("1s", 2)])
def test_lock_within_its_own_limit_is_not_asked_about_again(incident, limit, questions):
    FILE.write_text(f'{PREFIX}[[lock]]\nname = "/locks/a"\nmax_hold = "{limit}"\n')
    deadlock(incident)

    assert incident.run("init", "s\ns\n").count("[k]") == questions


@pytest.mark.parametrize("key", ["/lock/leader", "/supervisor/leader_lock"])
@pytest.mark.parametrize(
    ("typed", "limits"), [("l\ny\n", LEADER), ("j\n90m\ny\n", {"kind": Kind.LOCK, **JOB})]
)
def test_person_can_declare_a_key_that_is_named_like_a_leader(incident, key, typed, limits):
    put(incident, key)

    incident.run(f"init {key}", typed)

    assert tables() == {key: limits}


@pytest.mark.parametrize("scope", ["/locks/", "/locks/a/"])
@pytest.mark.parametrize(
    ("flags", "is_named"),
    [
        ("--endpoints prod:2379", False),
        ("--endpoints prod:2379 --config lockdoctor.toml", True),
        ("--endpoints staging:2379", True),
    ],
)
def test_no_step_names_a_file_that_has_only_other_clusters(incident, scope, flags, is_named):
    FILE.write_text(f'[clusters.staging]\nendpoints = ["staging:2379"]\n{PREFIX}')
    incident.lock("/locks/a")

    screen = incident.run(f"init {scope} {flags} --window 0")

    assert ("--config /" in screen) is is_named
    assert ("may be for another cluster" in unwrapped(screen)) is not is_named


def test_no_cron_line_names_a_file_whose_address_has_led_to_another_cluster(incident, capfd):
    FILE.write_text(f'[connection]\nendpoints = ["localhost:12379"]\n{PREFIX}')
    incident.lock("/locks/a")
    assert len(commands(incident.run("init --window 0"))) == 1

    with open_incident(Path.cwd(), capfd) as other:
        other.cluster.cluster_id += 1
        other.lock("/locks/a")

        assert commands(other.run("init --window 0")) == []
