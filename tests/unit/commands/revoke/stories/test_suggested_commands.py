"""Every revoke that lockdoctor suggests plans what it promises, when pasted into a real shell."""

import dataclasses
import os
import random
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.commands.history.times import Times
from lockdoctor.commands.journal.query import render_entry
from lockdoctor.commands.revoke.next_commands import RevokeSuggestions
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.render import render_revoke_plan
from lockdoctor.core.locks.leases import LeaseId, hex_id
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.options.cluster import ConnectionFlags, LimitFlags, select_prefixes
from lockdoctor.output.messages.finding_steps import release_step
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.suggested_commands import release_command
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.factories.output import page
from tests.support.factories.plans import a_plan
from tests.support.factories.remediation import (
    PREFIX,
    RemediationFixture,
    flags_of,
    run_remediation_scenario,
)
from tests.support.factories.reports import a_key, an_intent, an_outcome

LIMIT_S = 20.0
REQUEST = ScanRequest(
    prefixes=(PREFIX,),
    policy=Policy(overrides=Limits(max_hold_s=LIMIT_S)),
    window_s=60.0,
    scans_sessions=True,
)
UNLIMITED = replace(REQUEST, policy=Policy())


def lock(fixture: RemediationFixture, name: bytes = b"/l/orders", value: bytes = b"") -> LeaseId:
    """Acquire or wait for a Go mutex with a new session, and never unlock."""
    lease_id = fixture.cluster.session(9)
    fixture.cluster.put(name + b"/%x" % lease_id, value, lease_id)
    return lease_id


def queue(fixture: RemediationFixture) -> None:
    for _ in range(3):
        lock(fixture)


def other_keys_on_the_lease(fixture: RemediationFixture) -> None:
    lease_id = lock(fixture)
    fixture.cluster.put(b"/elsewhere/config", b"x", lease_id)
    lock(fixture)


def unseen_other_keys(fixture: RemediationFixture) -> None:
    """Create a queue whose leases have attached keys that the user may not list."""
    fixture.cluster.attached_keys_denied = True
    queue(fixture)


def without_a_lease(fixture: RemediationFixture) -> None:
    fixture.cluster.put(b"/l/orders/694d9f1a2b3c4d5e")
    lock(fixture)


def waiter_without_a_lease(fixture: RemediationFixture) -> None:
    lock(fixture)
    fixture.cluster.put(b"/l/orders/694d9f1a2b3c4d5e")


def election(fixture: RemediationFixture) -> None:
    fixture.cluster.put(b"/l/leader/694d9f1a2b3c4d5e", b"candidate-a")
    lock(fixture, b"/l/leader", b"candidate-b")


def python(fixture: RemediationFixture) -> None:
    lease_id = fixture.cluster.session(9)
    value = bytes.fromhex("c0ffee00c0de11ef8a5e0242ac120002")
    fixture.cluster.put(b"/l/python", value, lease_id)


def deadlock(fixture: RemediationFixture) -> None:
    first, second = (fixture.cluster.session(9) for _ in range(2))
    for name, lease_id in ((b"a", first), (b"b", second), (b"b", first), (b"a", second)):
        fixture.cluster.put(b"/l/%s/%x" % (name, lease_id), lease_id=lease_id)


def deadlock_beside_busy_locks(fixture: RemediationFixture) -> None:
    deadlock(fixture)
    cluster = fixture.cluster

    def acquire_again(key: bytes, lease_id: LeaseId) -> None:
        cluster.delete(key)
        cluster.put(key, lease_id=lease_id)
        cluster.at(cluster.now + 0.5, lambda: acquire_again(key, lease_id))

    for lease_id in cluster.lease_ids:
        acquire_again(b"/l/busy-%x/%x" % (lease_id, lease_id), lease_id)


def data_blocks(fixture: RemediationFixture) -> None:
    fixture.cluster.put(b"/l/orders/config", b"{}")
    lock(fixture)


def one_key(fixture: RemediationFixture) -> None:
    fixture.cluster.put(b"/l/worker", lease_id=fixture.cluster.session(9))


def several_leaks(fixture: RemediationFixture) -> None:
    for name in (b"/l/a", b"/l/b"):
        lock(fixture, name)


def awkward_names(fixture: RemediationFixture) -> None:
    for name in (b"/l/it's $HOME", b"/l/\xff\x00", "/l/größe".encode()):
        lock(fixture, name)
    queue(fixture)


WORLDS: tuple[Callable[[RemediationFixture], None], ...] = (
    queue,
    several_leaks,
    other_keys_on_the_lease,
    unseen_other_keys,
    without_a_lease,
    waiter_without_a_lease,
    election,
    python,
    deadlock,
    data_blocks,
    one_key,
    awkward_names,
)


def pasted(line):
    """Return the arguments that bash passes to lockdoctor for a line, after the command's name."""
    script = f"lockdoctor() {{ printf '%s\\0' \"$@\"; }}\n{line}\n"
    done = subprocess.run(["bash"], input=os.fsencode(script), capture_output=True, check=True)
    assert not done.stderr
    return [os.fsdecode(word) for word in done.stdout.split(b"\0")[:-1]]


async def paste(fixture, line):
    name, *words = pasted(line)
    assert name == "revoke"
    assert "--yes" not in words
    plan, _ = await fixture.command(*words)
    return plan


def printed_commands(plan, commands):
    lines = map(str.strip, page(render_revoke_plan(plan, commands)).splitlines())
    return [line for line in lines if line.startswith("lockdoctor revoke")]


def deleted(plan):
    return {key.key for target in (*plan.targets, *plan.offered) for key in target.affected_keys}


def data_in(report):
    locks = (lock.lock for lock in report.all_locks)
    kinds = {key.key: lock.kind_of(key).kind for lock in locks for key in lock.keys}
    return {key for key, kind in kinds.items() if kind in {Kind.UNKNOWN, Kind.DATA}}


@pytest.mark.parametrize("request_", [REQUEST, UNLIMITED], ids=["limited", "unlimited"])
@pytest.mark.parametrize(
    "world", [*WORLDS, deadlock_beside_busy_locks], ids=lambda world: world.__name__
)
def test_commands_suggested_by_scan_plan_targets_and_delete_no_data(world, request_):
    async def scenario(fixture):
        world(fixture)
        report = await scan(
            request_, ScanEnvironment(fixture.cluster, fixture.clock, stop=fixture.stop)
        )
        limits = () if request_ is UNLIMITED else ("--max-hold", "20s")
        report = replace(report, user_flags=UserFlags(limits=limits, prefixes=("/l/",)))
        lines = {step.command for step in next_steps(report) if step.is_revoke}
        own = (release_step(finding, report) for finding in report.located_findings)
        lines |= {step.command for step in own if step}
        for line in lines:
            plan = await paste(fixture, line)

            assert deleted(plan), line
            assert plan.refused == (), line
            assert not data_in(report) & deleted(plan)
        if world in (queue, other_keys_on_the_lease, unseen_other_keys, without_a_lease, election):
            assert lines

    run_remediation_scenario(scenario)


def test_key_with_a_mutex_under_its_name_is_suggested_only_once_revoke_would_accept_it():
    async def scenario(fixture):
        fixture.cluster.put(b"/l/orders", lease_id=fixture.cluster.session(9))
        lock(fixture)
        for max_hold_s, is_suggested in ((None, False), (LIMIT_S, True)):
            policy = Policy(overrides=Limits(kind=Kind.LOCK, max_hold_s=max_hold_s))
            environment = ScanEnvironment(fixture.cluster, fixture.clock, stop=fixture.stop)
            report = await scan(replace(REQUEST, policy=policy), environment)
            (single,) = (lock for lock in report.all_locks if not lock.lock.has_queue)

            release = release_command(single, UserFlags(), notes=report.notes)

            assert (release is not None) is is_suggested

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("mode", [(), ("--yes",)], ids=["asking", "yes"])
@pytest.mark.parametrize("world", WORLDS, ids=lambda world: world.__name__)
def test_command_suggested_by_refusal_plans_exactly_the_refused_keys(world, mode):
    async def scenario(fixture):
        world(fixture)
        report = await scan(
            UNLIMITED, ScanEnvironment(fixture.cluster, fixture.clock, stop=fixture.stop)
        )
        leases = {key.lease_id for lock in report.all_locks for key in lock.lock.keys} - {0}
        plan, commands = await fixture.command("-p", "/l/", *mode, *map(hex_id, sorted(leases)))
        for refusal in plan.refused:
            line = commands.override_refusal(refusal)
            assert (line is None) == (refusal.key in data_in(report)), refusal
            if line is not None:
                again = await paste(fixture, line)
                holds = {key.key for t in (*again.targets, *again.offered) for key in t.holds}
                assert holds == {refusal.key, *refusal.more_keys}, line
                assert not data_in(report) & deleted(again)

    run_remediation_scenario(scenario)


def test_commands_for_a_huge_name_are_short_and_still_select_the_lock():
    async def scenario(fixture):
        name = "/l/" + "n" * 100_000
        lease_id = lock(fixture, name.encode(), b"leader")
        plan, commands = await fixture.command(name, "--dry-run")
        (line,) = printed_commands(plan, commands)
        forced = await paste(fixture, line)

        assert [target.lease_id for target in forced.targets] == [lease_id]
        assert len(line + "".join(commands.check_result(forced, None))) < 500

    run_remediation_scenario(scenario)


PIECES = [
    *(b" ", b"'", b'"', b"\\", b"$HOME", b"$(false)", b"`false`", b"!", b"*", b"?", b"|", b";"),
    *(b"&", b"#", b"~", b"{a,b}", b"\n", b"\t", b"\x1b[31m", b"\xff", b"\0", b"-", b"--yes", b"="),
    *("订单".encode(), b"a", b"revoke"),
]


def hostile(rng):
    return b"".join(rng.choices(PIECES, k=rng.randint(1, 4)))


def prefix_words(prefix):
    return ("--prefix-hex", prefix.hex())


@pytest.mark.parametrize("seed", range(12))
def test_hostile_names_select_exactly_the_intended_locks(seed):
    rng = random.Random(seed)  # noqa: S311
    prefix = hostile(rng) + b"/"

    async def scenario(fixture):
        def held(name, value=b""):
            return b"%s/%x" % (name, lock(fixture, name, value))

        suspects = {held(prefix + b"%d" % n + hostile(rng)) for n in range(12)}
        leader = held(prefix + b"leader" + hostile(rng), b"candidate")
        held(prefix[:-1] + b"-archive/x")

        left, commands = await fixture.command(*prefix_words(prefix), "--yes", "--how", "release")
        (line,) = printed_commands(left, commands)
        included = await paste(fixture, line)
        assert (deleted(left), deleted(included)) == (set(), suspects)
        assert {target.action.value for target in included.offered} == {"release"}

        capped, commands = await fixture.command(*prefix_words(prefix), "--max", "3")
        (line,) = printed_commands(capped, commands)
        assert (len(deleted(capped)), deleted(await paste(fixture, line))) == (3, suspects)

        refused, commands = await fixture.command("--lock-key-hex", leader.hex())
        (line,) = printed_commands(refused, commands)
        assert deleted(await paste(fixture, line)) == {leader}

        assert deleted(await paste(fixture, commands.select_prefix(prefix))) <= suspects

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("seed", range(12))
def test_hostile_paths_and_keys_survive_shell_quoting(seed):
    rng = random.Random(seed)  # noqa: S311
    raw = hostile(rng).replace(b"\0", b"0")
    path = Path(os.fsdecode(raw))
    user_flags = UserFlags(lockdoctor=("--journal", str(path)))
    commands = RevokeSuggestions(RevokeFlags(verify_s=30.0, plan=path, how="release"), user_flags)

    execute = flags_of(*pasted(commands.execute_saved_plan(path)))["flags"]
    assert execute == RevokeFlags(from_plan=path, journal=path, verify_s=30.0)
    assert flags_of(*pasted(commands.undo("5f")))["flags"] == RevokeFlags(undo="5f", journal=path)
    scanning = flags_of(*pasted(*commands.check_result(a_plan(prefixes=(raw + b"/",)), None)))[
        "flags"
    ]
    assert select_prefixes(scanning, ()) == (raw + b"/",)

    entry = Entry(an_intent("5f", keys=(a_key(), a_key(raw))), an_outcome("5f"))
    restore = flags_of(
        *pasted(page(render_entry(entry, (), user_flags, Times(now=0.0))).splitlines()[-1])
    )["flags"]
    assert list(map(os.fsencode, restore.only)) == [raw]
    assert (restore.entry, restore.journal) == ("5f", path)


def test_suggested_command_keeps_every_flag_except_yes(tmp_path):
    words = (
        "revoke job -p /l/ --lock-key /l/k --sessions --verdict suspect --min-held 90s --max 3"
        " --how quarantine --quarantine-for 2m --force --include-outside-keys --max-keys 4"
        " --whole-prefix --dry-run --yes --plan p.json --verify 1.5s --pause 1ms"
        f" --continue-on-error --window 0 --timeout 9s -q --history {tmp_path}/h --no-history"
        " --pid 7 --local"
    )
    flags = flags_of(*words.split())["flags"]
    given_elsewhere = {"journal", *(f.name for f in dataclasses.fields(ConnectionFlags))}
    given_elsewhere |= {f.name for f in dataclasses.fields(LimitFlags)}
    unset = {
        f.name
        for f in dataclasses.fields(flags)
        if getattr(flags, f.name) == getattr(RevokeFlags(), f.name)
    }

    again = flags_of(*pasted(RevokeSuggestions(flags).raise_max(3)))["flags"]

    assert again == dataclasses.replace(flags, yes=False)
    # A new option must be added to the line above, so that it cannot be forgotten.
    assert unset - given_elsewhere == {
        *("lock_key_hex", "prefix_hex", "all_keys", "from_plan", "undo", "format")
    }


def test_command_suggested_for_refused_quarantine_keeps_how_and_dry_run():
    async def scenario(fixture):
        lock(fixture, b"/l/job", b"leader")
        plan, commands = await fixture.command("/l/job", "--how", "quarantine", "--dry-run")
        (line,) = printed_commands(plan, commands)
        flags = flags_of(*pasted(line))["flags"]

        assert (flags.how, flags.dry_run, flags.force) == ("quarantine", True, True)

    run_remediation_scenario(scenario)


@pytest.mark.parametrize("is_leak", [True, False])
def test_idle_sessions_of_unknown_processes_get_no_command(is_leak):
    async def scenario(fixture):
        idle = {fixture.session() for _ in range(50 if is_leak else 12)}
        lock(fixture)
        plan, commands = await fixture.command("--sessions", "-p", "/l/", "--yes")

        assert (plan.targets, plan.idle_sessions) == ((), len(idle))
        assert list(printed_commands(plan, commands)) == []

    run_remediation_scenario(scenario)


@pytest.mark.parametrize(
    ("selection", "step"),
    [
        ("--prefix /l/", "init /l/"),
        ("/l/a /l/b", "init /l/a/ /l/b/"),
        ("--prefix /l/ --kind lock", "init /l/a/ /l/b/ --kind lock"),
    ],
)
def test_monitor_step_for_several_locks_under_a_prefix_is_the_scans(incident, selection, step):
    for name in ("/l/a", "/l/b"):
        incident.lock(name)

    screen = incident.run(f"revoke {selection}", "/l/a\n/l/b\n")

    assert screen.partition("Watch from cron:")[2].strip().startswith(f"lockdoctor {step}\n")
