"""What the next command says of a lock that `revoke` has planned or freed."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.golden.record.machine import machine
from tests.support.fakes.cluster import FakeClock, FakeCluster

FREE = "revoke /l/job --max-hold 5s --yes"


def join(cluster: FakeCluster) -> None:
    lease = cluster.session(15)
    cluster.put(b"/l/job/%x" % lease, b"", lease)


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[FakeCluster]:
    """A lock with two waiters."""
    cluster = FakeCluster(FakeClock())
    for _ in range(3):
        join(cluster)
    with machine(tmp_path, cluster.clock, cluster):
        main(["scan", "/l/"])
        yield cluster


def freed_at(capfd: pytest.CaptureFixture[str]) -> list[float]:
    """Return when the lock was freed, by the evidence of a scan."""
    capfd.readouterr()
    main(["scan", "/l/", "--max-hold", "5s", "-o", "json"])
    findings = json.loads(capfd.readouterr().out)["findings"]
    assert findings
    evidence = (each for finding in findings for each in finding["evidence"])
    times = {each["freed_at"] for each in evidence if each["kind"] == "freed-before"}
    return [datetime.fromisoformat(at.replace("Z", "+00:00")).timestamp() for at in times]


def test_a_lock_is_freed_before_its_verification(
    etcd: FakeCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    """The next holder leaks it, too."""
    began_at = etcd.clock.now()

    main([*FREE.split(), "--verify", "10m"])

    assert etcd.clock.now() > began_at + 600
    assert freed_at(capfd) == [pytest.approx(began_at, abs=60)]


def test_a_restored_key_is_no_other_session(
    etcd: FakeCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    """It has no lease, and to free it helps."""
    for lease in sorted(etcd.lease_ids)[1:]:
        etcd.revoke(lease)
    assert main(FREE.split()) == 0
    capfd.readouterr()
    main(["journal", "list", "-o", "json"])
    (entry,) = json.loads(capfd.readouterr().out)["entries"]

    assert main(["journal", "restore", entry["entry"], "--yes"]) == 0
    join(etcd)

    assert freed_at(capfd) == []


@pytest.mark.usefixtures("etcd")
def test_an_empty_plan_is_not_offered(capfd: pytest.CaptureFixture[str]) -> None:
    """It is saved all the same: an earlier plan must not stay in that file."""
    assert main(["revoke", "--prefix", "/l/", "--max-hold", "1h", "--plan", "plan.json"]) == 0

    assert "--from-plan" not in capfd.readouterr().out
    assert json.loads(Path("plan.json").read_text())["targets"] == []
