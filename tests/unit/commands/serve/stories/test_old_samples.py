"""What a live report says about leases that it samples only every few minutes."""

import re
from functools import cache, partial

import pytest
from msgspec.structs import replace

from lockdoctor.core.report.report import Report
from lockdoctor.output.rows import report_rows
from tests.support.fakes.cluster import START, FakeCluster
from tests.support.scan.continuous_scans import REQUEST, observed
from tests.support.scan.scans import leak

TTL_S = 590
KEEPALIVE_EVERY_S = 195.0
KILLED_AFTER_S = 600.0
"""Just after the third sample, and the third keepalive."""
LOCKS = 3


@cache
def report_at(after_s: float) -> Report:
    """Return the live report on locks whose process is killed, and whose TTL is not charted."""

    def setup(cluster: FakeCluster) -> None:
        for number in range(LOCKS):
            lease_id = leak(cluster, b"/l/job-%d" % number, TTL_S)
            cluster.renew_every(lease_id, KEEPALIVE_EVERY_S)
            cluster.at(START + KILLED_AFTER_S, partial(cluster.stop_renewing, lease_id))

    report = observed(setup, after_s, request=replace(REQUEST, max_charted_holders=0))[-1].report
    assert report is not None
    return report


@pytest.mark.parametrize("after_s", [KILLED_AFTER_S + 30, KILLED_AFTER_S + 240])
def test_ttl_counts_down_from_the_last_sample_as_a_lower_bound(after_s):
    report = report_at(after_s)
    true_s = START + 3 * KEEPALIVE_EVERY_S + TTL_S - report.ended_at

    cells = [row.ttl_text for row in report_rows(report)]

    assert len(cells) == LOCKS
    for cell in cells:
        (shown_s,) = re.findall(rf"^(\d+)\+/{TTL_S}s$", cell)
        assert int(shown_s) == pytest.approx(true_s, abs=2)


@pytest.mark.parametrize(
    ("after_s", "is_sample_old"),
    [(KILLED_AFTER_S + 30, False), (KILLED_AFTER_S + 240, True)],
)
def test_lease_was_kept_alive_once_its_last_sample_is_old(site, after_s, is_sample_old):
    site.show(report_at(after_s))

    for path in ("/", "/locks/?name=/l/job-1"):
        page = site.get(path).text
        assert ("being kept alive" in page or "will not expire" in page) != is_sample_old
        assert bool(re.search("(was|were) kept alive", page)) == is_sample_old


def test_charted_lease_shows_its_sampled_ttl():
    report = observed(partial(leak, ttl_s=TTL_S), KILLED_AFTER_S)[-1].report

    (row,) = report_rows(report)

    assert row.ttl_text == f"{row.ttl.samples[-1].ttl_s}/{TTL_S}s"
