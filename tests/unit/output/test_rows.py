"""Status words, folding, and the alignment of the lock table."""

import re
from collections import Counter

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from rich.cells import cell_len

from lockdoctor.core.evidence.holds import KeptOut, WithinLimit
from lockdoctor.core.evidence.queue import GaveUp, GaveUpEarlier, HandedOver, NoHandOver, Waiters
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import LockReport, rank_lock
from lockdoctor.output.rows import (
    count_kinds,
    format_kind_counts,
    lock_rows,
    read_holder_name,
    report_rows,
)
from lockdoctor.output.status import STATUS_KINDS, Tone, lock_status, verdict_status, verdict_tone
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.table import lock_table
from tests.support.factories.report_examples import HOSTILE, a_healthy_lock, a_leak, an_election
from tests.support.factories.reports import (
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_trace,
    a_verdict,
)

SUSPECTED, HEALTHY = VerdictKind.SUSPECTED_LEAK, VerdictKind.HEALTHY


@pytest.mark.parametrize(
    ("verdict", "evidence", "kind", "word"),
    [
        (SUSPECTED, NoHandOver(41), Kind.LOCK, "suspect"),
        (SUSPECTED, Waiters(1, 0), Kind.LOCK, "blocking"),
        (SUSPECTED, GaveUp(1, 9), Kind.LOCK, "blocking"),
        (SUSPECTED, GaveUpEarlier(5), Kind.LOCK, "blocking"),
        (SUSPECTED, KeptOut(60), Kind.LOCK, "blocking"),
        (HEALTHY, HandedOver(1, 9), Kind.LOCK, "active"),
        (HEALTHY, WithinLimit(60), Kind.LOCK, "ok"),
        (HEALTHY, HandedOver(1, 9), Kind.ELECTION, "leader"),
        (HEALTHY, HandedOver(1, 9), Kind.REGISTRATION, "registered"),
        (VerdictKind.UNDETERMINED, Waiters(1, 0), Kind.ELECTION, "unknown"),
    ],
)
def test_verdict_evidence_and_kind_determine_the_status(verdict, evidence, kind, word):
    assert verdict_status(a_verdict(verdict, evidence=(evidence,)), kind) == word
    assert verdict in STATUS_KINDS[word]


@pytest.mark.parametrize("kind", VerdictKind)
def test_only_a_healthy_verdict_is_green(kind):
    verdict = a_verdict(kind, severity=Severity.OK)

    assert (verdict_tone(verdict) is Tone.GOOD) == (kind is HEALTHY)
    assert kind in STATUS_KINDS[verdict_status(verdict)]


@pytest.mark.parametrize("step", [1, -1])
def test_folded_row_with_one_single_key_lock_does_not_claim_zero_waiters(step):
    single_key = a_lock(b"/job/1", holder=replace(a_key(), key=b"/job/1"))
    locks = [a_lock_report(single_key), a_lock_report(a_lock(b"/job/2"))]

    assert [row.facts.waiters_text for row in lock_rows(locks[::step], max_rows=1)] == ["?"]


def test_kinds_are_counted_separately():
    member = a_lock_report(a_lock(b"/svc/a", kind=Kind.REGISTRATION))
    report = a_report(a_leak(), an_election(), an_election(), member)

    assert format_kind_counts(count_kinds(report)) == "1 lock, 2 elections, 1 registration"


def test_lock_value_is_hidden_but_leader_name_is_shown():
    key = a_key(value=b"s3cret")

    assert not read_holder_name(a_lock(holder=key))
    assert not read_holder_name(a_lock(holder=key), is_requested=True)
    assert not read_holder_name(a_lock(holder=key, kind=Kind.ELECTION))
    assert read_holder_name(a_lock(holder=key, kind=Kind.ELECTION), is_requested=True) == "s3cret"
    assert (
        read_holder_name(a_lock(holder=a_key(value=b"api-1:8080"), kind=Kind.ELECTION))
        == "api-1:8080"
    )


def equivalent(names):
    """Return one report that stands for all these healthy locks, as the analysis groups them."""
    first, *others = sorted(names)
    alike = [a_lock(name) for name in others]
    return replace(a_healthy_lock(first), equivalents=alike)


_NAMES = st.builds(
    b"/%b%d".__mod__,
    st.tuples(st.sampled_from([b"a/", b"a/job-", b"b/x/", b"shard", b""]), st.integers(0, 300)),
)


@settings(max_examples=40, deadline=None, derandomize=True)
@given(
    st.lists(_NAMES, unique=True, min_size=14, max_size=60), st.integers(0, 12), st.integers(2, 12)
)
def test_folding_loses_no_lock_and_mixes_no_statuses(names, leaks, max_rows):
    locks = sorted([*map(a_leak, names[:leaks]), equivalent(names[leaks:])], key=rank_lock)
    rows = lock_rows(locks, max_rows)
    counted = Counter()
    for row in rows:
        counted[row.status] += row.count
        if row.count > 1 and row.name != f"({row.count} others)":
            family = row.name.removesuffix(f" ({row.count})").encode()
            assert sum(family_pattern(name) == family for name in names) >= row.count

    assert counted == +Counter(blocking=leaks, active=len(names) - leaks)
    assert len(rows) <= max_rows
    assert rows[0].status == lock_status(locks[0])


def test_the_longest_queue_keeps_its_own_row():
    locks = [a_leak(b"/l/%02d" % number, waiters=9 if number == 30 else 1) for number in range(40)]

    assert lock_rows(sorted(locks, key=rank_lock))[0].name == "/l/30"


def test_folded_row_is_a_whole_family_and_never_a_shared_stem():
    names = [b"/tenants/%d/billing" % number for number in range(185)] + [b"/a", b"/b", b"/c"]

    assert [row.name for row in lock_rows([equivalent(names)], 2)] == [
        "/tenants/*/billing (185)",
        "(3 others)",
    ]


def test_equivalent_locks_are_folded_without_a_report_for_each(monkeypatch):
    names = [b"/%b-%d" % (stem, number) for stem in (b"job", b"shard") for number in range(500)]
    monkeypatch.setattr(LockReport, "for_lock", lambda *_: pytest.fail("a lock was materialized"))

    assert [row.name for row in lock_rows([equivalent(names)])] == [
        "/job-* (500)",
        "/shard-* (500)",
    ]


def table(report, width):
    return render_lines([lock_table(report_rows(report, None))], width=width, color=False)


@pytest.mark.parametrize("width", [60, 80, 140])
def test_hostile_and_wide_names_keep_the_columns_aligned(width):
    names = [*HOSTILE, "/锁/".encode() * 40, "🔒".encode() * 99]
    heading, *lines = table(a_report(*map(a_leak, names)), width)

    assert len(lines) == len(names)
    for line in lines:
        assert line.isprintable()
        assert line.encode()
        assert cell_len(line) <= width
        assert cell_len(line[: line.rindex("blocking")]) == heading.index("STATUS")


def a_sampled_lock(name, waiters=0, **fields):
    trace = a_trace(*((float(at), 59 - at % 20) for at in range(42)))
    return replace(a_lock_report(a_lock(name, waiters=waiters), trace=trace), **fields)


@pytest.mark.parametrize(
    ("width", "name", "columns"),
    [
        (140, "/my-lock/orders-archive", "LEASE,TTL,TTL HISTORY,RESETS,RELEASES"),
        (80, "/my-lock/", "LEASE,TTL,TTL HISTORY"),
        (80, "/my-lock/orders", "LEASE,TTL HISTORY"),
        (80, "/tenants/007/billing", "LEASE,HISTORY"),
    ],
)
def test_narrow_terminal_keeps_the_name_and_the_lease_whole(width, name, columns):
    heading, row = table(a_report(a_sampled_lock(name.encode())), width)

    assert ",".join(re.split(" {2,}", heading)) == f"LOCK,STATUS,{columns},HELD,WAITERS"
    assert row.split()[0:3:2] == [name, "32698f1c0a1b2c3d"]


@pytest.mark.parametrize("width", [80, 100, 140])
@pytest.mark.parametrize("name", [b"/my-lock/", b"/my-lock/orders", b"/tenants/007/billing"])
def test_columns_stay_put_while_the_cells_fill(name, width):
    frames = (
        a_lock_report(a_lock(name), a_verdict(VerdictKind.UNDETERMINED)),
        a_healthy_lock(name),
        a_sampled_lock(name),
        a_sampled_lock(name, age=replace(a_sampled_lock(name).age, at_least_s=0.3)),
        a_sampled_lock(name, waiters=5, gave_up_earlier=37),
    )
    tables = [table(a_report(lock), width) for lock in frames]

    assert len({heading for heading, _ in tables}) == 1
    assert tables[-1][1].endswith("  5, 37+ gave up")


def test_kind_is_shown_only_if_the_kinds_differ():
    def heading(*locks):
        return table(a_report(*locks), 140)[0]

    assert "KIND" in heading(a_leak(), an_election())
    assert "KIND" not in heading(a_leak()) + heading(an_election())
