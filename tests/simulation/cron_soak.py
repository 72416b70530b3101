"""
Soak test: `check --changes` from cron, on three etcd members shared by real Go services.

After a day of checks and one `init`, a day with a deploy and a rolling restart of etcd must send no
mail. Then each of three leaks must send one mail per incident and one when it is resolved, apart
from escalations.

By default the five minutes between two checks are skipped: lockdoctor's clock and the services' job
clock jump together. etcd, keepalives and expiries keep real time, so the soak lets a dead lease
expire before it jumps, as the lease would have in those minutes. --real-time skips nothing.
"""

from __future__ import annotations

import argparse
import contextlib
import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.verdict_table.launcher import Launcher, start_launcher
from tests.integration.etcd_matrix import say
from tests.support.etcd.servers import EtcdServer, EtcdServers
from tests.support.go_programs import build
from tests.support.terminal import ForegroundProcess

CRON_MIN = 5
TTL_S = 20
"""The TTL of the services' sessions."""

SERVICES = (
    ("request-locks", "/locks/orders/", 2),
    ("session-pool", "/locks/stock", 1),
    ("cron-job", "/locks/export", 2),
    ("job-queue", "/locks/render", 3),
    ("waiting-leader", "/locks/scheduler", 3),
    ("polling-leader", "/locks/compactor", 2),
    ("election", "/locks/controller", 2),
)
"""The role, lock name and number of replicas of each healthy service."""

LEADERS = ("/locks/scheduler", "/locks/compactor")

LEAKS = (
    ("reference-leak", "/locks/orders/777001", 1),
    ("reference-leak", "/locks/migrate", 1),
    ("per-request-leak", "/locks/reserve", 2),
)
"""
A leak in a family that has a limit, one that blocks nobody, and one that also leaks sessions.

The number is that of its incidents, which may begin at different checks.
"""

LEAK_MIN, RECOVERY_MIN = 90, 60

_RUN_AHEAD = """
import sys
from tests.e2e.verdict_table import launcher
launcher._advance_clocks(float(sys.argv.pop(1)))
launcher.main.run()
"""
"""Runs lockdoctor with its clock ahead. The fork server cannot give it a terminal."""


@dataclass
class Replica:
    """A process of a service."""

    role: str
    name: str
    process: subprocess.Popen[str]

    def stop(self, *, is_graceful: bool) -> None:
        """Let it close its sessions, or kill it and leave its leases to expire."""
        if not is_graceful:
            self.process.kill()
        self.process.communicate()


class Soak:
    """The services, the clock and the crontab."""

    def __init__(
        self, etcd: EtcdServers, launcher: Launcher, home: Path, *, is_real_time: bool
    ) -> None:
        self.etcd, self._launcher, self._home = etcd, launcher, home
        self._is_real_time, self._program = is_real_time, build("services")
        self._endpoints = ",".join(member.address for member in etcd.members)
        self._check = ["check", "/locks/", "--changes"]
        self._started_at, self._ahead_s = time.monotonic(), 0.0
        self.replicas: list[Replica] = []
        self.minute = 0

    def start(self, role: str, name: str) -> Replica:
        """Start a replica."""
        command, pipe = [self._program, role, self._endpoints, name], subprocess.PIPE
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True)
        self.replicas.append(Replica(role, name, process))
        return self.replicas[-1]

    def stop(self, replica: Replica, *, is_graceful: bool) -> None:
        """Stop a replica."""
        self.replicas.remove(replica)
        replica.stop(is_graceful=is_graceful)

    def run_for(self, minutes: int) -> list[str]:
        """Check every five minutes, and return the mails."""
        return [mail for _ in range(minutes // CRON_MIN) if (mail := self._check_once())]

    def _check_once(self) -> str:
        self.minute += CRON_MIN
        early_s = 60 * self.minute - (time.monotonic() - self._started_at + self._ahead_s)
        if self._is_real_time:
            time.sleep(max(0.0, early_s))
        else:
            self._ahead_s += early_s
        for replica in self.replicas:
            print(self.minute, file=replica.process.stdin, flush=True)
        for replica in self.replicas:
            assert replica.process.stdout.readline() == "ready\n", f"{replica.role} has exited"
        result = self._launcher.run(
            *self._check, endpoint=self._endpoints, home=self._home, ahead_s=self._ahead_s
        )
        if mail := result.stdout + result.stderr:
            self.say(f"mail:\n{mail}")
        return mail

    def init(self) -> None:
        """Run `init` on a terminal, answer as the team would, and adopt its cron line."""
        command = [sys.executable, "-c", _RUN_AHEAD, str(self._ahead_s), "init", "/locks/"]
        config = self._home / "lockdoctor.toml"
        environ = {"HOME": str(self._home), "XDG_STATE_HOME": "", "TERM": "dumb"}
        environ |= {"ETCDCTL_ENDPOINTS": self._endpoints, "LOCKDOCTOR_CONFIG": str(config)}
        screen = ""
        with ForegroundProcess(command, columns=120, environ=environ) as terminal:
            while terminal.process.poll() is None:
                printed = terminal.read_for(1.0).decode()
                screen += printed
                if printed and screen.endswith(("] ", "]: ")):
                    terminal.type(_answer(screen))
            screen += terminal.read_to_end(within_s=10)
        self.say(f"init:\n{screen}\n{config.read_text()}")
        line = shlex.split(screen.rpartition("*/5 * * * *")[2].splitlines()[0])
        self._check = line[line.index("check") :]

    def deploy(self) -> Iterator[str]:
        """Replace every replica, over three checks. Every second one is killed. Yield the mails."""
        old = list(self.replicas)
        for wave in range(3):
            for number, replica in enumerate(old[wave::3]):
                self.stop(replica, is_graceful=bool(number % 2))
                self.start(replica.role, replica.name)
            yield from self._check_after_expiry()

    def restart_etcd(self) -> Iterator[str]:
        """Restart one member after the other, with a check while each is down. Yield the mails."""
        for member in self.etcd.members:
            member.stop()
            time.sleep(3)  # the others may have to elect a leader
            yield from self.run_for(CRON_MIN)
            member.start()

    def leak(self, role: str, name: str) -> tuple[list[str], list[str]]:
        """Return the mails while a leak lasts, and those after its process was killed."""
        replica = self.start(role, name)
        during = self.run_for(LEAK_MIN)
        self.stop(replica, is_graceful=False)
        return during, self._check_after_expiry() + self.run_for(RECOVERY_MIN)

    def _check_after_expiry(self) -> list[str]:
        time.sleep(TTL_S + 2)
        return self.run_for(CRON_MIN)

    def say(self, text: str) -> None:
        """Print a text with the soak's time."""
        say(f"[{self.minute // 60}h{self.minute % 60:02}m] {text}")


def _answer(screen: str) -> bytes:
    """Name the leaders, accept the defaults for every job, and confirm."""
    if screen.endswith("[y/N] "):
        return b"y\n"
    if not screen.endswith("/S] "):
        return b"\n"
    question = re.split(r"\r\n\r\n", screen)[-1]
    return b"l\n" if any(name in question for name in LEADERS) else b"j\n"


def find_problems(soak: Soak, learn_h: int, quiet_h: int) -> Iterator[str]:
    """Play the story, and yield each mail that is wrong or missing."""
    for role, name, replicas in SERVICES:
        for _ in range(replicas):
            soak.start(role, name)
    soak.say(f"{len(soak.run_for(60 * learn_h))} mails before init")
    soak.init()
    # What was open before may still be announced as over, but only at once.
    over = ("RESOLVED", "No longer reported")
    mails = [mail for mail in soak.run_for(CRON_MIN) if not mail.startswith(over)]
    mails += soak.run_for(20 * quiet_h)
    soak.say("deploy")
    mails += [*soak.deploy(), *soak.run_for(20 * quiet_h)]
    soak.say("rolling restart of etcd")
    mails += [*soak.restart_etcd(), *soak.run_for(20 * quiet_h)]
    yield from (f"a mail without a leak: {mail.splitlines()[0]}" for mail in mails)
    for role, name, incidents in LEAKS:
        soak.say(f"{role} of {name}")
        during, after = soak.leak(role, name)
        news = [mail for mail in during if "(escalated" not in mail.splitlines()[0]]
        if not 1 <= len(news) <= incidents or not any(name in mail for mail in during):
            yield f"{name}: {len(news)} mails while it leaked, apart from escalations"
        if len(after) != 1 or not after[0].startswith("RESOLVED"):
            yield f"{name}: {len(after)} mails after its process was killed"


def main() -> int:
    """Run the soak, and return 1 if a mail was wrong or missing."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--learn-hours", type=int, default=27, help="before init")
    parser.add_argument("--quiet-hours", type=int, default=24, help="after init, without a leak")
    parser.add_argument("--real-time", action="store_true", help="wait between the checks")
    options = parser.parse_args()
    EtcdServer.waits_for_disk = False
    with contextlib.ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        etcd = stack.enter_context(EtcdServers(home / "etcd"))
        launcher = stack.enter_context(start_launcher())
        soak = Soak(etcd, launcher, home, is_real_time=options.real_time)
        stack.callback(lambda: [replica.stop(is_graceful=False) for replica in soak.replicas])
        problems = list(find_problems(soak, options.learn_hours, options.quiet_hours))
    soak.say("\n".join(problems) or "passed")
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
