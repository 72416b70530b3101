"""A person who runs lockdoctor, in real time: a skipped clock makes every lease look kept alive."""

import json
import re
import shlex
import subprocess
import sys
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from tests.e2e.verdict_table.launcher import Launcher, Result
from tests.e2e.verdict_table.printed import list_commands, parse_in_shell
from tests.support.terminal import ForegroundProcess

COMMAND_TIMEOUT_S = 120
ERASE_LINE = "\x1b[2K"
ESCAPE = re.compile(r"\x1b\[[0-9;?]*[A-Za-z]")


@dataclass(frozen=True)
class User:
    """Runs commands against one etcd. A home has a history and a config of its own."""

    launcher: Launcher
    package: Path
    """The directory that contains the lockdoctor package."""
    endpoint: str
    directory: Path
    transcript: list[Result] = field(default_factory=list)

    def new_home(self, config: str = "") -> Path:
        home = Path(tempfile.mkdtemp(dir=self.directory))
        if config:
            (home / "lockdoctor.toml").write_text(config)
        return home

    def run_for_json(self, home: Path, *args: str) -> tuple[int, dict[str, Any]]:
        """Run a command as a script does, and return its exit status and its report."""
        result = self.launcher.run(*args, "--json", endpoint=self.endpoint, home=home, ahead_s=0)
        self.transcript.append(result)
        assert result.stdout, f"no report: {result}"
        return result.code, json.loads(result.stdout)

    def run_on_terminal(self, home: Path, *args: str, confirms: str = "") -> Result:
        """Run a command at 80x24, and answer its prompt if `confirms` is given."""
        settings = {
            "HOME": home,
            "PATH": Path(sys.executable).parent,  # or the printed steps begin with a path
            "PYTHONPATH": self.package,
            "ETCDCTL_ENDPOINTS": self.endpoint,
            "ETCDCTL_DIAL_TIMEOUT": "10s",  # many commands start at once
            "TERM": "xterm",
            "LANG": "C.UTF-8",
        }
        env = ["env", "-i", "-C", str(home), *(f"{name}={to}" for name, to in settings.items())]
        command = [*env, sys.executable, "-m", "lockdoctor", *args]
        with ForegroundProcess(command, columns=80, rows=24) as terminal:
            if confirms:
                terminal.wait_for("confirm", within_s=COMMAND_TIMEOUT_S)
                terminal.wait_for(": ")
                terminal.type(f"{confirms}\n".encode())
            printed = terminal.read_to_end(within_s=COMMAND_TIMEOUT_S)
            after_progress = printed.rpartition(ERASE_LINE)[2]
            screen = ESCAPE.sub("", after_progress).replace("\r", "")
            result = Result(args, 0, terminal.ended(), screen, "")
        self.transcript.append(result)
        return result

    def compact(self) -> None:
        """Compact etcd's whole history."""
        etcdctl = ["etcdctl", "--endpoints", self.endpoint]
        status = subprocess.check_output([*etcdctl, "get", "any", "-w", "json"])
        revision = json.loads(status)["header"]["revision"]
        subprocess.run([*etcdctl, "compact", str(revision)], check=True, capture_output=True)

    def follow_steps(self, home: Path, scan: Result, lock: str) -> None:
        """Paste the printed `revoke`, or the `show` that leads to it, and confirm the lock."""
        revoke = _find_step(scan, "revoke")
        if not revoke and (show := _find_step(scan, "show")):
            revoke = _find_step(self.run_on_terminal(home, *show), "revoke")
        assert revoke, "no printed step frees the lock"
        assert not {"--yes", "--force"} & set(revoke), f"unsafe step: {shlex.join(revoke)}"
        revoked = self.run_on_terminal(home, *revoke, confirms=lock)
        assert revoked.code == 0, f"{shlex.join(revoke)} exits with {revoked.code}"


def _find_step(report: Result, command: str) -> tuple[str, ...]:
    for line in list_commands(report.stdout):
        if line.startswith(f"lockdoctor {command}"):
            return parse_in_shell(line)
    return ()
