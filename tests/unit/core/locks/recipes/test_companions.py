"""A prompt deletes a holder's companion key with it, so no other key may count as one."""

from __future__ import annotations

from lockdoctor.core.locks.recipes.companions import name_companion_key
from tests.support.factories.reports import a_key


def test_companion_of_a_go_mutex_key_is_its_writer_intent():
    writer = a_key(lock=b"/etcd-lock/job", lease_id=0xA1)

    assert name_companion_key(writer) == b"/go-etcd-lock-rw/writer-intents/L2V0Y2QtbG9jay9qb2I/a1"


def test_companion_of_a_single_key_is_its_counter_of_holders():
    assert name_companion_key(a_key(b"_locks/job", lease_id=0xA1)) == b"_locks/job/holders"
