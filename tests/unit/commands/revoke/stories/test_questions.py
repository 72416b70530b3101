"""Which questions `revoke` asks under a prefix, and in what order."""

import re
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, unwrapped

SKIP_ALL = "\n" * 5


def list_questions(screen):
    return re.findall(r"(?:Free|Revoke|Quarantine) (/.*?) \(", screen)


def test_leak_is_freed_and_the_job_on_its_session_is_skipped(incident):
    session = incident.lock("/l/leak", incident.lock("/l/job"))

    screen = incident.run("revoke -p /l/", "\n/l/leak\n")

    assert list_questions(screen) == ["/l/job", "/l/leak"]
    assert (incident.status, keys_of(incident)) == (0, {f"/l/job/{session:x}"})
    assert "leaves on the lease" not in screen


def test_confirmed_leak_does_not_take_the_suspect_on_its_session_along(incident):
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/l/leak"\nmax_hold = "1s"\n')
    session = incident.lock("/l/leak", incident.lock("/l/job"))

    incident.run("revoke -p /l/", "/l/leak\n\n")

    assert keys_of(incident) == {f"/l/job/{session:x}"}


@pytest.mark.parametrize("flags", ["-p /l/ --how revoke", "-p /l/ --max-hold 1s", "/l/a /l/b"])
def test_locks_that_are_revoked_confirmed_or_named_together_share_a_question(incident, flags):
    incident.lock("/l/b", incident.lock("/l/a"))

    assert list_questions(incident.run(f"revoke {flags}", SKIP_ALL)) == ["/l/a and 1 more lock"]


def test_refusal_of_one_lock_covers_the_others_on_its_session(incident):
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/l/ordres"\nmax_hold = "9h"\n')
    incident.lock("/l/b", incident.lock("/l/orders"))

    screen = incident.run("revoke -p /l/", SKIP_ALL)

    assert (list_questions(screen), "Refused" in screen) == ([], True)


def test_companion_that_is_listed_as_a_lock_goes_with_its_holder(incident):
    session = incident.cluster.session(15)
    incident.cluster.put(b"/l/a", b"web-1:proc:12", session)
    incident.cluster.put(b"/l/a/holders", b"1", session)

    incident.run("revoke -p /l/ --kind lock", "/l/a\n\n")

    assert keys_of(incident) == set()


def test_presumed_leader_comes_last_even_with_standbys(incident):
    for name in ("/l/leader", "/l/leader", "/l/leader", "/l/orders"):
        incident.lock(name)

    screen = unwrapped(incident.run("revoke -p /l/", SKIP_ALL))

    assert list_questions(screen) == ["/l/orders", "/l/leader"]
    assert ["named like a leader" in part for part in screen.split("[2/2]")] == [False, True]


@pytest.mark.parametrize(("limit", "times"), [("", 1), ("--max-hold 1s", 0)])
def test_prompt_says_once_how_to_tell_an_unproven_leak(incident, limit, times):
    incident.lock("/l/a"), incident.lock("/l/b")

    screen = unwrapped(incident.run(f"revoke -p /l/ {limit}", SKIP_ALL))

    assert screen.count("log for progress") == times


def test_session_with_over_ten_locks_still_gets_a_question_for_each(incident):
    session = incident.lock("/l/0")
    for number in range(1, 12):
        incident.lock(f"/l/{number}", session)

    questions = list_questions(incident.run("revoke -p /l/ --max 20", "\n" * 20))

    assert sorted(questions) == sorted(f"/l/{number}" for number in range(12))


@pytest.mark.parametrize("freed", [2, 11])
def test_init_step_names_freed_locks_before_skipped_ones(incident, freed):
    names = [f"/l/{letter}" for letter in "abcdefghijkl"]
    for name in names:
        incident.lock(name)

    screen = incident.run(
        f"revoke {' '.join(names)} --max 12", "\n".join(names[:freed]) + "\n" * 12
    )

    step = re.search(r"lockdoctor init .*", screen)[0]
    assert set(re.findall(r"/l/\w", step)) == set(names[:10])


def test_init_step_declares_no_skipped_key_a_lock(incident):
    for key in (b"/l/gate", b"/l/host"):
        incident.cluster.put(key, b"1", incident.cluster.session(15))

    screen = incident.run("revoke -p /l/ --kind lock", "/l/gate\n\n")

    assert re.findall(r"/l/\w+", re.search(r"lockdoctor init .*", screen)[0]) == ["/l/gate"]


def test_cautions_for_every_target_come_once_and_each_question_says_what_it_risks(incident):
    incident.lock("/l/b", incident.lock("/l/a"))
    incident.lock("/l/c")
    incident.lock("/l/d")

    screen = unwrapped(incident.run("revoke -p /l/", SKIP_ALL))

    introduction, *questions = re.split(r"\[\d/4\]", screen)
    assert introduction.count("a long job") == screen.count("a long job") == 1
    assert ["also ends" in question for question in questions] == [False, False, True, True]
    assert ["--how release" in question for question in questions] == [False, False, True, False]
    assert ["two holders" in question for question in questions] == [True] * 4


@pytest.mark.parametrize("command", ["revoke --all-keys --dry-run", "init"])
def test_table_cuts_no_long_name_on_a_narrow_terminal(incident, monkeypatch, command):
    monkeypatch.setenv("COLUMNS", "80")
    names = [f"/{team}/production-europe-west/customer-accounts/export" for team in ("a", "b")]
    for name in names:
        incident.lock(name)

    assert set(names) <= set(incident.run(command).splitlines())


def test_each_lock_of_one_session_shows_its_own_hold_time(incident):
    lease = incident.lock("/bins/north")
    incident.run("scan /bins/")
    incident.cluster.clock.advance(20 * 60)
    incident.lock("/bins/south", lease)
    incident.run("scan /bins/")
    incident.cluster.clock.advance(5 * 60)

    screen = incident.run("revoke /bins/north /bins/south --how release", typed="n\n")

    rows = re.findall(r"^\S*(north|south) .* (\d+)m\w*\+ ", screen, re.MULTILINE)
    assert rows == [("north", "25"), ("south", "5")]
    assert "and 1 more lock (" in screen
    assert "held 25m" not in screen


@pytest.mark.parametrize(("has_seen_it_begin", "is_asked"), [(False, True), (True, False)])
def test_named_hold_within_its_limit_is_asked_about_if_it_may_be_older(
    incident, has_seen_it_begin, is_asked
):
    Path("lockdoctor.toml").write_text('[[lock]]\nname = "/l/job"\nmax_hold = "1h"\n')
    if has_seen_it_begin:
        incident.lock("/l/other")
        incident.run("scan /l/")
    holder = incident.lock("/l/job")
    incident.lock("/l/job")

    screen = unwrapped(incident.run("revoke /l/job", "/l/job\n"))

    assert ("not known to be over its limit of 1h" in screen) is is_asked
    assert (f"/l/job/{holder:x}" not in keys_of(incident)) is is_asked
