"""The table draws a TTL history as soon as it has two samples."""

import pytest

from lockdoctor.output.ttl_history import BARS


@pytest.mark.parametrize(("flags", "bars_per_key"), [("", 2), ("--window 0", 0)])
def test_scan_that_ends_at_its_second_sample_draws_both(incident, flags, bars_per_key):
    for name in (b"/app/a", b"/app/b", b"/app/c"):
        incident.cluster.put(name, b"x", incident.cluster.session(6))
    incident.cluster.clock.advance(0.8)  # the scan then starts just before a keepalive

    screen = incident.run(f"scan /app/ {flags}")

    assert sum(map(screen.count, BARS)) == 3 * bars_per_key
