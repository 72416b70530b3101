"""Undoing a quarantine of many keys after SIGKILL between two writes, against a real etcd."""

import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

from lockdoctor.core.interfaces import MAX_KEYS_PER_WRITE
from tests.support.commands.revoke import Operator, Run
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.relay import Relay
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(120)]

LOCK_COUNT = 100
WITHIN_S = 40.0


class Session:
    """A session that holds many locks."""

    def __init__(self, server: EtcdServer, prefix: bytes) -> None:
        """Acquire the locks."""
        self.server = server
        self.prefix = prefix
        self.lease = run(self._take())

    async def _take(self) -> int:
        async with writing(self.server.address) as writer:
            lease = await writer.grant(600)
            for n in range(LOCK_COUNT):
                await writer.put(self.key(n, lease), b"", lease)
        return lease

    def key(self, number: int, lease: int | None = None) -> bytes:
        """Return the key of one of the locks."""
        return b"%s%03d/%x" % (self.prefix, number, lease or self.lease)

    @property
    def moved(self) -> int:
        """The number of keys that are on another lease. Fails if a key is missing."""

        async def read() -> int:
            async with connected(self.server.endpoint) as cluster:
                keys = (await cluster.keys(self.prefix)).keys
            assert len(keys) == LOCK_COUNT
            return sum(key.lease_id != self.lease for key in keys)

        return run(read())


@pytest.fixture
def session(etcd: EtcdServer, prefix: bytes) -> Session:
    """A session that holds LOCK_COUNT locks."""
    return Session(etcd, prefix)


@pytest.fixture
def relay(etcd: EtcdServer) -> Iterator[Relay]:
    """A TCP relay between lockdoctor and etcd."""
    with Relay(etcd.address) as relay:
        yield relay


@pytest.fixture
def operator(relay: Relay, tmp_path: Path) -> Operator:
    """An operator who connects through the relay."""
    return Operator(tmp_path, relay.address)


def quarantine(session: Session) -> tuple[str | bytes, ...]:
    """Return the arguments that quarantine all of a session's holds."""
    where = (f"{session.lease:x}", "--prefix", session.prefix, "--window=0", "--no-history")
    return (*where, "--force", "--how=quarantine", "--quarantine-for=10m", "--yes")


def kill_at_write(operator: Operator, relay: Relay, key: bytes, *args: str | bytes) -> None:
    """Run revoke, drop its guarded write of this key, and kill it with SIGKILL."""
    reached = threading.Event()

    def hold_back(request: bytes) -> None:
        if request.count(key) > 1:  # a read has it once, a guard compares it three times
            reached.set()
            raise ConnectionAbortedError

    relay.on_request = hold_back
    running = operator.start(*args)
    assert reached.wait(WITHIN_S)
    running.kill()
    running.communicate(timeout=WITHIN_S)
    relay.on_request = lambda _: None


def undo(operator: Operator) -> Run:
    """Undo the first entry of the journal."""
    return operator.revoke("--undo", operator.lines[0]["entry"])


@pytest.mark.parametrize("batch", [0, 1, 2])
def test_killed_undo_is_completed_by_a_second_undo(
    operator: Operator, relay: Relay, session: Session, batch: int
) -> None:
    """Keys that the first undo moved back must not be mistaken for activity by the client."""
    assert operator.revoke(*quarantine(session)).status == 0
    entry = operator.lines[0]["entry"]
    kill_at_write(operator, relay, session.key(MAX_KEYS_PER_WRITE * batch), "--undo", entry)
    assert session.moved == LOCK_COUNT - MAX_KEYS_PER_WRITE * batch
    assert operator.lines[-1]["line"] == "intent"

    completed, again = undo(operator), undo(operator)

    assert (completed.status, completed.document["result"]) == (0, "done")
    assert completed.document["changed"] == []
    assert (again.status, again.document["result"]) == (0, "already-gone")
    assert session.moved == 0


def test_partial_quarantine_can_be_undone(
    operator: Operator, relay: Relay, session: Session
) -> None:
    kill_at_write(operator, relay, session.key(MAX_KEYS_PER_WRITE), *quarantine(session))
    assert session.moved == MAX_KEYS_PER_WRITE

    assert undo(operator).status == 0

    assert session.moved == 0
