"""An unprivileged account that has installed lockdoctor in its home directory, as pipx does."""

import os
import pwd
import re
import shutil
import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from tests.e2e.real_clients.install import install_dependencies
from tests.e2e.real_clients.user import COMMAND_TIMEOUT_S, ERASE_LINE, ESCAPE
from tests.e2e.verdict_table.launcher import Result
from tests.support.paths import ROOT
from tests.support.terminal import POLL_S, ForegroundProcess

SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"
"""The PATH of cron and sudo, which does not lead to lockdoctor."""

OWNER = pwd.getpwnam("nobody") if os.geteuid() == 0 else pwd.getpwuid(os.geteuid())
_AS_OWNER = ("setpriv", f"--reuid={OWNER.pw_uid}", f"--regid={OWNER.pw_gid}", "--clear-groups")
AS_OWNER = _AS_OWNER if os.geteuid() == 0 else ()

_PROMPT = re.compile(r"(?:\]:? |(?:skip|confirm|[Pp]assword)[^\n]*: ?)\Z")


def install_lockdoctor(directory: Path) -> Path:
    """Install this checkout where the account can run it, and return its bin directory."""
    venv = directory / "venv"
    shutil.copytree(install_dependencies(), venv, symlinks=True)
    (packages,) = venv.glob("lib/python*/site-packages")
    shutil.copytree(ROOT / "lockdoctor", packages / "lockdoctor")
    script = directory / "lockdoctor"
    script.write_text(f"#!{venv}/bin/python\nfrom lockdoctor.__main__ import start\nstart()\n")
    script.chmod(0o755)
    give_to_owner(directory)
    return directory


def give_to_owner(directory: Path) -> None:
    subprocess.run(["chown", "-hR", f"{OWNER.pw_uid}:{OWNER.pw_gid}", directory], check=True)


@dataclass(frozen=True)
class Account:
    """Runs shell lines as they are pasted. A `Result` has the whole line as its only argument."""

    home: Path
    bin_directory: Path
    variables: Mapping[str, str]
    """What the login shell exports."""
    as_user: tuple[str, ...] = AS_OWNER
    """The command that switches to the account; empty for the user of the tests."""
    transcript: list[Result] = field(default_factory=list)

    def paste(
        self, line: str, answer: Callable[[str], str] | None = None, **variables: str
    ) -> Result:
        """
        Run a line in the login shell, on a terminal of 80x24.

        Args:
            answer: Is given the screen since the last answer, and returns what to type.
        """
        own = {"HOME": self.home, "PATH": f"{self.bin_directory}:{SYSTEM_PATH}"}
        return self._on_terminal(self.as_user, line, {**own, **self.variables, **variables}, answer)

    def paste_as_root(self, line: str, root_home: Path) -> Result:
        """Run a line as after `sudo -i`. If the tests are not run as root, it is their own user."""
        return self._on_terminal((), line, {"HOME": root_home, "PATH": SYSTEM_PATH}, None)

    def run_from_cron(self, command: str) -> Result:
        """Run a crontab's command in an empty environment. Whatever it prints is the mail."""
        done = subprocess.run(
            [*self.as_user, "env", "-i", "/bin/sh", "-c", command],
            cwd="/",
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )
        self.transcript.append(Result((command,), 0, done.returncode, done.stdout, ""))
        return self.transcript[-1]

    def _on_terminal(
        self,
        as_user: tuple[str, ...],
        line: str,
        variables: Mapping[str, object],
        answer: Callable[[str], str] | None,
    ) -> Result:
        settings = {"TERM": "xterm", "LANG": "C.UTF-8", **variables}
        env = ["env", "-i", "-C", str(settings["HOME"])]
        env += (f"{name}={value}" for name, value in settings.items())
        screen = unanswered = ""
        with ForegroundProcess(
            [*as_user, *env, "/bin/sh", "-c", line], columns=80, rows=24
        ) as shell:
            for _ in range(int(COMMAND_TIMEOUT_S / POLL_S)):
                if shell.process.poll() is not None:
                    break
                unanswered += shell.read_for(POLL_S).decode(errors="replace")
                if answer and _PROMPT.search(_as_shown(unanswered)):
                    shell.type(f"{answer(_as_shown(unanswered))}\n".encode())
                    screen, unanswered = screen + _as_shown(unanswered), ""
            screen += _as_shown(unanswered + shell.read_to_end(within_s=1))
            self.transcript.append(Result((line,), 0, shell.ended(), screen, ""))
        return self.transcript[-1]


def _as_shown(printed: str) -> str:
    """Return what stays on the screen once a progress bar is erased."""
    return ESCAPE.sub("", printed.rpartition(ERASE_LINE)[2]).replace("\r", "")
