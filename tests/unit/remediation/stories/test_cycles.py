"""What `revoke` asks and deletes when holders wait for other locks, or for each other."""

from pathlib import Path

import pytest

from lockdoctor.core.evidence.coverage import CoverageGapReason
from lockdoctor.core.inference.watch_events import WatchGap
from lockdoctor.etcd.client import EtcdCluster
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

A, B = "/shop/a", "/shop/b"


def form_cycle(incident, names=(A, B)):
    """Let each session hold one lock, and wait for the next. Return the sessions."""
    sessions = [incident.lock(name) for name in names]
    for name, session in zip((*names[1:], names[0]), sessions, strict=True):
        incident.lock(name, session)
    return sessions


def keep_retrying(incident, name, session):
    """Queue for a lock for 5s of every 20s."""
    cluster = incident.cluster
    incident.lock(name, session)
    cluster.at(cluster.now + 5, lambda: incident.unlock(name, session))
    cluster.at(cluster.now + 20, lambda: keep_retrying(incident, name, session))


@pytest.mark.parametrize("flags", ["", "--force", "--window 5s"])
@pytest.mark.parametrize("names", [(A, B), (A, B, "/other/c")])
@pytest.mark.parametrize(("answer", "deleted"), [("leak", 1), ("deadlock", 2), (A, 0), ("", 0)])
def test_prompt_asks_leak_or_deadlock_however_young_the_cycle(
    incident, flags, names, answer, deleted
):
    session = form_cycle(incident, names)[0]

    incident.run(f"revoke {A} --max-hold 1s {flags}", f"{answer}\n\n")

    assert len(keys_of(incident)) == 2 * len(names) - deleted
    assert (session in incident.cluster.lease_ids) is (answer != "deadlock")


def test_wait_that_forms_no_cycle_gets_no_such_question(incident):
    worker = incident.lock(A)
    incident.lock(B), incident.lock(B, worker), incident.lock(A)

    screen = unwrapped(incident.run(f"revoke {A}", f"{A}\n"))

    assert f"also queues for {B}" in screen
    assert "deadlock" not in screen
    assert f"{A}/{worker:x}" not in keys_of(incident)


def test_replica_in_a_cycle_loses_only_the_key_if_it_has_leaked(incident):
    session = form_cycle(incident)[0]
    incident.cluster.put(b"/services/web-1", b"up", session)

    incident.run(f"revoke {A}", "leak\n")

    assert len(keys_of(incident)) == 4
    assert session in incident.cluster.lease_ids


@pytest.mark.parametrize("flags", ["--max-hold 90m", "--force", "--window 5s --max-hold 1s"])
def test_script_is_refused_in_a_cycle_and_prints_both_writes(incident, flags):
    form_cycle(incident)

    steps = revoke_steps(incident.run(f"revoke {A} {flags} --yes"))

    assert (incident.status, len(keys_of(incident))) == (1, 4)
    assert [step.partition("--how ")[2].split()[0] for step in steps] == ["release", "revoke"]
    incident.run(steps[1], f"{A}\n")
    assert len(keys_of(incident)) == 2


def test_refused_script_is_not_told_to_end_a_session_that_has_other_work(incident):
    incident.lock("/shop/report", form_cycle(incident)[0])

    steps = revoke_steps(incident.run(f"revoke {A} --force --yes"))

    assert [step.partition("--how ")[2] for step in steps] == ["release"]
    assert len(keys_of(incident)) == 5


@pytest.mark.parametrize(("flags", "left"), [("", 4), ("--force", 2)])
def test_script_needs_both_how_and_force_in_a_cycle(incident, flags, left):
    form_cycle(incident)

    incident.run(f"revoke {A} --how revoke {flags} --yes")

    assert len(keys_of(incident)) == left


@pytest.mark.parametrize("how", ["", "--how release", "--how revoke"])
def test_accepted_leak_stays_refused_in_a_cycle(incident, how):
    accept = f'lock = "{A}"\nverdict = "leaked-lock"\nuntil = 2999-01-01\nreason = "x"\n'
    Path("lockdoctor.toml").write_text(f"[[accept]]\n{accept}")
    form_cycle(incident)

    screen = incident.run(f"revoke {A} {how} --max-hold 1s", f"{A}\nleak\n")

    assert (len(keys_of(incident)), "Accepted in lockdoctor.toml" in screen) == (4, True)


def block_a_retrying_worker(incident, *, is_mutual=False):
    worker, other = incident.lock(A), incident.lock(B)
    keep_retrying(incident, B, worker)
    if is_mutual:
        keep_retrying(incident, A, other)
    incident.cluster.clock.advance(1)
    return f"{A}/{worker:x}"


@pytest.mark.parametrize(
    ("flags", "is_mutual", "is_freed"),
    [
        (A, False, False),
        (f"{A} --force", False, True),
        (f"{A} --how release", False, True),
        (f"{A} --force", True, False),
        ("--force", False, False),
        ("--force --how release", True, False),
        ("--whole-prefix", True, False),
    ],
)
def test_script_spares_a_worker_between_two_attempts(incident, flags, is_mutual, is_freed):
    hold = block_a_retrying_worker(incident, is_mutual=is_mutual)

    incident.run(f"revoke {flags} -p /shop/ --max-hold 30s --window 35s --yes")

    assert (hold not in keys_of(incident)) is is_freed


def test_prefix_asks_about_a_waiting_holder_after_the_others(incident):
    hold = block_a_retrying_worker(incident)
    incident.lock(A), incident.lock(A)  # by its waiters alone, it would come first

    screen = incident.run("revoke -p /shop/", f"\n{A}\n")

    assert screen.index(f"[1/2] Revoke {B}") < screen.index(f"[2/2] Free {A}")
    assert hold not in keys_of(incident)


@pytest.mark.parametrize(("target", "is_freed"), [("-p /shop/", False), (A, True)])
def test_script_without_a_watch_frees_a_lock_only_by_name(incident, target, is_freed):
    async def watch_through_proxy(*_):
        yield WatchGap(seen_at=incident.cluster.now, why=CoverageGapReason.LOGIN_THROUGH_PROXY)

    incident.lock(A)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdCluster, "watch", watch_through_proxy)
        incident.run(f"revoke {target} --max-hold 1s --yes")

    assert (incident.status, len(keys_of(incident))) == ((0, 0) if is_freed else (1, 1))


def keep_trying(incident, name, session):
    """Call TryLock every 1.5s. Its key is gone before any read can see it."""
    incident.job(name, session)
    incident.cluster.at(incident.cluster.now + 1.5, lambda: keep_trying(incident, name, session))


def try_in_a_ring(incident, names, *, is_closed):
    """Let each holder keep trying the next lock, the first only if `is_closed`. Return its key."""
    sessions = [incident.lock(name) for name in names]
    for name, session in zip((*names[1:], names[0]), sessions, strict=True):
        if is_closed or session != sessions[0]:
            keep_trying(incident, name, session)
    incident.cluster.compact()
    return f"{names[0]}/{sessions[0]:x}"


@pytest.mark.parametrize("names", [(A, "/other/b"), (A, "/other/b", "/third/c")])
@pytest.mark.parametrize("target", [A, "-p /shop/", "-p /shop/ --how release"])
@pytest.mark.parametrize("is_cycle", [True, False])
def test_script_is_refused_in_a_cycle_of_trylocks_on_locks_that_it_did_not_scan(
    incident, names, target, is_cycle
):
    key = try_in_a_ring(incident, names, is_closed=is_cycle)

    incident.run(f"revoke {target} --max-hold 10s --yes")

    assert (key in keys_of(incident), incident.status) == (is_cycle, is_cycle)


@pytest.mark.parametrize("names", [(A, B), (A, "/other/b", "/third/c")])
@pytest.mark.parametrize("is_cycle", [True, False])
def test_treat_frees_no_lock_in_a_cycle_of_trylocks(incident, names, is_cycle):
    Path("lockdoctor.toml").write_text(
        '[[prefix]]\nprefix = "/shop/"\nkind = "lock"\nmax_hold = "45s"\n'
        'treat = "release"\ntreat_min_held = "45s"\ntreat_max_per_run = 2\n'
    )
    key = try_in_a_ring(incident, names, is_closed=is_cycle)
    for _ in range(4):
        incident.run("check")
        incident.cluster.clock.advance(50)

    incident.run("check --treat")

    assert (key in keys_of(incident)) is is_cycle


def test_scan_does_not_promise_that_a_longer_one_will_prove_a_cycle_of_retries(incident):
    block_a_retrying_worker(incident, is_mutual=True)

    screen = unwrapped(incident.run("scan /shop/ --window 42s"))

    assert "have queued for" in screen
    assert "only for a moment" not in screen
