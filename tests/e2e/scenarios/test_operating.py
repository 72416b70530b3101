"""The shipped crontab, systemd unit and alert rules, run against a real leak."""

import os
import shlex
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from tests.project.docs.alerts import assert_firing, samples
from tests.project.docs.operating import PROGRAM, cron_command, unit
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.paths import ROOT

pytestmark = pytest.mark.etcd

TTL_S = 2
"""The shortest TTL that etcd grants."""


@dataclass(frozen=True)
class Machine:
    """A host that runs checks, with its config and state in one directory."""

    directory: Path

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command from the shipped files, using the lockdoctor under test."""
        program = f"{shlex.quote(sys.executable)} -m lockdoctor"
        command = command.replace("/etc/lockdoctor", shlex.quote(str(self.directory)))
        return subprocess.run(
            ["/bin/sh", "-c", command.replace(PROGRAM, program)],
            env=os.environ
            | {
                "XDG_STATE_HOME": str(self.directory),
                "LOCKDOCTOR_CONFIG": str(self.directory / "lockdoctor.toml"),
            },
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )


@pytest.fixture
def machine(tmp_path: Path, etcd: EtcdServer, prefix: bytes) -> Machine:
    (tmp_path / "lockdoctor.toml").write_text(
        f'connection.endpoints = ["{etcd.endpoint}"]\n'
        f'[[prefix]]\nprefix = "{prefix.decode()}"\nmax_hold = "1s"\n'
    )
    return Machine(tmp_path)


@pytest.mark.slow
def test_leak_triggers_cron_mail_and_alert_until_it_resolves(
    machine: Machine, etcd: EtcdServer, prefix: bytes
) -> None:
    textfile = machine.directory / "lockdoctor.prom"
    drop_in = unit("lockdoctor-check.service.d/textfile.conf")["Service"]
    directory = drop_in["ReadWritePaths"].removeprefix("-")
    systemd = drop_in["ExecStart"].replace(directory, str(machine.directory))
    assert machine.run(f"{PROGRAM} list").returncode == 0  # step 3 of the guide's install
    client = LockClient(etcd.address)
    try:
        Mutex(client.open_session(TTL_S), prefix + b"orders").enqueue()
        Mutex(client.open_session(TTL_S), prefix + b"orders").enqueue()
        # This is the first run to see the hold, so it cannot be known to be over its limit.
        baseline = machine.run(cron_command())
        assert (baseline.returncode, baseline.stdout, baseline.stderr) == (0, "", "")

        def mailed() -> str:
            return machine.run(cron_command()).stdout

        mail = eventually(mailed, within_s=30)
        assert mail.startswith(f"CRITICAL on {etcd.address}: {prefix.decode()}orders is leaked")
        assert mailed() == ""
        assert machine.run(systemd).returncode == 2
        alert = ("EtcdLockFindingCritical", f"{prefix.decode()}orders")
        assert_firing(samples(textfile.read_text()), alert)
    finally:
        client.close()

    assert eventually(mailed, within_s=30).startswith("RESOLVED on ")
    assert machine.run(systemd).returncode == 0
    assert_firing(samples(textfile.read_text()))


def test_unreachable_etcd_is_unknown_and_fires_an_alert(machine: Machine) -> None:
    (machine.directory / "lockdoctor.toml").write_text(
        'connection.endpoints = ["127.0.0.1:1"]\n[[prefix]]\nprefix = "/a/"\n'
    )
    textfile = machine.directory / "lockdoctor.prom"
    result = machine.run(f"{cron_command()} --textfile {shlex.quote(str(textfile))}")

    assert result.returncode == 3
    assert result.stdout.startswith("UNKNOWN on 127.0.0.1:1: ")
    assert_firing(samples(textfile.read_text()), ("EtcdLockCheckUnknown", ""))


def test_typo_in_flag_or_config_is_unknown(machine: Machine) -> None:
    typo = machine.run(cron_command().replace("--changes", "--chnages"))
    (machine.directory / "lockdoctor.toml").write_text(
        '[[prefix]]\nprefix = "/a/"\nmax_hld = "5m"\n'
    )
    misspelled = machine.run(cron_command())

    for result in (typo, misspelled):
        assert result.returncode == 3
        assert "UNKNOWN" in result.stdout.partition("\n")[0]
    assert "line 3" in misspelled.stdout
