"""Examining only what a revocation names."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from lockdoctor.analysis.notes import NO_USER_FLAGS
from lockdoctor.analysis.report import Report
from lockdoctor.errors import AccessDeniedError, NotFoundError
from lockdoctor.locks.actions import Action
from lockdoctor.locks.leases import LeaseId, hex_id
from lockdoctor.locks.policy import Policy
from lockdoctor.remediation.not_found import Known, not_found_text
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import NamedRequest, ScanMode, Subject
from lockdoctor.scan.resolve_target import scan_named
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.unit.scan.test_single_scan import leak, lock

NO_LEASE_LIKE_IT = LeaseId(0x77)


def examined(
    setting: Callable[[FakeCluster], LeaseId],
    *names: bytes,
    leases: Callable[[LeaseId], tuple[LeaseId, ...]] = lambda _: (),
    word: Subject | None = None,
) -> tuple[Report, LeaseId]:
    """Examine names and leases in a cluster."""

    async def story() -> tuple[Report, LeaseId]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        lease_id = setting(cluster)
        subjects = (
            *(
                Subject(name=hex_id(each).encode(), lease_id=each, may_be_gone=True)
                for each in leases(lease_id)
            ),
            *(Subject(name=name) for name in names),
            *([word] if word else ()),
        )
        request = NamedRequest(
            subjects=subjects, policy=Policy(), window_s=60.0, mode=ScanMode.REVOKE
        )
        return await scan_named(request, ScanEnvironment(cluster, clock)), lease_id

    return run(story())


def three_locks(cluster: FakeCluster) -> LeaseId:
    """Lay out a lock with a waiter and two others; return the lease of the first."""
    holder = leak(cluster, b"/l/orders", 12)
    lock(cluster, b"/l/orders", cluster.session(12))
    leak(cluster, b"/l/orders-2", 12)
    leak(cluster, b"/l/mail", 12)
    return holder


def chosen(report: Report, **fields: Any) -> list[LeaseId]:
    """Return the leases that are selected."""
    selection = Selection(action=Action.REVOKE, **fields)
    return [each.lease_id for each in select(report, selection).candidates]


def test_a_lock_by_its_name() -> None:
    """Only its queue is examined, and only its holder is selected."""
    report, holder = examined(three_locks, b"/l/orders")

    assert [each.lock.name for each in report.all_locks] == [b"/l/orders"]
    assert chosen(report, names=(b"/l/orders",)) == [holder]


def test_a_lock_by_its_lease() -> None:
    """The lease leads to the queue of its key."""
    report, holder = examined(three_locks, leases=lambda lease_id: (lease_id,))

    assert [each.lock.name for each in report.all_locks] == [b"/l/orders"]
    assert chosen(report, leases=(holder,)) == [holder]


def test_several_names() -> None:
    """A lock and a key of another one."""
    report, holder = examined(three_locks, b"/l/orders", b"/l/mail")

    assert {each.lock.name for each in report.all_locks} == {b"/l/orders", b"/l/mail"}
    assert holder in chosen(report, names=(b"/l/mail", b"/l/orders"))
    assert len(chosen(report, names=(b"/l/mail", b"/l/orders"))) == 2


def terraform_state(cluster: FakeCluster) -> LeaseId:
    """Lay out a data key, and a lock that is named after it."""
    cluster.put(b"state", value=b"{}")
    return leak(cluster, b"state", 12)


def test_a_name_means_its_queue_even_if_a_data_key_has_that_name() -> None:
    report, holder = examined(terraform_state, b"state")

    assert [lock.lock.holder.lease_id for lock in report.all_locks] == [holder]
    assert report.findings


def test_the_data_key_can_still_be_named_as_a_key() -> None:
    report, _ = examined(terraform_state, word=Subject(name=b"state", is_key=True))

    assert [lock.lock.holder.key for lock in report.all_locks] == [b"state"]


def test_a_missing_trailing_slash_is_suggested() -> None:
    with pytest.raises(NotFoundError) as missing:
        examined(lambda cluster: leak(cluster, b"/my-lock/", 12), b"/my-lock")

    assert not_found_text(missing.value, Known(), NO_USER_FLAGS).endswith("Did you mean /my-lock/?")


def test_a_session_without_keys() -> None:
    """It is examined alone."""
    report, lease_id = examined(lambda c: c.session(12), leases=lambda each: (each,))

    assert report.all_locks == ()
    assert [each.trace.lease_id for each in report.sessions] == [lease_id]
    assert chosen(report, leases=(lease_id,)) == [lease_id]


@pytest.mark.parametrize("name", [b"'/l/orders'", b"/L/Orders", b"l/orders", b"%2Fl%2Forders"])
def test_a_name_that_was_pasted_with_more(name: bytes) -> None:
    """Its folder is found without quotes, capitals and encoding."""
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, name)
    assert missing.value.similar == b"/l/orders"


def test_what_is_not_there() -> None:
    """A name is an error; a lease that has ended is left to the plan, which refuses it."""
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, b"/l/oders")
    assert (missing.value.name, missing.value.similar) == (b"/l/oders", b"/l/orders")
    assert "Did you mean /l/orders?" in not_found_text(missing.value, Known(), NO_USER_FLAGS)
    for_revoke = not_found_text(missing.value, Known(), NO_USER_FLAGS, acts=True)
    assert for_revoke.endswith("/l/oders. To find leaked locks: `lockdoctor scan /l/`")
    was_lock = not_found_text(missing.value, Known(as_lock=True, in_history=True), NO_USER_FLAGS)
    assert was_lock == "/l/oders is free: it has no holder and no waiters."
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, b"/other/x")
    assert missing.value.similar is None
    assert "Did you mean" not in not_found_text(missing.value, Known(), NO_USER_FLAGS)
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, b"")
    assert not_found_text(missing.value, Known(), NO_USER_FLAGS) == (
        "The name is empty. Give a lock name, a key or a lease ID."
    )
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, b"/l/")
    assert not_found_text(missing.value, Known(), NO_USER_FLAGS, acts=True) == (
        "/l/ is a prefix, not a lock. To scan it: `lockdoctor scan /l/`"
    )
    report, _ = examined(three_locks, leases=lambda _: (NO_LEASE_LIKE_IT,))

    assert report.all_locks == ()


def test_a_lease_that_was_cut_off() -> None:
    """Its lock still blocks: what is missing is named, not called gone."""

    def cut(lease_id: LeaseId) -> tuple[LeaseId, ...]:
        return (LeaseId(lease_id >> 4),)

    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, leases=cut)

    assert missing.value.similar_leases
    assert "Did you mean lease " in not_found_text(missing.value, Known(), NO_USER_FLAGS, acts=True)


def test_a_role_need_not_allow_a_key_named_like_a_lease() -> None:
    """A lease that has ended is no error of permissions; a short word might be a lock's name."""
    gone, short = hex_id(NO_LEASE_LIKE_IT).encode(), b"feed"

    def guarded(cluster: FakeCluster) -> LeaseId:
        cluster.denied_prefixes |= {gone, short}
        return three_locks(cluster)

    report, _ = examined(guarded, leases=lambda _: (NO_LEASE_LIKE_IT,))
    assert report.all_locks == ()

    word = Subject(name=short, lease_id=LeaseId(0xFEED), may_be_gone=True)
    with pytest.raises(AccessDeniedError):
        examined(guarded, word=word)


def test_a_lock_whose_name_is_a_number() -> None:
    """No lease has that ID: the word is the name of a lock."""
    number = LeaseId(0xCAFE)
    report, holder = examined(
        lambda cluster: leak(cluster, b"cafe", 12),
        word=Subject(name=b"cafe", lease_id=number, may_be_gone=True),
    )

    assert chosen(report, leases=(number,), words=((number, b"cafe"),)) == [holder]


def test_a_prefix_is_no_lock() -> None:
    """Its locks are found by a scan."""
    with pytest.raises(NotFoundError) as missing:
        examined(three_locks, b"/l")

    text = not_found_text(missing.value, Known(), NO_USER_FLAGS)
    assert text == "/l is a prefix, not a lock. To scan it: `lockdoctor scan /l/`"
