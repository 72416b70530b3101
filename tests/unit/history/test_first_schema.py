"""A schema 1 history written by an earlier version. The README beside it says how."""

import contextlib
import json
import shutil
import sqlite3
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.core.inference.leadership import Leadership
from lockdoctor.core.inference.ttl_resets import build_trace
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold, LockId, Recipe
from lockdoctor.core.model.prior_runs import ClockAnchor, PriorRuns
from lockdoctor.core.model.run_record import FindingSeen
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.history.database.queries import STEPS, schema_version
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_hold_seen, a_revision_time, a_run, query_prior_runs
from tests.support.history.released import FILES

FILE = FILES / "c3bff93" / "history.sqlite3"
BOOT_ID = "4fcbc530-44e1-437d-bef8-56255ae40426"
BOOTED_AT = 1795972462.0436215
FIRST_RUN_AT = 1795979730.5952077
LAST_RUN_ENDED_AT = 1795979778.3822134
CLUSTER_ID = 0x7F017E38852508E3
LEASE = LeaseId(0x6B93A228BBD8B505)
HOLD = Hold(b"/my-lock/orders/6b93a228bbd8b505", 2)
LOCK = LockId(b"/my-lock/orders", Recipe.GO_MUTEX)


def clock(after_s: float) -> ClockAnchor:
    """Return a clock on the same boot, `after_s` seconds after the last stored run."""
    at = LAST_RUN_ENDED_AT + after_s
    return ClockAnchor(wall_at=at, boot_id=BOOT_ID, steady_at=at - BOOTED_AT)


@pytest.fixture
def path(tmp_path: Path) -> Path:
    """A copy of the file, because opening it migrates it in place."""
    return Path(shutil.copy(FILE, tmp_path / "history.sqlite3"))


def recalled(path: Path, after_s: float) -> PriorRuns:
    with open_history(path, clock(after_s)) as history:
        prior = query_prior_runs(
            history, cluster_id=CLUSTER_ID, revision=3, holds=(HOLD,), lease_ids=(LEASE,)
        )
        assert history.notes == []
    return prior


def version_of_file(path: Path) -> int:
    with contextlib.closing(sqlite3.connect(path)) as connection:
        return schema_version(connection)


def test_read_only_old_schema_is_readable_and_unchanged(path: Path) -> None:
    assert version_of_file(path) == 1 < len(STEPS)
    path.chmod(0o400)

    with open_reader(path, clock(60)) as history:
        runs = [(run.number, run.command) for run in history.runs()]
        holds = history.find_records(LOCK.name).holds
        lines = list(history.export())

    assert runs == [(4, "revoke"), (3, "check"), (2, "scan"), (1, "scan")]
    assert HOLD in {hold.hold for hold in holds}
    assert lines
    assert path.read_bytes() == FILE.read_bytes()


def test_migration_keeps_every_run(path: Path) -> None:
    recalled(path, 60)

    assert version_of_file(path) == len(STEPS)
    with open_reader(path, clock(60)) as history:
        runs = history.runs()
    assert [(run.number, run.command, run.severity, run.findings) for run in runs] == [
        (4, "revoke", Severity.CRITICAL, 1),
        (3, "check", Severity.CRITICAL, 1),
        (2, "scan", Severity.OK, 0),
        (1, "scan", Severity.OK, 0),
    ]
    assert {run.prefixes for run in runs} == {(b"/my-lock/",)}


def test_migration_keeps_hold_age_and_renewals(path: Path) -> None:
    prior = recalled(path, 60)

    assert prior.runs == 4
    hold = prior.holds[HOLD]
    assert hold.first_answered_at == pytest.approx(FIRST_RUN_AT, abs=1.0)
    assert hold.held_first_answered_at == hold.first_answered_at
    assert LAST_RUN_ENDED_AT - 25 < hold.last_asked_at < LAST_RUN_ENDED_AT
    samples = prior.samples[LEASE]
    assert build_trace(LEASE, samples, Leadership.from_samples(samples, prior.probes)).renewals >= 2


def test_migrated_history_accepts_new_runs(path: Path) -> None:
    at = LAST_RUN_ENDED_AT + 60
    leak = FindingSeen(VerdictKind.LEAKED_LOCK, LOCK, hold=HOLD)
    run = a_run(
        at,
        cluster_id=CLUSTER_ID,
        revision_times=(a_revision_time(at, 3),),
        holds=(a_hold_seen(at, HOLD, lock=LOCK, lease_id=LEASE),),
        findings=[leak],
        severity=Severity.CRITICAL,
    )
    with open_history(path, clock(60)) as history:
        history.record(run)

    prior = recalled(path, 120)
    assert prior.runs == 5
    assert prior.holds[HOLD].first_answered_at == pytest.approx(FIRST_RUN_AT, abs=1.0)
    assert prior.holds[HOLD].last_asked_at == pytest.approx(at)
    assert [finding.kind for finding in prior.findings] == [VerdictKind.LEAKED_LOCK]
    with contextlib.closing(sqlite3.connect(path)) as connection:
        assert connection.execute("PRAGMA integrity_check").fetchone() == ("ok",)
        assert connection.execute("PRAGMA foreign_key_check").fetchall() == []


def test_history_subcommands_work_on_migrated_file(
    path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    recalled(path, 60)

    assert main(["history", "runs", "--history", str(path), "--format", "json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert [run["number"] for run in document["runs"]] == [4, 3, 2, 1]

    assert main(["history", "show", "/my-lock/orders", "--history", str(path)]) == 0
    assert f"{LEASE:x}" in capsys.readouterr().out

    assert main(["history", "export", "--history", str(path)]) == 0
    lines = [json.loads(line) for line in capsys.readouterr().out.splitlines()]
    assert {line["record"] for line in lines} == {"run", "hold", "lease", "finding"}

    assert main(["history", "prune", "--older-than", "36500d", "--history", str(path)]) == 0
