"""A script that reads only /pay/ spares a holder that waits for a lock under /stock/."""

from pathlib import Path

import pytest

from lockdoctor.core.locks.leases import FailedSample, NoSampleReason
from lockdoctor.errors import ClusterTimeoutError
from lockdoctor.etcd.client import EtcdCluster
from tests.support.commands.incident import revoke_steps, unwrapped

SCRIPT = "revoke -p /pay/ --max-hold 10m --how release --yes"
BY_NAME = "revoke /pay/orders -p /pay/ --max-hold 10m --how release --yes"
TREAT = "check --treat --config treat.toml"
UNCHECKED = "1 lease that may be waiting for another lock (holding /pay/orders)"
TREAT_CONFIG = """
[[prefix]]
prefix = "/pay/"
kind = "lock"
max_hold = "10m"
treat = "release"
treat_min_held = "10m"
treat_min_runs = 2
"""


@pytest.fixture(autouse=True)
def incident(incident):
    Path("treat.toml").write_text(TREAT_CONFIG)
    return incident


@pytest.fixture
def worker(incident):
    """A session that holds /pay/orders, which has a waiter."""
    session = incident.lock("/pay/orders")
    incident.lock("/pay/orders")
    return session


def run_checks(incident, count=4):
    """Run cron's checks. Four of them take a hold past its limit."""
    for _ in range(count):
        incident.run("check --config treat.toml")
        incident.cluster.clock.advance(290)


def is_freed(incident, worker, command=SCRIPT):
    incident.run(command)
    return b"/pay/orders/%x" % worker not in incident.cluster.key_names


@pytest.mark.parametrize("command", [BY_NAME, TREAT])
@pytest.mark.parametrize("is_compacted", [False, True])
def test_holder_behind_a_stuck_hold_is_spared(incident, worker, command, is_compacted):
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    if is_compacted:
        incident.cluster.put(b"/other", b"")
        incident.cluster.compact()

    assert not is_freed(incident, worker, command)
    assert "for /stock/eu" in incident.run("check --config treat.toml")


@pytest.mark.parametrize("has_lasted", [True, False])
def test_wait_in_a_moving_queue_counts_only_if_it_has_lasted(incident, worker, has_lasted):
    ahead = [incident.lock("/stock/eu") for _ in range(5)]
    if has_lasted:
        incident.lock("/stock/eu", worker)
    for session in ahead[:-1]:
        run_checks(incident, 1)
        incident.unlock("/stock/eu", session)
    if not has_lasted:
        incident.lock("/stock/eu", worker)

    assert is_freed(incident, worker, TREAT) != has_lasted


def wait_in_a_moving_queue(incident, worker):
    ahead = [incident.lock("/stock/us") for _ in range(5)]
    incident.lock("/stock/us", worker)
    for session in ahead:
        run_checks(incident, 1)
        incident.unlock("/stock/us", session)
    incident.unlock("/stock/us", worker)


@pytest.mark.parametrize("other_prefix", ["", '[[prefix]]\nprefix = "/stock/"\n'])
@pytest.mark.parametrize("command", [SCRIPT, TREAT])
def test_only_the_first_wait_in_a_moving_queue_earns_a_grace_period(
    incident, worker, command, other_prefix
):
    Path("treat.toml").write_text(TREAT_CONFIG + other_prefix)
    wait_in_a_moving_queue(incident, worker)
    assert not is_freed(incident, worker, command)

    wait_in_a_moving_queue(incident, worker)
    assert is_freed(incident, worker, command)


def test_wait_in_a_moving_queue_leaves_the_grace_period_for_a_later_leak(incident, worker):
    wait_in_a_moving_queue(incident, worker)
    run_checks(incident)
    leak = incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    incident.cluster.revoke(leak)

    assert not is_freed(incident, worker)
    run_checks(incident, 3)
    assert is_freed(incident, worker)


def test_grace_period_follows_a_wait_behind_a_hold_that_the_last_check_saw(incident, worker):
    run_checks(incident)
    leak = incident.lock("/stock/eu")
    run_checks(incident)
    incident.lock("/stock/eu", worker)
    assert not is_freed(incident, worker, TREAT)

    incident.cluster.revoke(leak)

    assert not is_freed(incident, worker)


@pytest.mark.parametrize("command", [SCRIPT, BY_NAME, TREAT])
def test_session_that_holds_the_other_lock_is_freed(incident, worker, command):
    incident.lock("/stock/eu", worker)
    incident.lock("/stock/eu")
    run_checks(incident)

    assert is_freed(incident, worker, command)


def test_standby_of_a_declared_election_is_freed(incident, worker):
    election = '[[lock]]\nname = "/stock/eu"\nkind = "election"\n'
    Path("treat.toml").write_text(TREAT_CONFIG + election)
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)

    assert is_freed(incident, worker, TREAT)


def queue_workers(incident, count):
    incident.lock("/stock/eu")
    for number in range(count):
        incident.lock("/stock/eu", incident.lock(f"/pay/{number}"))


def test_script_looks_up_every_holder(incident):
    queue_workers(incident, 51)
    keys = set(incident.cluster.key_names)
    incident.lock("/pay/leaked")
    incident.run("check /pay/")
    incident.cluster.clock.advance(900)

    incident.run(f"{SCRIPT} --max 100")

    assert incident.cluster.key_names == keys


def test_scan_looks_up_the_first_fifty_holders(incident):
    queue_workers(incident, 51)

    locks = incident.json("scan /pay/")["locks"]

    assert sum("holder-waits" in str(lock["verdicts"]) for lock in locks) == 50


@pytest.fixture
def intercept():
    """A function that replaces one of the reads which the commands send to the fake cluster."""
    with pytest.MonkeyPatch.context() as patch:
        yield lambda name, read: patch.setattr(EtcdCluster, name, staticmethod(read))


@pytest.fixture
def blocked(incident, worker):
    """The worker, over its limit, and waiting behind a hold of /stock/eu."""
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    return worker


def test_registered_worker_that_starts_to_wait_during_the_run_is_spared(incident, worker):
    cluster = incident.cluster
    cluster.put(b"/services/pay/1", b"192.0.2.1:80", worker)
    incident.lock("/stock/eu")
    cluster.at(cluster.now + 10, lambda: incident.lock("/stock/eu", worker))

    assert not is_freed(incident, worker, SCRIPT.replace("10m", "20s"))


def test_worker_that_starts_to_wait_after_its_last_sample_is_spared(incident, worker, intercept):
    incident.lock("/stock/eu")
    run_checks(incident)
    read_leases = incident.cluster.read_leases

    async def queue_after_sampling(leases, *, with_keys):
        async for sample in read_leases(leases, with_keys=with_keys):
            if sample.lease_id == worker:
                incident.lock("/stock/eu", worker)
                intercept("read_leases", read_leases)
            yield sample

    intercept("read_leases", queue_after_sampling)

    assert "for /stock/eu" in unwrapped(incident.run(f"{SCRIPT} --window 0"))
    assert b"/pay/orders/%x" % worker in incident.cluster.key_names


@pytest.mark.usefixtures("blocked")
def test_treat_says_that_the_role_could_not_list_the_leases_keys(incident):
    incident.cluster.attached_keys_denied = True

    assert UNCHECKED in unwrapped(incident.run(TREAT))


@pytest.mark.parametrize("command", [SCRIPT, BY_NAME, BY_NAME.replace("-p /pay/ ", "")])
@pytest.mark.parametrize("hidden", ["queue", "lease's keys"])
def test_plan_says_that_the_role_could_not_check_for_a_wait(incident, blocked, command, hidden):
    incident.cluster.denied_prefixes |= {b"/stock/eu/", b"/stock/eu/%x" % blocked}
    incident.cluster.attached_keys_denied = hidden != "queue"

    assert UNCHECKED in unwrapped(incident.run(command))


@pytest.mark.parametrize("command", [SCRIPT, TREAT])
def test_failed_read_of_a_queue_stops_the_write(incident, worker, intercept, command):
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    oldest_keys = incident.cluster.oldest_keys

    async def time_out(prefix, *args, **options):
        if prefix == b"/stock/eu/" and options.get("keys_only"):
            raise ClusterTimeoutError("etcd did not answer")
        return await oldest_keys(prefix, *args, **options)

    intercept("oldest_keys", time_out)

    assert not is_freed(incident, worker, command)


def test_failed_lookup_of_the_leases_keys_stops_the_write(incident, worker, intercept):
    cluster = incident.cluster
    cluster.put(b"/services/pay/1", b"192.0.2.1:80", worker)
    run_checks(incident)
    read_leases, listings = cluster.read_leases, []

    async def fail_second_listing(leases, *, with_keys):
        async for sample in read_leases(leases, with_keys=with_keys):
            if with_keys and sample.lease_id == worker:
                listings.append(sample)
                if len(listings) == 2:
                    yield FailedSample(lease_id=worker, reason=NoSampleReason.TIMED_OUT)
                    continue
            yield sample

    intercept("read_leases", fail_second_listing)

    assert "Could not list the keys" in unwrapped(incident.run(SCRIPT))
    assert b"/pay/orders/%x" % worker in cluster.key_names


def test_grace_period_follows_a_wait_beside_another_in_a_moving_queue(incident, worker):
    leak = incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    ahead = [incident.lock("/stock/us") for _ in range(5)]
    incident.lock("/stock/us", worker)
    for session in ahead:
        run_checks(incident, 1)
        incident.unlock("/stock/us", session)
    incident.cluster.revoke(leak)

    assert not is_freed(incident, worker)


@pytest.mark.parametrize("is_compacted", [False, True])
def test_grace_period_follows_a_wait_that_ended_before_the_hold_was_a_finding(
    incident, is_compacted
):
    leak, worker = incident.lock("/stock/eu"), incident.lock("/pay/orders")
    incident.lock("/stock/eu", worker)
    if is_compacted:
        incident.cluster.put(b"/other", b"")
        incident.cluster.compact()
    run_checks(incident, 3)
    incident.cluster.revoke(leak)

    assert not is_freed(incident, worker)
    run_checks(incident, 3)
    assert is_freed(incident, worker)


def test_hold_counts_from_its_handover_and_not_from_its_wait(incident, worker):
    Path("treat.toml").write_text(TREAT_CONFIG + '[[lock]]\nname = "/stock/eu"\nmax_hold = "12m"\n')
    first, _ = incident.lock("/stock/eu"), incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)
    incident.unlock("/stock/eu", first)

    def is_within_limit():
        return "its limit of 12m" in unwrapped(incident.run("revoke --config treat.toml --yes"))

    run_checks(incident, 2)
    assert is_within_limit()
    run_checks(incident, 1)
    assert not is_within_limit()


@pytest.mark.parametrize("typed", ["/pay/orders\n", "\n", "y\n"])
def test_person_who_names_a_standbys_lock_is_shown_the_wait_and_asked(incident, blocked, typed):
    keys = set(incident.cluster.key_names)

    screen = incident.run("revoke /pay/orders --max-hold 10m", typed=typed)

    assert "also queues for /stock/eu" in unwrapped(screen)
    freed = {b"/pay/orders/%x" % blocked} if typed == "/pay/orders\n" else set()
    assert keys - incident.cluster.key_names == freed


TICKETS = (
    '[[recipe]]\nname = "tickets"\nmatch = "/tickets/{lock}/{id}"\nvalue = "json"\n'
    'holder = "lowest-create-revision"\nkind = "lock"\n'
)


def test_configured_recipe_does_not_hide_a_wait_for_a_mutex(incident, worker):
    Path("treat.toml").write_text(TREAT_CONFIG + TICKETS)
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", worker)
    run_checks(incident)

    assert not is_freed(incident, worker, TREAT)


def test_queue_of_a_configured_recipe_that_needs_a_value_is_read(incident, worker):
    Path("treat.toml").write_text(TREAT_CONFIG + TICKETS)
    incident.cluster.put(b"/tickets/eu/first", b"{}", incident.cluster.session(15))
    incident.cluster.put(b"/tickets/eu/second", b"{}", worker)
    run_checks(incident)

    assert not is_freed(incident, worker, TREAT)


@pytest.fixture
def outside_reads(incident, intercept):
    """The keys that each range request outside /pay/ has returned."""
    reads = []

    def record(read):
        async def recorded(prefix, *args, **options):
            snapshot = await read(prefix, *args, **options)
            if not prefix.startswith(b"/pay/"):
                reads.append(snapshot.keys)
            return snapshot

        return recorded

    for name in ("keys", "oldest_keys"):
        intercept(name, record(getattr(incident.cluster, name)))
    return reads


def test_session_with_many_leaks_costs_one_request_per_outside_lock(
    incident, worker, outside_reads
):
    for number in range(30):
        incident.lock(f"/pay/{number}", worker)
        incident.lock(f"/stock/{number}", worker)
    run_checks(incident)
    outside_reads.clear()

    run_checks(incident, 1)

    assert len(outside_reads) == 30


@pytest.mark.parametrize("is_waiting", [False, True])
def test_data_under_an_outside_mutex_is_not_downloaded(incident, worker, outside_reads, is_waiting):
    if is_waiting:
        incident.lock("/catalog")
    incident.lock("/catalog", worker)
    incident.cluster.put(b"/catalog/items/1", b"data")
    incident.cluster.put(b"/tokens/pay", b"secret", worker)

    run_checks(incident)

    assert {key.value for keys in outside_reads for key in keys} == {b""}


@pytest.mark.parametrize("command", ["scan", "check --changes"])
@pytest.mark.parametrize("other_leaks", [0, 1, 4])
def test_worker_behind_a_hold_with_a_longer_limit_is_only_possibly_leaked(
    incident, command, other_leaks
):
    Path("treat.toml").write_text(TREAT_CONFIG + '[[lock]]\nname = "/stock/eu"\nmax_hold = "9h"\n')
    incident.lock("/stock/eu")
    incident.lock("/stock/eu", incident.lock("/pay/orders"))
    for number in range(other_leaks):
        incident.lock(f"/pay/leak-{number}")
    run_checks(incident)

    screen = incident.run(f"{command} --config treat.toml")

    assert "has also queued for /stock/eu" in " ".join(screen.split())
    if command == "scan" and other_leaks:  # its one step asks about each lock
        incident.run(f"{revoke_steps(screen)[0]} --yes")
        assert any(key.startswith(b"/pay/orders/") for key in incident.cluster.key_names)
        return
    (step,) = (step for step in revoke_steps(screen) if "/pay/orders" in step)
    assert "/pay/leak" not in step
    assert "has leaked" in screen.partition(step)[0].rpartition("lockdoctor")[2]


@pytest.mark.parametrize("command", [SCRIPT, TREAT])
def test_wait_within_the_limit_leaves_one_grace_period_for_a_later_leak(incident, worker, command):
    def wait_behind_a_hold(checks):
        holder = incident.lock("/stock/eu")
        incident.lock("/stock/eu", worker)
        run_checks(incident, checks)
        incident.cluster.revoke(holder)
        incident.unlock("/stock/eu", worker)

    wait_behind_a_hold(checks=2)
    run_checks(incident, 1)
    wait_behind_a_hold(checks=4)
    assert not is_freed(incident, worker, command)

    wait_behind_a_hold(checks=4)
    assert is_freed(incident, worker, command)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_named_writer_of_an_rwmutex_is_spared_while_it_waits(incident, is_waiting):
    cluster = incident.cluster
    writer, key = cluster.session(15), b"/pay/orders/write/1790000000000000001"
    cluster.put(key, b"", writer)
    cluster.put(b"/pay/orders/write/1790000000000000002", b"", cluster.session(15))
    if is_waiting:
        incident.lock("/stock/eu")
    incident.lock("/stock/eu", writer)
    run_checks(incident)

    incident.run(BY_NAME)

    assert (key in cluster.key_names) is is_waiting


@pytest.mark.parametrize("was_mailed", [False, True])
def test_mail_about_a_treated_lock_says_that_its_wait_could_not_be_read(
    incident, blocked, was_mailed
):
    incident.cluster.unlisted_leases.add(blocked)
    run_checks(incident)  # until the grace period is over
    if was_mailed:
        incident.run("check --config treat.toml --changes")

    assert "may have been waiting" in unwrapped(incident.run(f"{TREAT} --changes"))
    assert b"/pay/orders/%x" % blocked not in incident.cluster.key_names


def test_treat_skips_a_lock_if_the_keys_of_holder_and_waiter_are_both_hidden(incident, blocked):
    incident.cluster.attached_keys_denied = True
    run_checks(incident)  # until the grace period is over

    assert "Could not check for a cycle" in unwrapped(incident.run(f"{TREAT} --changes"))
    assert b"/pay/orders/%x" % blocked in incident.cluster.key_names


def test_keys_of_every_lease_are_listed_again(incident):
    cluster = incident.cluster
    incident.lock("/stock/eu")
    workers = {incident.lock(f"/pay/{number}"): number for number in range(2)}
    for session, number in workers.items():
        cluster.put(b"/services/pay/%d" % number, b"192.0.2.1:80", session)
    keys = cluster.key_names
    cluster.at(cluster.now + 10, lambda: [incident.lock("/stock/eu", lease) for lease in workers])

    incident.run(SCRIPT.replace("10m", "20s"))

    assert keys < cluster.key_names


def test_queue_after_a_denied_one_is_still_read(incident, worker):
    for name in ("/audit/eu", "/stock/eu"):
        incident.lock(name)
        incident.lock(name, worker)
    incident.cluster.denied_prefixes |= {b"/audit/eu/", b"/audit/eu/%x" % worker}
    run_checks(incident)

    assert not is_freed(incident, worker)


@pytest.mark.usefixtures("blocked")
def test_treat_counts_between_tables_without_it(incident):
    others = [f'[[prefix]]\nprefix = "/{name}/"\n' for name in ("a", "warehouse")]
    Path("treat.toml").write_text(TREAT_CONFIG.join(others))
    incident.cluster.attached_keys_denied = True

    assert UNCHECKED in unwrapped(incident.run(TREAT))


def test_healthy_holder_of_an_outside_mutex_does_not_make_etcd_sort_its_data(
    incident, outside_reads
):
    session = incident.lock("/catalog", incident.lock("/pay/orders"))
    incident.cluster.put(b"/catalog/items/1", b"data")

    run_checks(incident, 2)

    assert {key.key for keys in outside_reads for key in keys} == {b"/catalog/%x" % session}


@pytest.mark.parametrize("first_holds", [False, True])
def test_second_worker_in_an_outside_queue_gets_a_grace_period(incident, first_holds):
    first, second = incident.lock("/pay/first"), incident.lock("/pay/orders")
    holder = incident.lock("/stock/eu", first if first_holds else None)
    for session in (first, second):
        incident.lock("/stock/eu", session)
    run_checks(incident, 3)  # no hold is a finding yet
    for session in (holder, first):
        incident.unlock("/stock/eu", session)

    assert not is_freed(incident, second)
    assert (b"/pay/first/%x" % first in incident.cluster.key_names) is not first_holds
