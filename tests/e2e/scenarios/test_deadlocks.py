"""Deadlocks and wait chains between real Go lock clients."""

import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.real_clients.account import Account
from tests.e2e.verdict_table.printed import find_asked_lock, list_commands
from tests.support.commands.revoke import Operator
from tests.support.commands.scan import scan
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.lock_clients import GoClient, LockClientProcess, eventually

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

TTL_S = 3


@contextmanager
def nested(go: GoClient, names: Sequence[bytes]) -> Iterator[list[LockClientProcess]]:
    """Start one process per lock. Each holds its own lock and waits for the next one."""
    with ExitStack() as stack:
        lockers = []
        for name, then in zip(names, [*names[1:], names[0]], strict=True):
            flags = {"then": then.decode(), "on_signal": True, "ttl": TTL_S, "pprof": "127.0.0.1:0"}
            lockers.append(stack.enter_context(go.start("nest", name, **flags)))
        for locker in lockers:
            locker.wait_for("locked")
        for locker in lockers:
            locker.go_on()
        for locker in lockers:
            locker.wait_for("wants")
        yield lockers


def lock_names(prefix: bytes, parties: int) -> list[bytes]:
    return [prefix + b"lock-%d" % number for number in range(parties)]


def evidence_of_kind(finding: dict[str, Any], kind: str) -> dict[str, Any]:
    """Return a finding's only evidence of this kind."""
    (match,) = (evidence for evidence in finding["evidence"] if evidence["kind"] == kind)
    return dict(match)


def test_wait_cycles_are_proven_deadlocks_and_one_printed_step_ends_both(
    go: GoClient, etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    rings = {parties: lock_names(prefix + b"%d/" % parties, parties) for parties in (2, 3)}
    with nested(go, rings[2]) as two, nested(go, rings[3]) as three:
        eventually(lambda: waiters(etcd, prefix) == 5, within_s=20)
        result = scan(etcd.endpoint, prefix)
        user = Account(tmp_path, Path(sys.executable).parent, {}, as_user=())
        command = f"lockdoctor scan {prefix.decode()} --endpoints {etcd.endpoint}"
        screen = user.paste(command).stdout
        profiles = " ".join(f"--pprof {locker.wait_for('pprof')[0]['address']}" for locker in two)
        stacks = user.paste(f"{command} {profiles}").stdout
        show = f"lockdoctor show {rings[2][0].decode()} --endpoints {etcd.endpoint} {profiles}"

        with_stack = re.findall(  # adjacent rows share an equal line
            r"^(\S+) +deadlock .*\n(?=(?:\S+ +deadlock .*\n)*"
            r"  Its process waits in Lock < nest \(leaks.go:)",
            stacks,
            re.MULTILINE,
        )
        assert sorted(with_stack) == [name.decode() for name in rings[2]]
        assert re.search(
            r"Stack: +Lock < nest \(leaks.go:.*\n.* waits in Lock", user.paste(show).stdout
        )
        assert (result.status, result.findings) == (1, ["deadlock"] * 2 + ["suspected-leak"] * 5)
        assert result.verdicts == dict.fromkeys(rings[2] + rings[3], "deadlock")
        for finding in result.document["findings"][:2]:
            cycle = evidence_of_kind(finding, "wait-circle")
            parties = len(cycle["ring"])
            lockers = {2: two, 3: three}[parties]
            held = [locker.wait_for("locked")[0]["lease"] for locker in lockers]

            assert (finding["severity"], finding["confidence"]) == ("critical", "proven")
            assert {wait["waiter"] for wait in cycle["ring"]} == set(held)
            for wait in cycle["ring"]:
                name = rings[parties][held.index(wait["behind"])].decode()
                assert (wait["waits_for"], wait["is_holder"]) == (name, True)

        chosen = {ring[0].decode() for ring in rings.values()}
        (step,) = (line for line in list_commands(screen) if line.startswith("lockdoctor revoke"))
        user.paste(step, lambda asked: "deadlock" if find_asked_lock(asked) in chosen else "")
        for lockers in (two, three):
            loser, *_, winner = lockers
            assert len(winner.wait_for("locked", 2)) == 2
            # Its wait ends once the lock that it waited for is free.
            for locker in lockers[1:]:
                locker.kill()
            assert "session is expired" in loser.wait_for("failed")[0]["error"]
        assert "deadlock" not in scan(etcd.endpoint, prefix, "--window=0").findings


@pytest.mark.slow
def test_wait_chain_behind_leaked_lock_is_a_critical_leak_and_no_deadlock(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    names = lock_names(prefix, 3)
    with ExitStack() as stack:
        stack.enter_context(go.start("leak", names[0], ttl=TTL_S)).wait_for("locked")
        for name, then in zip(names[1:], names, strict=False):
            flags = {"then": then.decode(), "ttl": TTL_S}
            stack.enter_context(go.start("nest", name, **flags)).wait_for("wants")
        stack.enter_context(go.start("wait", names[2], ttl=TTL_S))
        eventually(lambda: waiters(etcd, prefix) == 3, within_s=20)
        result = scan(etcd.endpoint, prefix, "--max-hold=3s")

        assert result.findings == ["leaked-lock"] * 3
        first, *others = result.document["findings"]
        assert (first["lock"], first["severity"]) == (names[0].decode(), "critical")
        assert evidence_of_kind(first, "blocks")["locks"] == 2
        assert {evidence_of_kind(other, "holder-waits")["lock"] for other in others} == {
            name.decode() for name in names[:2]
        }
        assert [
            (node["level"], node["lock"], node["blocks"]) for node in result.document["blocking"]
        ] == [(0, names[0].decode(), 3), (1, names[1].decode(), None), (2, names[2].decode(), None)]


@pytest.mark.slow
@pytest.mark.usefixtures("go")
@pytest.mark.parametrize("call", ["timeout", "try"])
def test_retries_and_polls_are_no_deadlock_and_a_prefix_frees_neither(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path, call: str
) -> None:
    flags = {"endpoint": etcd.endpoint, "prefix": prefix.decode(), "ttl": 10, "call": call}
    flags |= {"cross": "a,b", "replicas": 2, "goroutines": 0, "hold": "1s"}
    command = [str(build("shapes")), *(f"-{name}={value}" for name, value in flags.items())]
    with LockClientProcess(command, read=lambda line: {"event": line}) as service:
        service.wait_for("ready")
        limits = ("--max-hold=3s", "--window=12s")
        result = scan(etcd.endpoint, prefix, *limits)
        operator = Operator(tmp_path, etcd.endpoint)
        revoked = operator.revoke("--prefix", prefix, *limits, "--yes", "--how=release")

    assert result.findings == ["leaked-lock"] * 2
    # Each lock is refused because its session has queued, and because it is in a cycle.
    assert (revoked.planned, revoked.refused) == ([], ["holder-is-stuck", "not-judged"] * 2)


def waiters(etcd: EtcdServer, prefix: bytes) -> int:
    """Count the waiters under a prefix."""
    locks = scan(etcd.endpoint, prefix, "--window=0").document["locks"]
    return sum(len(lock["waiters"]) for lock in locks)
