"""An old leak that is always refused must not keep newer leaks from being freed."""

from pathlib import Path

import pytest

from lockdoctor.remediation.plan.model import MAX_UNCOUNTED_REFUSALS
from tests.support.commands.incident import keys_of

CONFIG = """
[[prefix]]
prefix = "/v/"
kind = "lock"
max_hold = "30s"
treat = "revoke"
treat_min_held = "30s"
"""


def leak_locks(incident, refused, settings=""):
    """Leak locks whose leases have another key, and then /v/x and /v/y."""
    Path("lockdoctor.toml").write_text(CONFIG + settings)
    for number in range(refused):
        incident.cluster.put(b"/services/%d" % number, b"up", incident.lock(f"/v/a{number}"))
    incident.lock("/v/x")
    incident.lock("/v/y")
    for _ in range(4):
        incident.run("check")
        incident.cluster.clock.advance(60)


def list_locks(incident):
    return sorted(key.split("/")[2] for key in keys_of(incident) if key.startswith("/v/"))


@pytest.mark.parametrize(
    ("command", "settings"),
    [
        ("check --treat", ""),
        ("check --treat", "treat_max_per_run = 5\ntreat_max_per_day = 1\n"),
        ("revoke --yes --max 1", ""),
    ],
    ids=["per run", "per day", "max"],
)
def test_quota_of_one_frees_exactly_one_leak_behind_refused_ones(incident, command, settings):
    leak_locks(incident, refused=2, settings=settings)

    incident.run(command)

    assert list_locks(incident) == ["a0", "a1", "y"]


def test_plan_stops_reading_candidates_after_too_many_refusals(incident):
    leak_locks(incident, refused=MAX_UNCOUNTED_REFUSALS + 1)

    assert "--max leaves out 2 more" in incident.run("revoke --dry-run --yes --max 1")
