"""What `revoke` leaves behind for later commands: release times and plan files."""

import json
import re
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from tests.golden.record.machine import machine
from tests.support.fakes.cluster import FakeClock, FakeCluster

FREE = "revoke /l/job --max-hold 5s --yes"
WARNING = '[[lock]]\npattern = "/l/*"\nsuspect_after = "2m"\n'


def join(cluster: FakeCluster) -> None:
    lease = cluster.session(15)
    cluster.put(b"/l/job/%x" % lease, b"", lease)


@pytest.fixture
def etcd(tmp_path: Path) -> Iterator[FakeCluster]:
    """Yield a cluster with one held lock and two waiters."""
    cluster = FakeCluster(FakeClock())
    for _ in range(3):
        join(cluster)
    with machine(tmp_path, cluster.clock, cluster):
        main(["scan", "/l/"])
        yield cluster


def freed_at(capfd: pytest.CaptureFixture[str]) -> list[float]:
    """Run a scan, and return the force-release times that its evidence reports."""
    capfd.readouterr()
    main(["scan", "/l/", "--max-hold", "5s", "-o", "json"])
    findings = json.loads(capfd.readouterr().out)["findings"]
    assert findings
    evidence = (item for finding in findings for item in finding["evidence"])
    times = {item["freed_at"] for item in evidence if item["kind"] == "freed-before"}
    return [datetime.fromisoformat(at).timestamp() for at in times]


def test_release_time_is_that_of_the_revoke_not_the_end_of_verify(
    etcd: FakeCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    began_at = etcd.clock.now()

    main([*FREE.split(), "--verify", "10m"])

    assert etcd.clock.now() > began_at + 600
    assert freed_at(capfd) == [pytest.approx(began_at, abs=60)]


def test_restored_key_is_not_reported_as_leaking_again(
    etcd: FakeCluster, capfd: pytest.CaptureFixture[str]
) -> None:
    """A restored key has no lease, so it is not a new session that leaked the lock."""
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
def test_empty_plan_is_saved_but_not_suggested(capfd: pytest.CaptureFixture[str]) -> None:
    """Saving it overwrites any stale plan in that file."""
    assert main(["revoke", "--prefix", "/l/", "--max-hold", "1h", "--plan", "plan.json"]) == 0

    assert "--from-plan" not in capfd.readouterr().out
    assert json.loads(Path("plan.json").read_text())["targets"] == []


@pytest.mark.parametrize(
    ("line", "config", "step"),
    [
        ("revoke /l/job", "", "lockdoctor init /l/job/"),
        ("revoke /l/key --kind lock", "", "lockdoctor init /l/key --kind lock"),
        ("revoke /l/job --force --yes", "", None),
        ("revoke /l/job", '[[lock]]\nname = "/l/job"\nmax_hold = "5s"\n', None),
        ("revoke /l/job", WARNING, None),
        ("revoke /l/job", '[[prefix]]\nprefix = "/l/"\nsuspect_after = "2m"\n', None),
        ("revoke /l/job", 'suspect_after = "2m"\n', None),
        ("revoke /l/job", WARNING.replace("2m", "off"), "lockdoctor init /l/job/"),
        ("revoke /l/job", WARNING.replace("/l/", "/other/"), "lockdoctor init /l/job/"),
        # Checks skip a key of unknown kind, whatever its warning.
        ("revoke /l/key --kind lock", WARNING, "lockdoctor init /l/key --kind lock"),
        ("revoke /l/key", f'{WARNING}kind = "lock"\n', None),
    ],
)
def test_prompt_suggests_init_for_a_lock_without_a_limit_or_warning(incident, line, config, step):
    Path("lockdoctor.toml").write_text(config)
    incident.lock("/l/job")
    incident.cluster.put(b"/l/key", b"worker-1", incident.cluster.session(15))

    screen = incident.run(line, typed=f"{line.split()[1]}\n")

    assert len(incident.cluster.key_names) == 1
    assert re.findall(r"lockdoctor init .*", screen) == ([step] if step else [])
