"""A stuck hold is found by how its lock behaves, whatever its name and its keepalives are."""

import cProfile
import uuid
from functools import partial
from itertools import product
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

PYTHON = uuid.UUID("c232ab00-9414-11ec-b3c8-9f6bdeced846").bytes
SHEDLOCK = b"ADDED:2026-09-21T10:00:00Z@web-1"
REPORT, CAMPAIGN, TASK = "/locks/report-acme", "notify/campaign/winback", "shedlock:default:export"


def hold(incident, key, ttl_s=30, value=b""):
    """Write a key. As in the real clients, only a short TTL is kept alive."""
    cluster = incident.cluster
    lease = cluster.session(ttl_s) if ttl_s <= 30 else cluster.grant(ttl_s)
    cluster.put(key.format(lease=lease).encode(), value, lease)
    return lease


def take_turns(incident, *keys, held_s=0.3, times=40, **client):
    """Let each key be held again and again, once now and then during the next command."""
    cluster = incident.cluster

    def turn(key):
        cluster.at(cluster.now + held_s, partial(cluster.revoke, hold(incident, key, **client)))

    for key in keys:
        cluster.revoke(hold(incident, key, **client))
        for number in range(times):
            cluster.at(cluster.now + 1.5 + number * (held_s + 1.5), partial(turn, key))


def leak_in_python(incident, ttl_s=3600, **options):
    hold(incident, REPORT, ttl_s, PYTHON)
    peers = "/locks/report-globex", "/locks/report-initech"
    take_turns(incident, *peers, ttl_s=ttl_s, value=PYTHON, **options)
    return REPORT


def leak_in_node(incident, **options):
    hold(incident, CAMPAIGN)
    take_turns(incident, "notify/campaign/welcome", "notify/campaign/digest", **options)
    return CAMPAIGN


def leaks(incident, line="scan --all-keys"):
    """Return the verdict on each lock that a command reports as stuck."""
    result = incident.json(line)
    stuck = {"leaked-lock", "suspected-leak", "blocked-queue"}
    findings = result.get("report", result)["findings"]
    return {found["lock"]: found["verdict"] for found in findings if found["verdict"] in stuck}


def check_after(incident, seconds, flags=""):
    incident.cluster.clock.advance(seconds)
    return leaks(incident, f"check --all-keys {flags}")


def watch_own_turns(incident, key, **options):
    """Store a scan that saw a key's turns, which have ended by then."""
    other = incident.lock("/other")
    take_turns(incident, key, **{"times": 3, **options})
    incident.run("scan --all-keys --window 30s")
    incident.cluster.revoke(other)


LEAKS = [leak_in_python, partial(leak_in_python, ttl_s=600), leak_in_node]


@pytest.mark.parametrize("flags", ["", "--no-history"])
@pytest.mark.parametrize("leak", LEAKS)
def test_bare_scan_finds_the_leak_and_its_step_frees_it(incident, leak, flags):
    name = leak(incident)

    screen = incident.run(f"scan {flags}")
    assert (f"WARNING {name}" in unwrapped(screen), incident.status) == (True, 1)
    assert 15 < incident.took_s < 25
    assert "Similar locks are held for 0.3s." in unwrapped(screen)

    (step,) = revoke_steps(screen)
    incident.run(step, f"{name}\n")
    assert name not in keys_of(incident)


@pytest.mark.parametrize("directory", ["/locks/order-", "/app/lock/", "notify/campaign/"])
@pytest.mark.parametrize("command", ["scan", "show {}"])
def test_later_run_gives_the_length_of_similar_holds_once(incident, directory, command):
    hold(incident, f"{directory}1")
    take_turns(incident, f"{directory}2", f"{directory}3", held_s=1.0)
    incident.run("scan")

    screen = unwrapped(incident.run(command.format(f"{directory}1")))

    assert screen.count("Similar locks are held for 1s") == 1


@pytest.mark.parametrize("leak", LEAKS)
def test_follow_ups_agree_without_waiting_again(incident, leak):
    name = leak(incident)
    incident.run("scan")

    assert leaks(incident, f"show {name}") == {name: "suspected-leak"}
    assert incident.took_s < 2
    incident.run("revoke --all-keys", f"{name}\n")
    assert name not in keys_of(incident)


@pytest.mark.parametrize("after_s", [0, 1800])
def test_unrenewed_hold_is_no_orphan_and_gets_its_expiry(incident, after_s):
    hold(incident, REPORT, 3600, PYTHON)
    incident.cluster.clock.advance(after_s)
    take_turns(incident, "/locks/report-globex", ttl_s=3600, value=PYTHON)
    incident.run("scan")

    for line in (f"show {REPORT}", f"check {REPORT} --max-hold 5s"):
        text = unwrapped(incident.run(line))
        assert "A restart may not free it sooner." in text
        assert "lockdoctor revoke" in text
        assert "--local" in text  # which can find a Python process without keepalives
        assert not any(words in text for words in ("orphan", "kept alive,", "send a keepalive"))


@pytest.mark.parametrize("leak", LEAKS[1:])
@pytest.mark.parametrize(("held_s", "is_found"), [(2.0, True), (6.0, False)])
def test_only_turns_under_five_seconds_count(incident, leak, held_s, is_found):
    name = leak(incident, held_s=held_s)
    incident.lock("/other", incident.cluster.session(60))  # keeps the scan going for 40s

    assert (name in leaks(incident)) is is_found


@pytest.mark.parametrize("flags", ["--max-hold 5s", "--verdict suspect"])
@pytest.mark.parametrize("leak", LEAKS[1:])
def test_no_script_selects_such_a_finding(incident, leak, flags):
    name = leak(incident, times=9)
    assert name in leaks(incident)

    for target, mode in product(("--all-keys", name), ("--yes", "--plan plan.json", "--dry-run")):
        assert incident.json(f"revoke {target} {flags} {mode}")["plan"]["targets"] == []


@pytest.mark.parametrize(("renewed_every_s", "freed_in_run"), [(None, None), (110, 6)])
def test_treat_counts_only_runs_that_saw_a_keepalive(incident, renewed_every_s, freed_in_run):
    Path("lockdoctor.toml").write_text(
        '[[prefix]]\nprefix = "/locks/"\nkind = "lock"\nmax_hold = "5s"\ntreat = "revoke"\n'
        'treat_min_held = "5s"\n'
    )
    lease = hold(incident, REPORT, 350, PYTHON)
    if renewed_every_s:
        incident.cluster.renew_every(lease, renewed_every_s)
    freed = []
    for run in range(9):  # run 4 is the first to see a keepalive
        incident.run("check --treat")
        freed += [] if keys_of(incident) else [run]
        incident.cluster.clock.advance(30)

    assert next(iter(freed), None) == freed_in_run


@pytest.mark.parametrize(("key", "value"), [(REPORT, PYTHON), (TASK, SHEDLOCK)])
def test_unrenewed_hold_is_leaked_from_its_limit_until_it_ends(incident, key, value):
    hold(incident, key, 600, value)

    found = [check_after(incident, wait_s, "--max-hold 5m") for wait_s in (0, 295, 10, 280, 20)]

    assert found == [{}, {}, {key: "leaked-lock"}, {key: "leaked-lock"}, {}]


@pytest.mark.parametrize(("ttl_s", "is_found"), [(365, False), (375, True)])
def test_hold_in_its_last_minute_is_left_to_expire(incident, ttl_s, is_found):
    hold(incident, REPORT, ttl_s, PYTHON)
    check_after(incident, 0)

    assert bool(check_after(incident, 310, "--max-hold 5m")) is is_found


def test_hung_shedlock_task_is_freed_by_the_step_of_its_mail(incident):
    hold(incident, TASK, 4 * 3600, SHEDLOCK)
    check_after(incident, 0)
    incident.cluster.clock.advance(720)

    mail = incident.run("check --all-keys --max-hold 5m --changes")
    incident.run(revoke_steps(mail)[0] + " --no-history", f"{TASK}\n")

    assert keys_of(incident) == set()


@pytest.mark.parametrize("finishes_in_s", [0, 12])
def test_finished_shedlock_task_is_no_finding(incident, finishes_in_s):
    cluster, lease = incident.cluster, hold(incident, TASK, 4 * 3600, SHEDLOCK)
    check_after(incident, 0)
    cluster.clock.advance(290)

    def unlock():
        hold(incident, TASK, 3600, SHEDLOCK)
        cluster.revoke(lease)

    cluster.at(cluster.now + finishes_in_s, unlock)

    assert leaks(incident, "scan --all-keys --max-hold 5m15s") == {}
    assert check_after(incident, 600, "--max-hold 5m") == {}


def test_scan_waits_for_the_limit_of_an_unrenewed_hold(incident):
    hold(incident, REPORT, 600, PYTHON)

    assert leaks(incident, "scan /locks/ --max-hold 30s") == {REPORT: "leaked-lock"}


@pytest.mark.parametrize(
    ("table", "short_holds", "in_check", "in_scan"),
    [
        ('[[prefix]]\nprefix = "/locks/"', 2, False, False),
        ('[[prefix]]\nprefix = "/locks/"', 3, False, True),
        ('[[lock]]\nname = "/locks/mail"', 0, True, True),
    ],
)
def test_lock_by_its_name_needs_its_own_limit_or_turns(
    incident, table, short_holds, in_check, in_scan
):
    watch_own_turns(incident, "/locks/mail", times=short_holds, ttl_s=600)
    Path("lockdoctor.toml").write_text(f'{table}\nmax_hold = "1m"\n')
    hold(incident, "/locks/mail", 600)
    check_after(incident, 0)

    assert bool(check_after(incident, 120)) is in_check
    assert bool(leaks(incident)) is in_scan


@pytest.mark.parametrize(("longer_s", "is_found"), [(0, True), (60, False)])
def test_stored_turns_outlast_checks_until_a_longer_hold_ends(incident, longer_s, is_found):
    watch_own_turns(incident, REPORT, ttl_s=600, value=PYTHON)
    for held_s in [longer_s] + [0] * 11:
        hold(incident, REPORT, 600, PYTHON)
        check_after(incident, 0)
        check_after(incident, held_s)
        incident.cluster.delete(REPORT.encode())
    hold(incident, REPORT, 600, PYTHON)

    assert bool(leaks(incident)) is is_found


@pytest.mark.parametrize("has_table", [False, True])
def test_check_warns_of_an_unknown_key_only_with_a_limit_of_its_own(incident, has_table):
    watch_own_turns(incident, CAMPAIGN)
    hold(incident, CAMPAIGN)
    assert leaks(incident) == {CAMPAIGN: "suspected-leak"}
    if has_table:
        Path("lockdoctor.toml").write_text(f'[[lock]]\nname = "{CAMPAIGN}"\nmax_hold = "1m"\n')

    assert bool(check_after(incident, 3700, "--max-hold 5m")) is has_table


def test_peers_never_count_in_a_check(incident):
    leak_in_python(incident, ttl_s=4 * 3600)

    assert REPORT in leaks(incident)
    assert check_after(incident, 3700) == {}


@pytest.mark.parametrize(
    ("steady", "brief", "client"),
    [
        pytest.param(
            ["pay/instances/a"], ["pay/instances/b", "pay/instances/c"], {}, id="registry"
        ),
        pytest.param(["pay/a"], ["pay/b", "pay/c"], {"value": b"10.0.0.1:80"}, id="address"),
        pytest.param(["pay/leader"], ["pay/b", "pay/c"], {}, id="leader"),
        pytest.param(["pay/a"], ["pay/b"], {}, id="one crash loop"),
        pytest.param(["pay/a", "pay/b", "pay/c"], ["pay/d", "pay/e"], {}, id="half are steady"),
        pytest.param(["chat/1"], ["chat/{lease}0", "chat/{lease}1"], {}, id="visitors"),
        pytest.param(["pay/a"], ["pay/x/b", "pay/x/c"], {}, id="another directory"),
        pytest.param(["pay/a"], ["pay/b", "pay/c"], {"ttl_s": 50}, id="about to expire"),
    ],
)
def test_look_alike_of_unknown_kind_is_not_judged(incident, steady, brief, client):
    for key in steady:
        hold(incident, key, **client)
    take_turns(incident, *brief, **client)

    assert leaks(incident) == {}


def test_orphaned_lease_is_compared_with_its_peers_too(incident):
    leak_in_python(incident, ttl_s=30)

    assert "Similar locks are held for 0.3s." in unwrapped(incident.run("scan /locks/"))


def test_no_step_proposes_a_peer_that_is_taking_its_turn(incident):
    leak_in_node(incident, held_s=2.8)

    screen = incident.run("scan")

    assert ("Not judged" in screen, "--kind lock" in screen) == (True, False)


def test_locks_with_another_ttl_are_no_peers(incident):
    hold(incident, REPORT, 600, PYTHON)
    take_turns(incident, "/locks/a", "/locks/b", held_s=2, ttl_s=120, value=PYTHON)

    assert leaks(incident) == {}


def test_cache_whose_entries_have_jittered_ttls_is_not_judged(incident):
    for number in range(100):
        hold(incident, f"prices/{number}", 3000 + number, b'{"cents": 1}')
    hot = (f"prices/hot-{number}" for number in range(8))
    take_turns(incident, *hot, held_s=0.013, value=b"{}")  # too brief for a sample of their TTL

    assert leaks(incident) == {}


@pytest.mark.slow
def test_work_grows_linearly_with_the_keys_however_many_ttls_they_have(incident):
    def count_calls(size):
        for number in range(size):
            hold(incident, f"tokens-{size}/{number}", 3000 + number, b"token")
        take_turns(incident, f"tokens-{size}/hot", ttl_s=3000, value=b"token")
        with cProfile.Profile() as profile:
            incident.run(f"scan tokens-{size}/ --no-history --no-sessions")
        return sum(entry.callcount for entry in profile.getstats())

    count_calls(1)  # the first run imports modules

    assert count_calls(1000) < 12 * count_calls(100)


def test_every_one_of_many_equal_leaks_is_found(incident):
    stuck = {f"jobs/stuck-{letter}" for letter in "abcde"}
    for key in stuck:
        hold(incident, key)
    take_turns(incident, *(f"jobs/{letter}" for letter in "abcdef"))

    assert leaks(incident).keys() == stuck


@pytest.mark.parametrize(("key", "took_s"), [("jobs/a", 5), ("services/a", 0)])
def test_scan_of_a_quiet_directory_ends_early(incident, key, took_s):
    hold(incident, key)
    incident.cluster.revoke(hold(incident, "gone"))

    incident.run("scan")

    assert took_s <= incident.took_s < took_s + 2.5


@pytest.mark.parametrize(
    ("steady", "busy"),
    [
        pytest.param(50, ["tokens/a", "tokens/b", "tokens/c"], id="most keys stay"),
        pytest.param(1, ["tokens/a"], id="one busy key"),
        pytest.param(1, ["tokens/{lease}x"], id="no key comes back"),
    ],
)
def test_scan_ends_early_if_a_busy_directory_cannot_show_short_holds(incident, steady, busy):
    for number in range(steady):
        hold(incident, f"tokens/{number}", 3000)
    take_turns(incident, *busy)

    assert leaks(incident) == {}
    assert 8 <= incident.took_s < 9.5


def test_scan_waits_for_similar_keys_whose_requests_arrive_unevenly(incident):
    cluster = incident.cluster
    hold(incident, CAMPAIGN)

    def use(key):
        cluster.at(cluster.now + 0.3, partial(cluster.revoke, hold(incident, key)))

    for tenant, times_s in {"welcome": (2, 6, 11), "digest": (7, 10, 13)}.items():
        key = f"notify/campaign/{tenant}"
        cluster.revoke(hold(incident, key))
        for at_s in times_s:
            cluster.at(cluster.now + at_s, partial(use, key))

    assert leaks(incident) == {CAMPAIGN: "suspected-leak"}


@pytest.mark.parametrize("leak", LEAKS[1:])
def test_scan_that_shows_more_waits_for_a_hold_that_the_last_did_not_see(incident, leak):
    incident.cluster.revoke(incident.lock("/other"))
    incident.run("scan")
    assert incident.status == 0
    name = leak(incident)

    assert f"WARNING {name}" in unwrapped(incident.run("scan --all"))


@pytest.mark.parametrize(
    ("name", "taker", "is_freed"),
    [
        ("/sched/master-failover/a", "/sched/master-failover/a", True),
        ("/sched/master-failover/a", "/sched/master-failover/b", False),
        ("/sched/leader/a", "/sched/leader/a", False),
    ],
)
def test_own_turns_outweigh_the_word_master(incident, name, taker, is_freed):
    watch_own_turns(incident, taker + "/{lease:x}", times=6)
    incident.lock(name)

    screen = incident.run("scan")

    assert (incident.status, bool(revoke_steps(screen))) == (1, is_freed)


@pytest.mark.parametrize("is_start_known", [False, True])
def test_hold_that_is_proven_within_its_limit_is_ok_beside_brief_turns(incident, is_start_known):
    watch_own_turns(incident, "/l/a/{lease:x}")
    incident.cluster.clock.advance(0 if is_start_known else 7200)
    incident.lock("/l/a", incident.cluster.session(300))
    incident.lock("/l/a")

    assert bool(leaks(incident, "scan /l/ --max-hold 1h")) is not is_start_known
