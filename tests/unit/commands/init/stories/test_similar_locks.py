"""`init` asks which locks get a limit or a warning, and lists the keys that a limit covers."""

import re
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.commands.init.changes import JOB_EFFECT, WARNING_EFFECT
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.policy import Scope
from tests.support.commands.incident import keys_of, put, revoke_steps, unwrapped

FILE = Path("lockdoctor.toml")
CRON_S = 300
WEEKLY, DAILY, HOURLY = "/mail/send/weekly", "/mail/send/daily", "/mail/send/hourly"
REGISTRATION = "/mail/send/smtp-relay"
AUDIO = "/funds/fy27/audio"
FUNDS = [f"/funds/fy27/{name}" for name in ("books", "film", "maps", "music", "print")]


def subjects():
    tables = read_config(FILE).tables
    return [table.prefix.decode() for table in tables if table.scope is not Scope.PREFIX]


def offers(screen):
    """Return the names and patterns that the question about a job suggests adding."""
    added = re.search("get it, add (.*?) after the time", unwrapped(screen))
    return added[1].split(" or ") if added else []


def listed(screen):
    return re.findall(r"^  (/[^\s,]+)(?:,|$)", screen, re.MULTILINE)


def mailed_leaks(incident, screen):
    """Run the printed cron line for longer than 5m, and return the locks it reports."""
    (line,) = re.findall(r"\*/5 .*? (check .*)", screen)
    mails = ""
    for _ in range(3):
        incident.cluster.clock.advance(CRON_S)
        mails += incident.run(line)
    return set(re.findall(r"(\S+) is (?:leaked|suspect|blocking)", mails))


def free_mutex(incident, name, beside):
    """Scan a leaked mutex while others are held, release those, and free the leak."""
    incident.lock(name)
    see_briefly(incident, *beside)
    incident.run(f"revoke {name} --force --yes")


def see_briefly(incident, *names):
    """Let one scan see each lock held, and then release it."""
    leases = {name: incident.lock(name) for name in names}
    incident.run("scan --all-keys --window 0")
    for name, lease in leases.items():
        incident.unlock(name, lease)


def free_plain_key(incident, busy=(DAILY, HOURLY)):
    """Scan a leaked lock of npm's etcd3 beside locks with holds of 1s, and free the leak."""
    cluster = incident.cluster

    def hold(key):
        lease = cluster.session(15)
        cluster.put(key.encode(), b"", lease)
        cluster.at(cluster.now + 1, partial(cluster.revoke, lease))

    put(incident, WEEKLY, value="")
    for key in busy:
        for number in range(8):
            cluster.at(cluster.now + 0.5 + 2 * number, partial(hold, key))
    incident.run("scan /mail/ --window 20s")
    cluster.clock.advance(20)  # until the other locks are free
    incident.run(f"revoke {WEEKLY} --kind lock --force --yes")


@pytest.mark.parametrize(
    ("answers", "written", "mailed"),
    [
        ("/funds/fy27/*", ["/funds/fy27/*"], {FUNDS[0]}),
        ("/funds/*/*", ["/funds/*/*"], {FUNDS[0], "/funds/fy28/audio"}),
        (AUDIO, [AUDIO], set()),
    ],
    ids=["the directory", "all directories", "the name"],
)
def test_lock_with_a_number_in_its_directory_can_get_a_pattern_for_its_neighbors(
    incident, answers, written, mailed
):
    free_mutex(incident, AUDIO, beside=FUNDS)

    screen = incident.run(f"init {AUDIO}/", f"5m {answers}\ny\n")
    incident.lock(FUNDS[0])
    incident.lock("/funds/fy28/audio")
    put(incident, "/funds/fy27/ledger-service")

    assert (listed(screen), subjects()) == ([], written)
    assert mailed_leaks(incident, screen) == mailed


@pytest.mark.parametrize(
    ("name", "pattern"),
    [("dock/busy:north:gate2", "dock/busy:*"), ("/bins/north/b09", "/bins/*/*")],
)
def test_chosen_pattern_gets_a_leak_in_a_neighboring_directory_mailed(incident, name, pattern):
    incident.lock(name)
    incident.run(f"revoke {name} --force --yes")

    screen = incident.run(f"init {name}/", f"5m {pattern}\ny\n")
    incident.lock(neighbor := name.replace("north", "south"))

    assert (subjects(), mailed_leaks(incident, screen)) == ([pattern], {neighbor})


@pytest.mark.parametrize(("name", "choices"), [("/a", 0), ("/a/b", 1), ("/a/b/c/d/e/f/g", 3)])
def test_question_about_a_job_suggests_up_to_three_patterns(incident, name, choices):
    incident.lock(name)

    screen = incident.run(f"init {name}/", "j\n")

    assert len(offers(screen)) == choices


@pytest.mark.parametrize(
    ("choice", "subject"),
    [("/tracks/east-1", "/tracks/east-1"), ("", "/tracks/east-*")],
)
def test_job_among_brief_siblings_can_get_a_limit_of_its_own(incident, choice, subject):
    incident.lock("/tracks/east-1")
    lease = incident.lock("/tracks/east-2")
    incident.run("check /tracks/")
    incident.unlock("/tracks/east-2", lease)

    screen = incident.run("init /tracks/", f"j\n10h {choice}\ny\n")

    assert "Report /tracks/east-* as leaked" in screen
    assert offers(screen) == ["/tracks/east-1", "/tracks/*"]
    assert subjects() == [subject]


@pytest.mark.parametrize(
    ("job", "leak", "typed"),
    [
        ("/tracks/a", "/tracks/b", "j\n10h\n5m\n"),
        ("/tracks/b", "/tracks/a", "j\n10h\n5m\n"),
        ("/tracks/1", "/tracks/2", "j\n10h\n5m\n"),
    ],
    ids=["job first", "leak first", "one family"],
)
def test_running_job_keeps_its_own_limit_under_the_pattern_of_a_leak(incident, job, leak, typed):
    incident.lock(job)
    free_mutex(incident, leak, beside=[])

    screen = incident.run("init /tracks/", f"{typed}y\n")
    incident.lock("/tracks/next")

    assert set(subjects()) == {job, "/tracks/*"}
    assert mailed_leaks(incident, screen) == {"/tracks/next"}


@pytest.mark.parametrize(
    ("answer", "written", "reported"),
    [("y", "/mail/send/*", {DAILY, REGISTRATION}), ("n\ny", WEEKLY, set())],
)
def test_unrecognized_keys_become_locks_only_after_a_yes_to_their_list(
    incident, answer, written, reported
):
    free_plain_key(incident)
    put(incident, REGISTRATION)  # no scan has seen it
    incident.cluster.put(b"/mail/send/template", b"data")

    screen = incident.run(f"init {WEEKLY} --kind lock", f"\n{answer}\ny\n")
    put(incident, DAILY, value="")

    assert (listed(screen), subjects()) == ([REGISTRATION, DAILY, HOURLY], [written])
    assert mailed_leaks(incident, screen) == reported
    incident.run("revoke --prefix /mail/ --max-hold 5m --yes")
    assert keys_of(incident) == {DAILY, REGISTRATION, "/mail/send/template"} - reported


@pytest.mark.parametrize("kind", ["registration", "election"])
def test_declared_neighbor_keeps_its_kind_under_the_pattern(incident, kind):
    FILE.write_text(f'[[lock]]\nname = "{REGISTRATION}"\nkind = "{kind}"\n')
    put(incident, REGISTRATION)
    free_plain_key(incident)

    screen = incident.run(f"init {WEEKLY}", "5m\ny\ny\n")
    put(incident, DAILY, value="")

    assert (REGISTRATION in screen, mailed_leaks(incident, screen)) == (False, {DAILY})
    incident.run("revoke --prefix /mail/ --max-hold 5m --yes")
    assert keys_of(incident) == {REGISTRATION}


def test_leaked_key_beside_only_a_registration_is_offered_only_its_directory(incident):
    put(incident, REGISTRATION, value="")
    free_plain_key(incident, busy=())

    screen = incident.run(f"init {WEEKLY}", "5m\nn\ny\ny\n")

    assert ("Apply this to /mail/send/*?" in screen, listed(screen)) == (True, [REGISTRATION])
    assert subjects() == [WEEKLY]  # the pattern was declined


@pytest.mark.parametrize(("answer", "is_offered"), [("k", True), ("j", False)])
def test_pattern_without_a_used_sibling_is_offered_only_for_a_leak(incident, answer, is_offered):
    put(incident, "yard:gate:north", value="")

    assert ("yard:gate:*" in incident.run("init yard:gate:north", f"{answer}\n")) is is_offered


def test_unrecognized_key_gets_no_pattern_whose_matches_cannot_be_read(incident):
    free_plain_key(incident)
    incident.cluster.denied_prefixes.add(b"/mail/send/")

    incident.run(f"init {WEEKLY}", "5m\ny\ny\n")

    assert subjects() == [WEEKLY]


@pytest.mark.parametrize("typed", [None, "y\ny\n"], ids=["script", "terminal"])
def test_write_declares_only_the_named_key(incident, typed):
    free_plain_key(incident)

    screen = incident.run(f"init {WEEKLY} --kind lock --max-hold 5m --write", typed)

    assert (offers(screen), subjects()) == ([], [WEEKLY])


def test_every_held_lock_is_listed_except_those_of_the_same_family(incident):
    FILE.write_text("# no prefixes\n")
    incident.lock("/orders/17")
    leaders = [f"/orders/leader-{letter}" for letter in "abcdefghijkl"]
    for name in (*leaders, *(f"/orders/{number}" for number in range(100, 130))):
        incident.lock(name)

    screen = incident.run("init /orders/17/", "j\n5m /orders/*\n\n")

    assert (listed(screen)[10:], "and 20 more" in screen) == (leaders, True)


def test_question_about_a_family_lists_the_other_locks_that_its_pattern_matches(incident):
    incident.lock("/orders/17")
    see_briefly(incident, "/orders/18", "/orders/audit", "/orders/backup")

    screen = incident.run("init /orders/", "j\n5m\n\n")

    assert "also covers /orders/18, /orders/audit and 1 more." in unwrapped(screen)


def test_step_after_a_revoke_also_asks_about_the_job_that_was_skipped(incident):
    incident.lock("/tracks/a")
    incident.lock("/tracks/b")
    revoked = incident.run("revoke --prefix /tracks/", "/tracks/a\n\n")

    screen = incident.run(re.search(r"lockdoctor init .*", revoked)[0], "j\n10h\n5m\ny\n")
    incident.lock("/tracks/next")

    assert [table.prefix for table in read_config(FILE).tables] == [
        b"/tracks/",
        b"/tracks/b",
        b"/tracks/*",
    ]
    assert mailed_leaks(incident, screen) == {"/tracks/next"}


def leak_beside_jobs(incident, jobs):
    """Leak /g/t-1, which has a waiter, and let jobs of its family run for a minute."""
    for name in ("/g/t-1", "/g/t-1", *jobs):
        incident.lock(name)
    brief = incident.lock("/g/t-3")
    incident.run("scan /g/ --window 0")
    incident.unlock("/g/t-3", brief)
    incident.run("scan /g/")
    incident.cluster.clock.advance(60)


@pytest.mark.parametrize(("about_job", "more"), [("\n", []), ("j\n10h /g/t-2\n", ["/g/t-2"])])
def test_default_is_only_the_hold_that_the_question_named(incident, about_job, more):
    leak_beside_jobs(incident, ["/g/t-2"])
    keys = keys_of(incident)

    screen = incident.run("init /g/", f"j\n20s\n{about_job}y\n")
    incident.run("revoke --prefix /g/ --yes")

    assert re.findall(r"(\S+)\sis\sheld\snow", screen) == ["/g/t-1", "/g/t-2"]
    assert subjects() == ["/g/t-1", *more]
    assert keys - keys_of(incident) == {min(keys)}


def test_pattern_lists_every_held_sibling_that_is_over_the_limit(incident):
    leak_beside_jobs(incident, jobs := [f"/g/t-{number}" for number in range(20, 32)])

    screen = incident.run("init /g/", "j\n20s /g/t-*\n\n")

    assert sorted(re.findall(r"(\S+), held now.*over this limit", screen)) == jobs


def test_question_counts_only_the_waiters_of_the_hold_that_it_names(incident):
    leak_beside_jobs(incident, ["/g/t-2"] * 3)

    assert re.findall(r"\((\d)\swaiter", incident.run("init /g/", "\n\n")) == ["1"]


def test_choice_of_several_names_lists_them(incident):
    leases = {name: incident.lock(name) for name in ("/orders/17", "/orders/18")}
    for _ in range(15):
        incident.cluster.clock.advance(CRON_S)
        incident.run("check /orders/")
    for name, lease in leases.items():
        incident.unlock(name, lease)

    assert listed(incident.run("init /orders/", "j\n3h /orders/17 /orders/18\n")) == list(leases)


@pytest.mark.parametrize(
    ("job", "typed"),
    [
        ("/jobs/west-1", "\nj\n5m /jobs/*\n5m\ny\n"),
        ("/jobs/east-1", "j\n5m /jobs/*\ny\n\ny\n"),
    ],
    ids=["skip first", "pattern first"],
)
def test_skipped_leader_never_gets_the_limit_of_a_pattern(incident, job, typed):
    incident.lock(job)
    leader = incident.lock("/jobs/leader")

    screen = incident.run("init /jobs/", typed)
    incident.cluster.clock.advance(600)
    incident.run("revoke --prefix /jobs/ --yes")

    assert subjects() == [job]
    assert re.search(r"which you skipped|Dropped the pattern /jobs/\*", unwrapped(screen))
    assert keys_of(incident) == {f"/jobs/leader/{leader:x}"}


@pytest.mark.parametrize(
    ("scan", "age_s", "written"),
    [
        ("scan /bins/", 0, "/bins/north"),
        ("list /bins/", 400, "/bins/north"),
        ("list /bins/", 200, "/bins/*"),
    ],
    ids=["reported", "over the new limit", "neither"],
)
def test_pattern_that_may_limit_an_unasked_job_needs_a_yes(incident, scan, age_s, written):
    incident.lock("/bins/north")
    incident.lock("/bins/stocktake")
    incident.run(scan)
    incident.cluster.clock.advance(age_s)

    screen = incident.run("init /bins/north/ --write", "j\n5m /bins/*\n\n")

    assert (listed(screen), subjects()) == (["/bins/stocktake"], [written])


def test_idle_neighbor_does_not_remove_the_question_about_a_running_job(incident):
    see_briefly(incident, "/bins/idle")
    incident.lock("/bins/north")
    incident.lock("/bins/stocktake")
    incident.run("scan /bins/")

    screen = incident.run("init /bins/north/ --write", "j\n5m /bins/*\n\n")

    assert "also covers /bins/idle" in screen
    assert ("Apply this to /bins/*?" in screen, subjects()) == (True, ["/bins/north"])


def test_pattern_that_limits_a_job_that_cron_reported_as_blocking_needs_a_yes(incident):
    for name in ("/bins/north", "/bins/stocktake", "/bins/stocktake"):
        incident.lock(name)
    for _ in range(4):
        mail = incident.run("check /bins/")
        incident.cluster.clock.advance(CRON_S)
    assert "/bins/stocktake is blocking" in mail

    screen = incident.run("init /bins/north/ --write", "j\n2h /bins/*\n\n")

    assert ("Apply this to /bins/*?" in screen, subjects()) == (True, ["/bins/north"])


def test_reported_hold_that_has_ended_does_not_count_against_the_next_one(incident):
    incident.lock("/bins/north")
    job = incident.lock("/bins/stocktake")
    incident.run("scan /bins/")
    incident.cluster.revoke(job)
    incident.lock("/bins/stocktake")

    assert "Apply this" not in incident.run("init /bins/north/", "j\n5m /bins/*\ny\n")
    assert subjects() == ["/bins/*"]


def test_question_describes_the_suspect_and_not_an_older_hold_with_a_long_ttl(incident):
    incident.lock("/tracks/1", incident.cluster.session(3600))
    incident.run("check /tracks/")
    incident.cluster.clock.advance(30)
    incident.lock("/tracks/2")

    screen = incident.run("init /tracks/", "j\n2h /tracks/2\ny\n")

    assert re.findall(r"(\S+)\sis\sheld\snow", screen)[:1] == subjects() == ["/tracks/2"]


def test_default_is_no_pattern_that_covers_another_suspect(incident):
    incident.lock("/bins/1")
    incident.lock("/bins/2")

    incident.run("init /bins/ --write", "j\n5m\n" + "s\n")

    assert subjects() == ["/bins/1"]


def test_effects_follow_all_tables_with_one_paragraph_for_jobs_and_one_for_warnings(incident):
    for name in ("/a/x", "/b/y", "/c/z", "/d/z"):
        incident.lock(name)

    screen = unwrapped(incident.run("init", "k\n" * 2 + "j\n12h\nj\n9h\n" + "\ny\n"))

    assert screen.count("Type a limit") == 1
    assert f'suspect_after = "2m" {JOB_EFFECT} {WARNING_EFFECT} Create' in screen
    assert "No check in the history" not in screen


@pytest.mark.parametrize("command", ["scan /bins/", "check /bins/ --changes"])
@pytest.mark.parametrize(
    ("table", "may_be_healthy"),
    [
        ('[[lock]]\npattern = "/bins/*"', True),
        ('[[prefix]]\nprefix = "/bins/"\nkind = "lock"', True),
        ('[[lock]]\nname = "/bins/stocktake"', False),
    ],
)
def test_job_over_a_limit_for_many_locks_can_get_its_own(incident, command, table, may_be_healthy):
    FILE.write_text(f'{table}\nmax_hold = "2m"\n')
    incident.lock("/bins/stocktake")
    incident.run("check /bins/")
    incident.cluster.clock.advance(CRON_S)

    screen = incident.run(command)

    assert revoke_steps(screen)
    assert ("If it is healthy" in screen) is may_be_healthy
    incident.run("init /bins/stocktake/ --write", "j\n12h\n")
    incident.run("check /bins/")
    assert incident.status == 0


def test_job_beside_a_freed_lock_that_outlasted_their_limit_is_asked_about_once(incident):
    incident.lock("/j/t1")
    incident.lock("/j/t2")
    incident.run("scan /j/")
    incident.cluster.clock.advance(180)
    incident.run("revoke /j/t1", "/j/t1\n")
    FILE.write_text('[[lock]]\npattern = "/j/t*"\nmax_hold = "2m"\n')

    screen = incident.run("init /j/t2/ --write", "j\n9h\n" * 2)

    assert (screen.count("What is /j/"), subjects()) == (1, ["/j/t*", "/j/t2"])
