"""A mount namespace in which root can install a service without changing this machine."""

import contextlib
import os
import pwd
import shlex
import shutil
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from string import Template

import pytest

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
TIMEOUT_S = 300

# $1 is the directory of the tests' Python, which the empty /opt may hide, so it is mounted anew.
# `cat` keeps the namespace until its input is closed, which also happens if pytest is killed.
_SET_UP = """
mount -t tmpfs -o mode=755 tmpfs /opt
cp -a /etc/. /opt
mount --move /opt /etc
cd "$1"
for directory in /opt /usr/local/bin /usr/local/sbin /var/lib /var/log; do
  mount -t tmpfs -o mode=755 tmpfs $directory
done
mkdir /opt/python3.15
mount --bind --no-canonicalize . /opt/python3.15
ln -s /opt/python3.15/bin/python3.15 /usr/local/bin/
mkdir -p /etc/cron.d /etc/systemd/system
for program in systemctl journalctl; do
  printf '#!/bin/sh\\necho "$*" >>/var/log/%s\\n' $program >/usr/local/sbin/$program
  chmod +x /usr/local/sbin/$program
done
echo ready
exec cat
"""


@dataclass(frozen=True)
class PrivateHost:
    """
    A host with a copy of /etc, and with /opt, /var/lib and the like empty but for Python 3.15.

    It runs no systemd. `systemctl` only logs its arguments to /var/log/systemctl.
    """

    pid: int

    def path(self, name: str) -> Path:
        """Return the path at which this process sees one of the host's files."""
        return Path(f"/proc/{self.pid}/root{name}")

    def command(
        self, words: Sequence[str], user: str, variables: Mapping[str, str], directory: Path
    ) -> list[str]:
        """Return a command that runs on the host, with only these variables and PATH."""
        settings = (f"{name}={value}" for name, value in {**variables, "PATH": PATH}.items())
        return [
            *("nsenter", "--mount", f"--target={self.pid}", "setpriv", "--no-new-privs"),
            *(f"--reuid={user}", f"--regid={user}", "--init-groups"),
            *("env", "-i", "-C", str(directory), *settings, *words),
        ]

    def read_unit(self, *files: str) -> dict[str, list[str]]:
        """Return every value of each setting in a unit and its drop-ins."""
        settings = defaultdict(list)
        for file in files:
            for line in self.path(f"/etc/systemd/system/{file}").read_text().splitlines():
                name, is_setting, value = line.partition("=")
                if is_setting and not name.startswith("#"):
                    settings[name].append(value)
        return settings

    def unit_command(self, *files: str, instance: str = "") -> list[str]:
        """Return a unit's command, with its user, variables and umask, but not its sandbox."""
        unit = self.read_unit(*files)
        assignments = [*unit["Environment"]]
        for file in unit["EnvironmentFile"]:
            assignments += shlex.split(self.path(file.removeprefix("-")).read_text())
        variables = dict(assignment.split("=", 1) for assignment in assignments)
        line = Template(unit["ExecStart"][-1].replace("%i", instance)).substitute(variables)
        words = ["sh", "-c", f"umask {unit['UMask'][-1]}; exec {line}"]
        return self.command(words, unit["User"][-1], variables, Path("/"))

    def cron_command(self, name: str) -> list[str]:
        """Return the command of a file in /etc/cron.d, with its user and variables."""
        lines = self.path(f"/etc/cron.d/{name}").read_text().splitlines()
        *assignments, entry = (line for line in lines if not line.startswith("#"))
        *_, user, line = entry.split(None, 6)
        variables = dict(assignment.split("=", 1) for assignment in assignments)
        return self.command(["sh", "-c", line], user, variables, Path("/"))


def run(command: Sequence[str], typed: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command to its end. Its `stdout` has both streams."""
    return subprocess.run(
        command,
        input=typed,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )


def _find_obstacle() -> str | None:
    if os.geteuid() != 0:
        return "only root can install a service"
    for program in ("unshare", "nsenter", "setpriv", "runuser", "useradd"):
        if not shutil.which(program):
            return f"{program} is missing"
    if "lockdoctor" in {account.pw_name for account in pwd.getpwall()}:
        return "this machine already has the user lockdoctor"
    if run(["unshare", "--mount", "true"]).returncode:
        return "root may not create a mount namespace here"
    return None


@contextlib.contextmanager
def private_host() -> Iterator[PrivateHost]:
    """Yield a new host, or skip the test if this machine cannot make one."""
    if obstacle := _find_obstacle():
        pytest.skip(obstacle)
    with subprocess.Popen(
        [
            "unshare",
            "--mount",
            "--propagation=private",
            "sh",
            "-ec",
            _SET_UP,
            "sh",
            sys.base_prefix,
        ],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as keeper:
        assert keeper.stdout is not None
        assert keeper.stdout.readline() == "ready\n"
        yield PrivateHost(keeper.pid)
