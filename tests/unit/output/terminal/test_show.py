"""The output of `show` for one lock or lease, as text and as SVG."""

import io
import re
import uuid
from xml.etree import ElementTree as ET

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.renewals import Renewed
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.report.report import Report
from lockdoctor.output.svg import render_svg
from lockdoctor.output.terminal.layout import write_renderables
from lockdoctor.output.terminal.show import show_parts
from tests.golden.approved import incidents
from tests.support.factories.past_holds import a_record
from tests.support.factories.report_examples import a_leak, an_election
from tests.support.factories.reports import (
    HOLDER,
    a_key,
    a_lease_sample,
    a_lock,
    a_lock_report,
    a_report,
    a_session,
    a_trace,
)

EVIL = b"/my-lock/\x1b[31m[red]<script>&\"'\n|"


def page(report: Report, width: int = 80, *, details: bool = True) -> str:
    out = io.StringIO()
    write_renderables(show_parts(report, width, details=details), out, width=width, color=False)
    return out.getvalue()


@pytest.mark.parametrize("name", incidents.SHOWS)
def test_show_fits_32_lines(name: str) -> None:
    lines = incidents.SHOWS[name](80).splitlines()

    assert len(lines) <= 32
    assert max(map(len, lines)) <= 80


def test_lock_without_a_holder_shows_none() -> None:
    lock = replace(a_lock(), holder=None, waiters=())

    assert "Holder:   none" in page(a_report(a_lock_report(lock, age=None)))


def test_a_keyless_lease_is_shown_as_a_lease() -> None:
    text = page(a_report(sessions=(a_session(),), prefixes=()))

    assert text.startswith("Lease:    51  TTL 56/60s, no keys")


def test_other_keys_on_the_lease_are_counted() -> None:
    """They matter because a revoke deletes them too."""
    keys = (b"/data/a", b"/data/b", a_key().key)
    trace = a_trace(samples=[a_lease_sample(attached_keys=keys)])

    assert "2 other keys" in page(a_report(a_lock_report(trace=trace)), details=False)
    assert "no other keys" in page(a_report(a_lock_report()), details=False)


def test_leader_is_described_only_as_kept_alive() -> None:
    lock = an_election()
    lock = replace(lock, verdicts=(replace(lock.verdict, reason=Renewed(2, 42.0, 20.0)),))
    text = page(a_report(lock), 200, details=False)

    assert "leader: its lease is kept alive." in text
    assert "`progress`" in text


def test_candidate_is_shown_and_hostile_name_is_escaped() -> None:
    key = a_key(EVIL + b"/%x" % HOLDER, value=b"node-a")
    lock = a_lock(EVIL, holder=key, recipe=Recipe.GO_ELECTION)
    report = a_report(a_lock_report(replace(lock, kind=Kind.ELECTION)))
    text = page(report)

    assert ": node-a" in text
    assert "\x1b" not in text
    assert "[red]" in text


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        (frozenset({0xAB32698F1C0A1B2C}), None),
        (frozenset({0xABCDEF0123453269}), "lease granted by member abcdef0123453269 at"),
        (frozenset(), "lease granted at"),
    ],
)
def test_granting_member_is_shown_when_the_lease_id_matches_one(
    members: frozenset[int], expected: str | None
) -> None:
    report = a_report(a_leak(waiters=0))
    text = " ".join(page(replace(report, cluster=replace(report.cluster, members=members))).split())

    assert (expected in text) if expected else ("lease granted" not in text)


def test_long_queue_is_truncated_without_details() -> None:
    report = a_report(a_lock_report(a_lock(waiters=9)))

    assert "--details lists them" in page(report, details=False)
    assert "\na6 " not in page(report, details=False)
    assert "\na9 " in page(report)


def test_a_single_sample_is_charted_with_those_of_earlier_runs() -> None:
    def shown(*samples: tuple[float, int]) -> str:
        return page(a_report(a_lock_report(trace=a_trace(*samples))), details=False)

    assert "TTL, 2 samples in 2h:" in shown((-7200.0, 50), (0.0, 55))
    assert "TTL, 2 samples in 9s:" in shown((-7200.0, 50), (0.0, 55), (9.0, 46))
    assert "┤" not in shown((0.0, 55))


def test_facts_shared_by_several_leases_are_printed_once() -> None:
    waiters = tuple(a_key(lease_id=HOLDER + n, create_revision=10 + n) for n in (1, 2))
    lock = replace(a_lock(), waiters=waiters)
    text = " ".join(page(a_report(a_lock_report(lock))).split())

    assert f"/my-lock/orders/{HOLDER:x} and 2 more keys: lease granted" in text
    assert text.count("lease granted") == 1


@pytest.mark.parametrize("evil", [EVIL, b"</text><script>alert(1)</script>", b"\xff\x00\x07"])
def test_svg_is_well_formed_without_scripts_or_external_resources(evil: bytes) -> None:
    lock = a_lock(evil, holder=a_key(evil + b"/%x" % HOLDER))
    report = a_report(a_lock_report(lock))

    drawn = render_svg(show_parts(report, 110))

    assert "<script" not in drawn
    assert not re.search(r"(src|href)\s*=|@import|url\((?!#)", drawn)
    ET.fromstring(drawn)  # noqa: S314  # our own output


def test_hold_age_is_shown_next_to_previous_holds() -> None:
    lock = replace(a_lock_report(), age=HoldAge(at_least_s=330.0), record=a_record(longest_s=39.2))

    text = " ".join(page(a_report(lock)).split())

    assert "Held: 5m30s+ (first seen 11:55:15 UTC; key created " in text
    assert " ago; previous holds: 40s max)" in text


def test_unrenewed_hold_with_a_long_ttl_gets_its_expiry_and_its_ttl_once(incident):
    incident.lock("/jobs/report", incident.cluster.grant(3600))
    incident.cluster.clock.advance(2400)

    text = " ".join(incident.run("show /jobs/report").split())

    assert "expires within" in text
    assert text.count("max_ttl: 10m") == 1


def test_age_from_the_ttl_is_not_called_first_seen(incident):
    cluster = incident.cluster
    cluster.put(b"/locks/export", uuid.uuid1(node=1).bytes, cluster.grant(600))
    cluster.clock.advance(300)

    assert re.search(r"Held: +4m5\ds\+  \(from its TTL;", incident.run("show /locks/export"))
