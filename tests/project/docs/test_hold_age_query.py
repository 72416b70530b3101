"""The documented PromQL query dates a key by its create revision."""

import pytest

from tests.project.docs.alerts import Sample, run_promtool
from tests.project.docs.pages import Page
from tests.support.paths import ROOT

(QUERY,) = Page(ROOT / "docs/guides/reports.md").blocks("promql")
CREATED = 48213
"""The create revision in the query."""


def member(name: str, *, then: str, job: str = "etcd", first: int = CREATED - 1) -> Sample:
    """Return a member's revision, which is `first` up to and including minute 20."""
    labels = {"job": job, "instance": name}
    return Sample("etcd_debugging_mvcc_current_revision", labels, first, minutes=21, then=then)


BUSY = member("a", then=f"{CREATED + 5}+100x60")


@pytest.mark.parametrize(
    ("members", "ages_s"),
    [
        pytest.param([BUSY], [2400], id="busy cluster"),
        pytest.param([member("a", then=f"{CREATED}+0x60")], [2400], id="no write since"),
        pytest.param([BUSY, member("b", then=f"{CREATED - 1}+0x60")], [2400], id="member lags"),
        pytest.param(
            [BUSY, member("b", job="staging", first=90000, then="90000+1x60")],
            [2400],
            id="another cluster",
        ),
        pytest.param(
            [member("a", first=CREATED, then=f"{CREATED}+1x60")], [], id="older than the data"
        ),
    ],
)
def test_query_gives_the_time_since_the_last_scrape_before_the_key(
    members: list[Sample], ages_s: list[int]
) -> None:
    expected = [{"labels": "{}", "value": age_s} for age_s in ages_s]
    check = {"expr": QUERY, "eval_time": "60m", "exp_samples": expected}

    run_promtool(members, {"promql_expr_test": [check]})
