"""Stall times derived from samples of a holder's progress."""

import math

import pytest
from msgspec.structs import replace

from lockdoctor.core.analysis.scan_data import ProgressSample
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.progress_page import PageSample, Progress
from lockdoctor.core.model.prior_runs import NO_PRIOR_RUNS, RevisionTime
from tests.support.factories.scans import HOLDER, scan_data_of

PAGE = PageSample(
    url="http://p/jobs",
    url_digest="p",
    content_digest="c",
    error_status=None,
    asked_at=40.0,
    answered_at=41.0,
)


@pytest.mark.parametrize(
    ("page", "stalled_s"),
    [
        (PAGE, 140.0),
        (replace(PAGE, content_digest="new"), 0.0),
        (replace(PAGE, url_digest="other"), 0.0),
        (replace(PAGE, asked_at=-200.0), 0.0),
        (replace(PAGE, error_status=503), math.inf),
    ],
)
def test_progress_url_is_stalled_since_its_content_was_first_seen(
    page: PageSample, stalled_s: float
) -> None:
    """An HTTP error means that the endpoint itself reports a stall."""
    data = replace(
        scan_data_of([HOLDER]),
        loaded_prior_runs=replace(NO_PRIOR_RUNS, progress_unchanged_since={("p", "c"): -100.0}),
        last_progress={page.url_digest: Progress(page.content_digest, page.answered_at)},
    )

    assert data.measure_page_stall_s(page) == stalled_s


@pytest.mark.parametrize(
    ("revision", "stalled_s"), [(50, 240.0), (51, 40.0), (100, 40.0), (101, 0.0)]
)
def test_progress_keys_are_stalled_since_their_last_revision_was_first_seen(
    revision: int, stalled_s: float
) -> None:
    revision_times = (RevisionTime(asked_at=-201.0, answered_at=-200.0, revision=50),)
    data = replace(
        scan_data_of([HOLDER]),
        loaded_prior_runs=replace(NO_PRIOR_RUNS, revision_times=revision_times),
        progress={b"/jobs/": ProgressSample(40.0, revision)},
        last_progress={b"/jobs/".hex(): Progress(str(revision), 41.0)},
    )

    assert data.stalled_s == {b"/jobs/": stalled_s}


def test_unread_lease_has_no_samples() -> None:
    assert scan_data_of([HOLDER]).get_own_samples(LeaseId(5)) == []
