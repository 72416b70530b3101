"""Locks whose waiters leave no keys, as those of python-etcd3."""

from __future__ import annotations

import uuid

import pytest

from lockdoctor.remediation.messages import reacquired
from lockdoctor.remediation.render import plan_parts
from tests.support.factories.output import page
from tests.support.factories.remediation import Room, tell

KEY = b"/l/python"


def take(room: Room) -> None:
    """Take the lock as python-etcd3 does; one that waits for it only reads."""
    room.cluster.put(KEY, uuid.uuid1().bytes, room.session())


@pytest.mark.parametrize("is_python", [True, False])
def test_whether_one_waits_is_not_told_of_a_lock_without_waiting_keys(*, is_python: bool) -> None:
    async def story(room: Room) -> None:
        if is_python:
            take(room)
        else:
            room.leak()
        _, row, *_ = page(plan_parts(await room.plan())).splitlines()

        assert row.split()[4] == ("?" if is_python else "0")

    tell(story)


def test_a_client_that_takes_it_again_may_have_waited() -> None:
    """Nothing shows that it did not."""

    async def story(room: Room) -> None:
        take(room)
        treatment = await room.treat(await room.plan())
        room.cluster.at(room.clock.now() + 5, lambda: take(room))
        (relapse,) = await room.watch(treatment, 30.0)

        assert "may be a waiter" in reacquired(relapse)

    tell(story)
