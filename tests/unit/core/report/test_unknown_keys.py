"""Grouping keys that match no recipe."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.leases import NO_LEASE, LeaseId
from lockdoctor.core.locks.locks import Kind, Lock, LockKey, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.unknown_keys import UnknownGroup, group_unknown_keys
from tests.support.factories.reports import a_lock_report, a_verdict


def unknown(key: bytes, lease: int, severity: Severity = Severity.OK) -> LockReport:
    """Return the report of a key that matches no recipe."""
    holder = LockKey(
        key=key,
        create_revision=1,
        mod_revision=1,
        version=1,
        lease_id=LeaseId(lease),
        value=b"",
        value_size=0,
    )
    lock = Lock(name=key, recipe=Recipe.LEASED_KEY, kind=Kind.UNKNOWN, holder=holder)
    verdict = a_verdict(VerdictKind.UNDETERMINED, severity=severity, lock=lock)
    return replace(a_lock_report(), lock=lock, verdicts=(verdict,))


def test_keys_are_grouped_by_shared_lease_or_else_by_directory() -> None:
    locks = [
        *(unknown(b"/data/%d" % n, 7) for n in range(3)),
        *(unknown(b"/workers/w%d" % n, 100 + n) for n in range(2)),
        unknown(b"/conf/a", NO_LEASE),
        unknown(b"bare", NO_LEASE),
        unknown(b"/data/expired", 8, Severity.WARNING),
    ]

    assert group_unknown_keys(locks) == (
        UnknownGroup(LeaseId(7), b"/data/", 3, b"/data/0"),
        UnknownGroup(None, b"/workers/", 2, b"/workers/w0"),
        UnknownGroup(None, b"/conf/", 1, b"/conf/a"),
        UnknownGroup(None, b"", 1, b"bare"),
    )


@given(st.dictionaries(st.binary(min_size=1, max_size=4), st.integers(0, 4), max_size=12))
def test_every_key_is_in_exactly_one_group(leases: dict[bytes, int]) -> None:
    groups = group_unknown_keys([unknown(key, lease) for key, lease in leases.items()])

    assert sum(group.key_count for group in groups) == len(leases)
    assert len(
        {(group.lease_id, group.directory if group.lease_id is None else b"") for group in groups}
    ) == len(groups)
    for group in groups:
        assert group.first_key.startswith(group.directory)
        if group.lease_id is not None:
            assert group.key_count == sum(lease == group.lease_id for lease in leases.values()) > 1
