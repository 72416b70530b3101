"""A prompt deletes a holder's companion key with it, so no other key may count as one."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.recipes.companions import name_companion_key
from tests.support.factories.reports import a_key


def test_companion_of_a_go_mutex_key_is_its_writer_intent():
    writer = a_key(lock=b"/etcd-lock/job", lease_id=0xA1)

    assert name_companion_key(writer) == b"/go-etcd-lock-rw/writer-intents/L2V0Y2QtbG9jay9qb2I/a1"


@pytest.mark.parametrize(
    ("value", "has_counter"),
    [(b"a:proc:12", True), (b"a:thrd:9", True), (b"a:host:10.0.0.1", True), (b"a:80", False)],
)
def test_only_a_reentrant_lock_has_a_counter_of_holders(value, has_counter):
    holder = replace(a_key(b"/locks/job", lease_id=0xA1), value=value)

    assert (name_companion_key(holder) == b"/locks/job/holders") == has_counter
