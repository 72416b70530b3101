"""At a prompt, a prefix asks about each stuck lock that its name would, and the scan knows it."""

import tempfile
from pathlib import Path

import pytest

from lockdoctor.commands.scan import runner
from lockdoctor.core.locks.locks import Kind, Seniority
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.queued_key import is_asked_by_prefix
from lockdoctor.scan.bootstrap import execute_scan
from tests.golden.decisions.commands import build_config, read_empty_history, spy_on_plans
from tests.golden.decisions.scenes import SCENES, Clients
from tests.support.commands.incident import open_incident

pytestmark = pytest.mark.slow

REFUSED_LATER = {"declared_key_overwritten", "allowed_in_another_cluster"}
"""The scenes in which `revoke` finds a risk that a scan does not look for."""


def scan_and_plan(directory, capfd, scene, target):
    """Return the report of a scan, and the holders that `revoke` then asks about."""
    plans, reports = [], []

    def record_scan(*args):
        result = execute_scan(*args)
        reports.append(result.report)
        return result

    with open_incident(directory, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        Path("lockdoctor.toml").write_text(build_config(scene, treats=False))
        Path("history.sqlite3").write_bytes(read_empty_history())
        scene.start(Clients(incident.cluster))
        spy_on_plans(patch, plans)
        patch.setattr(runner, "execute_scan", record_scan)
        for _ in range(2):  # a stall, or a new holder, takes two scans to show
            incident.run(f"scan {scene.prefix} {scene.flags}")
        incident.run(f"revoke {target} {scene.flags} --dry-run", "")
    targets = (target for plan in plans for target in (*plan.targets, *plan.offered))
    return reports[-1], {key.key for target in targets for key in target.holds}


@pytest.mark.parametrize("name", SCENES)
def test_prefix_asks_about_the_flagged_locks_that_their_names_would(name, tmp_path, capfd):
    def run(target):
        return scan_and_plan(tempfile.mkdtemp(dir=tmp_path), capfd, SCENES[name], target)

    report, by_prefix = run(f"-p {SCENES[name].prefix}")

    for found in report.all_locks:
        lock = found.lock
        if not found.has_finding or lock.holder is None:
            continue
        is_asked = lock.holder.key in by_prefix
        is_lock = lock.kind is Kind.LOCK and lock.seniority is not Seniority.LATER
        is_stuck = is_lock and found.verdict.kind is not VerdictKind.LONG_TTL
        assert is_asked == (is_stuck and lock.holder.key in run(lock.name.decode())[1]), lock.name
        assert is_asked_by_prefix(found, report.notes) == (is_asked or name in REFUSED_LATER)
    doubtful = (it for it in report.all_locks if it.has_finding or it.leak)
    assert by_prefix <= {key.key for found in doubtful for key in found.lock.owners}
