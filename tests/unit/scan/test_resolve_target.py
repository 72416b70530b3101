"""Tests for scanning only the locks and leases named in a `revoke` command."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId, padded_hex_id
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.user_flags import NO_USER_FLAGS
from lockdoctor.errors import AccessDeniedError, NotFoundError
from lockdoctor.remediation.not_found import NameRecords, explain_not_found
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanMode, ScanRequest, Subject
from lockdoctor.scan.resolve_target import scan_named
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scans import leak, lock

UNKNOWN_LEASE = LeaseId(0x77)


def scan_targets(
    setup: Callable[[FakeCluster], LeaseId],
    *names: bytes,
    leases: Callable[[LeaseId], tuple[LeaseId, ...]] = lambda _: (),
    word: Subject | None = None,
) -> tuple[Report, LeaseId]:
    """Scan the named locks and leases; return the report and the lease from `setup`."""

    async def scenario() -> tuple[Report, LeaseId]:
        clock = FakeClock()
        cluster = FakeCluster(clock)
        lease_id = setup(cluster)
        subjects = (
            *(
                Subject(
                    name=padded_hex_id(named_lease).encode(), lease_id=named_lease, may_be_gone=True
                )
                for named_lease in leases(lease_id)
            ),
            *(Subject(name=name) for name in names),
            *([word] if word else ()),
        )
        request = ScanRequest(
            subjects=subjects, policy=Policy(), window_s=60.0, mode=ScanMode.REVOKE
        )
        return await scan_named(request, ScanEnvironment(cluster, clock)), lease_id

    return run(scenario())


def three_locks(cluster: FakeCluster) -> LeaseId:
    """Create a lock with a waiter and two other locks; return the first holder's lease."""
    holder = leak(cluster, b"/l/orders", 12)
    lock(cluster, b"/l/orders", cluster.session(12))
    leak(cluster, b"/l/orders-2", 12)
    leak(cluster, b"/l/mail", 12)
    return holder


def selected_leases(report: Report, **fields: Any) -> list[LeaseId]:
    selection = Selection(action=Action.REVOKE, **fields)
    return [candidate.lease_id for candidate in select_candidates(report, selection).candidates]


def test_lock_name_scans_only_its_queue_and_selects_holder() -> None:
    report, holder = scan_targets(three_locks, b"/l/orders")

    assert [lock_report.lock.name for lock_report in report.all_locks] == [b"/l/orders"]
    assert selected_leases(report, names=(b"/l/orders",)) == [holder]


def test_lease_id_resolves_to_its_lock() -> None:
    report, holder = scan_targets(three_locks, leases=lambda lease_id: (lease_id,))

    assert [lock_report.lock.name for lock_report in report.all_locks] == [b"/l/orders"]
    assert selected_leases(report, leases=(holder,)) == [holder]


def test_two_names_select_both_holders() -> None:
    report, holder = scan_targets(three_locks, b"/l/orders", b"/l/mail")

    assert {lock_report.lock.name for lock_report in report.all_locks} == {b"/l/orders", b"/l/mail"}
    assert holder in selected_leases(report, names=(b"/l/mail", b"/l/orders"))
    assert len(selected_leases(report, names=(b"/l/mail", b"/l/orders"))) == 2


def terraform_state(cluster: FakeCluster) -> LeaseId:
    """Create a data key and a lock with the same name, as Terraform does."""
    cluster.put(b"state", value=b"{}")
    return leak(cluster, b"state", 12)


def test_name_shared_with_data_key_resolves_to_queue() -> None:
    report, holder = scan_targets(terraform_state, b"state")

    assert [lock.lock.holder.lease_id for lock in report.all_locks] == [holder]
    assert report.findings


def test_data_key_can_still_be_named_as_a_key() -> None:
    report, _ = scan_targets(terraform_state, word=Subject(name=b"state", is_key=True))

    assert [lock.lock.holder.key for lock in report.all_locks] == [b"state"]


def test_missing_trailing_slash_is_suggested() -> None:
    with pytest.raises(NotFoundError) as missing:
        scan_targets(lambda cluster: leak(cluster, b"/my-lock/", 12), b"/my-lock")

    assert explain_not_found(missing.value, NameRecords(), NO_USER_FLAGS).endswith(
        "Did you mean /my-lock/?"
    )


def test_keyless_lease_is_scanned_alone() -> None:
    report, lease_id = scan_targets(
        lambda c: c.session(12), leases=lambda session_id: (session_id,)
    )

    assert report.all_locks == ()
    assert [session.trace.lease_id for session in report.sessions] == [lease_id]
    assert selected_leases(report, leases=(lease_id,)) == [lease_id]


@pytest.mark.parametrize("name", [b"'/l/orders'", b"/L/Orders", b"l/orders", b"%2Fl%2Forders"])
def test_quoted_miscased_or_encoded_name_gets_suggestion(name: bytes) -> None:
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, name)
    assert missing.value.similar == b"/l/orders"


def test_unknown_name_raises_with_hint_but_unknown_lease_does_not() -> None:
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, b"/l/oders")
    assert (missing.value.name, missing.value.similar) == (b"/l/oders", b"/l/orders")
    assert "Did you mean /l/orders?" in explain_not_found(
        missing.value, NameRecords(), NO_USER_FLAGS
    )
    for_revoke = explain_not_found(
        missing.value, NameRecords(), NO_USER_FLAGS, is_revoke_target=True
    )
    assert for_revoke.endswith("/l/oders. To list the locks: `lockdoctor list /l/`")
    was_lock = explain_not_found(
        missing.value, NameRecords(as_lock=True, history=Path("h")), NO_USER_FLAGS
    )
    assert was_lock == "/l/oders is free: it has no holder and no waiters."
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, b"/other/x")
    assert missing.value.similar is None
    assert "Did you mean" not in explain_not_found(missing.value, NameRecords(), NO_USER_FLAGS)
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, b"")
    assert explain_not_found(missing.value, NameRecords(), NO_USER_FLAGS) == (
        "The name is empty. Give a lock name, a key or a lease ID."
    )
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, b"/l/")
    assert explain_not_found(
        missing.value, NameRecords(), NO_USER_FLAGS, is_revoke_target=True
    ) == ("/l/ is a prefix, not a lock. To scan it: `lockdoctor scan /l/`")
    report, _ = scan_targets(three_locks, leases=lambda _: (UNKNOWN_LEASE,))

    assert report.all_locks == ()


def test_truncated_lease_id_gets_suggestion() -> None:
    """The real lease still holds its lock, so it must not be reported as gone."""

    def cut(lease_id: LeaseId) -> tuple[LeaseId, ...]:
        return (LeaseId(lease_id >> 4),)

    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, leases=cut)

    assert missing.value.similar_leases
    assert "Did you mean lease " in explain_not_found(
        missing.value, NameRecords(), NO_USER_FLAGS, is_revoke_target=True
    )


def test_denied_key_is_ignored_for_full_lease_id_but_not_for_short_word() -> None:
    """A short hex word could be a lock name, so a denied read of it matters."""
    gone, short = padded_hex_id(UNKNOWN_LEASE).encode(), b"feed"

    def guarded(cluster: FakeCluster) -> LeaseId:
        cluster.denied_prefixes |= {gone, short}
        return three_locks(cluster)

    report, _ = scan_targets(guarded, leases=lambda _: (UNKNOWN_LEASE,))
    assert report.all_locks == ()

    word = Subject(name=short, lease_id=LeaseId(0xFEED), may_be_gone=True)
    with pytest.raises(AccessDeniedError):
        scan_targets(guarded, word=word)


def test_hex_name_that_matches_no_lease_resolves_to_lock() -> None:
    number = LeaseId(0xCAFE)
    report, holder = scan_targets(
        lambda cluster: leak(cluster, b"cafe", 12),
        word=Subject(name=b"cafe", lease_id=number, may_be_gone=True),
    )

    assert selected_leases(report, leases=(number,), lease_arguments=((number, b"cafe"),)) == [
        holder
    ]


def test_prefix_is_rejected_with_hint_to_scan() -> None:
    with pytest.raises(NotFoundError) as missing:
        scan_targets(three_locks, b"/l")

    text = explain_not_found(missing.value, NameRecords(), NO_USER_FLAGS)
    assert text == "/l is a prefix, not a lock. To scan it: `lockdoctor scan /l/`"
