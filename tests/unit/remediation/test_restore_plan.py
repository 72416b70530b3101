"""Planning a restore: which keys of a journal entry can be put back."""

import asyncio
from collections.abc import Collection

from msgspec.structs import replace

from lockdoctor.core.locks.actions import Result
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.model import RestorePlan, RestoreSkipReason, SkippedKey
from lockdoctor.remediation.restore import plan_restore
from tests.support.factories.remediation import RemediationFixture
from tests.support.factories.reports import a_key, an_intent, an_outcome

ONE, OTHER = a_key(b"/one", value=b"1"), a_key(b"/other", value=b"2")
ENTRY = Entry(an_intent(keys=(ONE, OTHER)), an_outcome())


def plan_beside(
    entry: Entry, existing: Collection[bytes], wanted: Collection[bytes], ttl_s: int | None
) -> RestorePlan:
    """Plan a restore on a cluster that has only the existing keys."""
    fixture = RemediationFixture()
    for key in existing:
        fixture.cluster.put(key)
    return asyncio.run(plan_restore(fixture.context, entry, wanted, ttl_s))


def test_missing_keys_are_planned_and_existing_keys_skipped() -> None:
    plan = plan_beside(ENTRY, {b"/one"}, (), None)

    assert plan.keys == (OTHER,)
    assert plan.left == (SkippedKey(ONE, RestoreSkipReason.EXISTS),)


def test_only_requested_keys_are_planned() -> None:
    plan = plan_beside(ENTRY, (), {b"/other"}, 60)

    assert (plan.keys, plan.left, plan.ttl_s) == ((OTHER,), (), 60)


def test_key_with_truncated_value_is_skipped() -> None:
    long = replace(a_key(value=b"cut by 1.4.0"), value_size=1 << 21)
    entry = Entry(an_intent(keys=(long,)), an_outcome())

    plan = plan_beside(entry, (), (), None)

    assert not plan.keys
    assert plan.left == (SkippedKey(entry.intent.keys[0], RestoreSkipReason.CUT),)
    assert plan.entry is entry


def test_refused_entry_restores_nothing_but_unknown_outcome_restores_all() -> None:
    refused = Entry(an_intent(), an_outcome(result=Result.REFUSED))
    unknown = Entry(an_intent(), None)

    assert plan_beside(refused, (), (), None).keys == ()
    assert plan_beside(unknown, (), (), None).keys == unknown.intent.keys
