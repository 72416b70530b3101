"""What the pages and the metrics say while etcd cannot be scanned."""

import re

import pytest
from msgspec.structs import replace

from tests.support.factories.report_examples import everything
from tests.support.factories.reports import NOON

pytestmark = pytest.mark.foresees_failures


@pytest.mark.parametrize("path", ["/", "/locks/?name=/my-lock/orders"])
def test_outage_replaces_the_findings_in_the_banner(site, path):
    site.show(everything())
    assert "outage" not in site.get(path).text

    site.show(everything(), error="etcd has no leader.")

    (banner,) = re.findall('<main[^>]*><div class="outage">(.*?)</section>', site.get(path).text)
    assert re.findall("<li>(.*?)</li>", banner) == ["Cannot scan etcd"]
    assert "as of" in banner


@pytest.mark.parametrize("error", ["etcd has no leader", "etcd has no leader."])
def test_error_ends_with_one_period(site, error):
    site.show(everything(), error=error)

    assert "etcd has no leader. Everything below" in site.get("/").text


@pytest.mark.parametrize("error", [None, "etcd has no leader."])
def test_server_that_keeps_trying_does_not_look_stopped(site, error):
    site.show(replace(everything(), started_at=NOON - 960), error=error)

    (at,) = re.findall(r"last_run_timestamp_seconds\{.*\} (.*)", site.get("/metrics").text)
    assert float(at) == NOON
