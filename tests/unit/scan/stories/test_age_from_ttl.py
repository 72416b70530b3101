"""The TTL gives the age of a lock whose client grants a new lease for each hold."""

import uuid
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.effort import examples
from tests.support.fakes.cluster import START
from tests.support.scan.scans import REQUEST, scanned

UUID1 = uuid.UUID("c232ab00-9414-11ec-b3c8-9f6bdeced846")
EXPORT = "/locks/export"
PYTHON = EXPORT, UUID1.bytes
DATED = [
    PYTHON,
    (EXPORT, str(UUID1).encode()),  # etcd3gw
    ("shedlock:default:export", b"ADDED:2026-09-21T10:00:00Z@web-1"),
]


def hold(incident, key, value, *, ttl_s=600, age_s=300):
    lease = incident.cluster.grant(ttl_s)
    incident.cluster.put(key.format(lease=lease).encode(), value, lease)
    incident.cluster.clock.advance(age_s)
    return lease


def verdicts(incident, line):
    result = incident.json(line)
    return [found["verdict"] for found in result.get("report", result)["findings"]]


@pytest.mark.parametrize(("key", "value"), DATED)
def test_first_scan_suspects_a_lone_leak_at_once_and_its_step_frees_it(incident, key, value):
    hold(incident, key, value)

    screen = incident.run("scan --all-keys")

    assert (incident.status, "4m5" in screen, incident.took_s < 3) == (1, True, True)
    incident.run(revoke_steps(screen)[0], f"{key}\n")
    assert keys_of(incident) == set()


@pytest.mark.parametrize(("key", "value"), DATED)
@pytest.mark.parametrize(("age_s", "expected"), [(115, []), (125, ["leaked-lock"])])
def test_first_check_counts_that_age_toward_the_limit(incident, key, value, age_s, expected):
    hold(incident, key, value, age_s=age_s)

    assert verdicts(incident, "check --all-keys --max-hold 2m") == expected


@pytest.mark.parametrize(
    ("age_s", "is_suspect"), [(55, False), (66, True), (535, True), (545, False)]
)
def test_hold_is_suspect_after_a_minute_and_until_its_last(incident, age_s, is_suspect):
    hold(incident, *PYTHON, age_s=age_s)

    assert verdicts(incident, f"show {EXPORT} --window 0") == ["suspected-leak"] * is_suspect


def test_hold_that_an_earlier_run_saw_begin_is_suspect_too(incident):
    hold(incident, *PYTHON, age_s=0)
    incident.run("check /locks/")
    incident.cluster.clock.advance(100)

    assert verdicts(incident, "scan /locks/") == ["suspected-leak"]


@pytest.mark.parametrize(
    ("key", "value", "writes"),
    [
        pytest.param("/locks/a/{lease:x}", b"", 1, id="a Go session"),
        pytest.param("/tooz/locksexport", uuid.UUID(int=7, version=4).bytes, 1, id="tooz"),
        pytest.param("/jobs/export", UUID1.bytes, 1, id="outside /locks/"),
        pytest.param(EXPORT, b"worker-1", 1, id="hand-made"),
        pytest.param(*PYTHON, 2, id="rewritten"),
    ],
)
def test_lease_that_may_be_older_than_its_hold_gives_no_age(incident, key, value, writes):
    lease = incident.cluster.grant(600)
    incident.cluster.clock.advance(150)
    for _ in range(writes):
        incident.cluster.put(key.format(lease=lease).encode(), value, lease)

    assert verdicts(incident, "check --all-keys --max-hold 1m") == []


def test_hold_that_was_seen_to_begin_later_keeps_its_observed_age(incident):
    lease = incident.cluster.grant(600)
    incident.cluster.clock.advance(150)
    incident.run("check /locks/")
    incident.cluster.put(EXPORT.encode(), UUID1.bytes, lease)

    assert verdicts(incident, "check /locks/ --max-hold 1m") == []


@pytest.mark.parametrize(("age_s", "is_suspect"), [(300, False), (420, True)])
def test_hold_within_the_usual_length_is_not_suspect(incident, age_s, is_suspect):
    for _ in range(3):  # each is seen for 200s, and released before its lease ends
        incident.run("check /locks/")
        hold(incident, *PYTHON, age_s=0)
        incident.run("check /locks/")
        incident.cluster.clock.advance(200)
        incident.run("check /locks/")
        incident.cluster.delete(EXPORT.encode())
    incident.run("check /locks/")
    incident.cluster.clock.advance(86400)
    hold(incident, *PYTHON, age_s=age_s)

    assert verdicts(incident, "scan /locks/") == ["suspected-leak"] * is_suspect


@pytest.mark.parametrize("takes_turns", [False, True])
def test_check_without_a_limit_does_not_warn_sooner(incident, takes_turns):
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/locks/"\nmax_ttl = "9h"\n')
    incident.run("list /other/")  # with an empty history, the check would be UNKNOWN
    if takes_turns:
        store_brief_turns(incident)
    hold(incident, *PYTHON, ttl_s=8 * 3600, age_s=2 * 3600)

    text = incident.run("check /locks/")

    assert (incident.status, "1h59m+" in text, "warns in 1h" in text) == (0, True, takes_turns)


def test_first_mail_about_a_long_ttl_is_still_only_a_note(incident):
    hold(incident, *PYTHON, ttl_s=3600, age_s=1200)

    assert "has been held for" not in incident.run("check /locks/ --changes")


def store_brief_turns(incident):
    cluster, key = incident.cluster, EXPORT.encode()
    for number in range(1, 5):
        cluster.at(cluster.now + number, lambda: cluster.put(key, UUID1.bytes, cluster.grant(600)))
        cluster.at(cluster.now + number + 0.3, lambda: cluster.delete(key))
    other = incident.lock("/locks/other")
    incident.run("scan /locks/ --window 10s")
    cluster.revoke(other)


def test_check_promises_no_warning_after_the_expiry(incident):
    store_brief_turns(incident)
    hold(incident, *PYTHON, age_s=30)

    text = incident.run("check /locks/")

    assert (f"{EXPORT} held" in text, "warns in" in text) == (True, False)


@pytest.mark.parametrize(("key", "value"), [PYTHON, DATED[-1]])
@pytest.mark.parametrize("age_s", [100, 300])
@pytest.mark.parametrize(("limit", "is_reached"), [("7m", True), ("1h", False)])
def test_reports_say_when_the_limit_is_reached(incident, key, value, age_s, limit, is_reached):
    hold(incident, key, value, age_s=age_s)

    assert ("warns in" in incident.run(f"check --all-keys --max-hold {limit}")) is is_reached
    screen = unwrapped(incident.run(f"scan --all-keys --max-hold {limit}"))
    assert any(words in screen for words in ("warns in", "again after")) is is_reached


@pytest.mark.parametrize(("limit", "is_reached"), [("5m", True), ("1h", False)])
def test_young_hold_is_compared_with_a_limit_that_it_can_reach(incident, limit, is_reached):
    hold(incident, *PYTHON, age_s=30)

    screen = unwrapped(incident.run(f"scan --all-keys --max-hold {limit}"))

    assert (f"of its {limit}" in screen) is is_reached
    assert ("Sample for longer" in screen) is not is_reached
    text = incident.run(f"check --all-keys --max-hold {limit}")
    assert not any(words in text for words in ("warns in", "may already be over"))


def test_scan_waits_only_for_the_rest_of_the_limit(incident):
    hold(incident, *PYTHON, age_s=100)

    assert verdicts(incident, "scan /locks/ --max-hold 2m") == ["leaked-lock"]
    assert incident.took_s < 27


@pytest.mark.parametrize(
    "flags",
    [
        "--max-hold 2m",
        "--verdict suspect",
        "--verdict long-ttl --min-held 2m",
        "--force --min-held 2m",
    ],
)
@pytest.mark.parametrize("target", ["-p /locks/", EXPORT])
def test_no_script_writes_because_of_that_age(incident, target, flags):
    hold(incident, *PYTHON, ttl_s=3600)
    incident.run("scan /locks/")

    incident.run(f"revoke {target} {flags} --yes")

    assert keys_of(incident) == {EXPORT}


def test_that_age_is_not_stored(incident):
    hold(incident, *PYTHON)
    incident.run("check /locks/")
    incident.cluster.change_leader()
    incident.cluster.clock.advance(10)

    assert verdicts(incident, "check /locks/ --max-hold 2m") == []


@examples(60)
@given(
    gap_s=st.floats(0, 3),
    age_s=st.floats(0, 500),
    resets_s=st.lists(st.tuples(st.floats(0, 500), st.booleans()), max_size=2),
)
def test_age_is_a_lower_bound_and_close_without_a_reset(gap_s, age_s, resets_s):
    def setup(cluster):
        lease = cluster.grant(600)
        cluster.at(START + gap_s, lambda: cluster.put(EXPORT.encode(), UUID1.bytes, lease))
        for at_s, is_keepalive in resets_s:
            reset = (lambda: cluster.keep_alive(lease)) if is_keepalive else cluster.change_leader
            cluster.at(START + at_s, reset)

    request = replace(REQUEST, prefixes=(b"/locks/",), window_s=0.0)
    report = scanned(setup, request, after_s=gap_s + age_s + 0.001)

    (lock,) = report.all_locks
    assert lock.held_s <= age_s + report.watched_s + 0.001
    assert resets_s or lock.held_s > age_s - 4.1
    assert lock.observed_held_s == pytest.approx(0, abs=1e-6)
