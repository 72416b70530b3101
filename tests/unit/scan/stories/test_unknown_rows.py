"""A few keys of unknown kind get a row with their TTL history, but no verdict and no wait."""

from functools import partial

import pytest
from msgspec.structs import replace

from tests.support.fakes.cluster import START
from tests.support.scan.scans import REQUEST, leak, scanned

ALL_KEYS = replace(REQUEST, prefixes=(b"",))


def scan_beside_a_leak(keys, later=lambda _: None):
    def setup(cluster):
        leak(cluster)
        for key, value in keys.items():
            cluster.put(key, value, cluster.session(30))
        cluster.at(START + 20, partial(later, cluster))

    return scanned(setup, ALL_KEYS)


def names(report):
    return [row.lock.name for row in report.unknown_rows]


def test_rarely_used_lock_gets_a_row_with_its_ttl_history():
    alone, report = scan_beside_a_leak({}), scan_beside_a_leak({b"rx/manifest": b""})

    (row,) = report.unknown_rows
    assert (row.is_undetermined, row.holder_trace.renewals > 0) == (True, True)
    assert len(row.holder_trace.samples) > report.watched_s / 2
    assert len(report.findings) == len(alone.findings) == 1
    assert report.watched_s == pytest.approx(alone.watched_s, abs=1)


@pytest.mark.parametrize(
    "keys",
    [
        {b"services/a": b""},
        {b"pay/a": b"10.0.0.1:80"},
        {b"pay/leader": b""},
        {b"prices/%d" % number: b"{}" for number in range(13)},
    ],
)
def test_registration_leader_or_cache_gets_no_row(keys):
    assert names(scan_beside_a_leak(keys)) == []


def test_three_likeliest_locks_are_chosen():
    crowd = {b"jobs/%d" % number: b"" for number in range(6)}
    report = scan_beside_a_leak({b"note": b"text", **crowd, b"rx/manifest": b""})

    assert names(report) == [b"rx/manifest", b"jobs/0", b"jobs/1"]
    assert [row.verdict.key for row in report.unknown_rows] == names(report)


def test_key_that_came_or_went_during_the_scan_gets_no_row():
    def change(cluster):
        cluster.delete(b"gone")
        cluster.put(b"new", b"", cluster.session(30))

    assert names(scan_beside_a_leak({b"gone": b"", b"stays": b""}, change)) == [b"stays"]
