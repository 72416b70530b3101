"""The key layouts of lock libraries, and how each acquires and releases a lock."""

import enum
import uuid
from collections.abc import Callable

from tests.simulation.truth import KeyLife, LeaseLife, Purpose, Truth

UUID_EPOCH_S = 12_219_292_800
"""Seconds from the UUIDv1 epoch (1582-10-15) to the Unix epoch."""
POLL_S = 1.0


class Layout(enum.Enum):
    """A client library's key layout."""

    GO = enum.auto()
    VITESS = enum.auto()
    PYTHON = enum.auto()
    SINGLE = enum.auto()
    """A single key with an empty value, which looks the same as a registration."""


def uuid1_bytes(moment: float) -> bytes:
    """Return the value that python-etcd3 writes to its lock key."""
    ticks = int((moment + UUID_EPOCH_S) * 10_000_000)
    low, mid, high = ticks & 0xFFFFFFFF, (ticks >> 32) & 0xFFFF, (ticks >> 48) & 0x0FFF | 0x1000
    return uuid.UUID(fields=(low, mid, high, 0x80, 1, 0x0242AC110002)).bytes


def acquire(
    truth: Truth,
    layout: Layout,
    name: bytes,
    lease: LeaseLife,
    then: Callable[[KeyLife], object],
    *,
    patience_s: float | None = None,
    on_give_up: Callable[[], object] = lambda: None,
) -> None:
    """Acquire a lock and call `then`, or give up after `patience_s` if it is set."""
    if layout in {Layout.PYTHON, Layout.SINGLE}:
        _poll(truth, layout, name, lease, then, truth.now + (patience_s or 1e9), on_give_up)
        return
    prefix = name + (b"/" if layout is Layout.GO else b"/locks/")
    key = prefix + (b"%x" if layout is Layout.GO else b"%d") % lease.id
    life = truth.put(key, b"", lease, Purpose.LOCK, queue=name, prefix=prefix, proves_itself=True)
    if life is None:
        return
    truth.wait_for(life, lambda: then(life))
    if patience_s is not None:

        def give_up() -> None:
            if life.held_from > truth.now:
                truth.give_up(life)
                on_give_up()

        truth.after(patience_s, give_up)


def _poll(
    truth: Truth,
    layout: Layout,
    name: bytes,
    lease: LeaseLife,
    then: Callable[[KeyLife], object],
    until: float,
    on_give_up: Callable[[], object],
) -> None:
    if truth.now > until:
        on_give_up()
        return
    if name in truth.keys:
        lease.may_idle = True
        truth.after(POLL_S, lambda: _poll(truth, layout, name, lease, then, until, on_give_up))
        return
    is_python = layout is Layout.PYTHON
    value = uuid1_bytes(truth.now) if is_python else b""
    life = truth.put(
        name,
        value,
        lease,
        Purpose.LOCK,
        queue=name,
        proves_itself=is_python,
        written_at=truth.now if is_python else None,
    )
    if life is not None:
        then(life)


def release(truth: Truth, life: KeyLife) -> None:
    """Release a lock, unless the key has been deleted or recreated."""
    if truth.keys.get(life.key) is life:
        truth.delete(life.key)
