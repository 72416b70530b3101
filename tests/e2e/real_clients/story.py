"""
Plays one row of the table: a healthy service, then a leak, and a person who frees it.

What every client is promised is asserted here. What differs between clients becomes a cell.
"""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from tests.e2e.real_clients.clients import Client
from tests.e2e.real_clients.service import Service
from tests.e2e.real_clients.user import User

VICTIM = "acme"
OTHERS = ("globex", "initech", "umbrella")
PAUSE_S = 0.05
RETRY_PAUSE_S = 3.0
LIMIT_S = 10
SHORT_TTL_S = 60
"""An unrenewed lock with at most this TTL is left to expire."""
LATE_S = 70
"""How long after the leak a person arrives who finds the lock alone."""
LONG_TTL = "long-ttl"
"""A finding about a setting. It says nothing about the hold."""
LEAKED = "leaked-lock"

Document = dict[str, Any]


class Row(NamedTuple):
    """The cells after a client's name."""

    beside_busy_locks: str
    alone: str
    check_needs: str
    process: str
    line: str


@dataclass(frozen=True)
class Story:
    """Two replicas of one service. The holder leaks a lock that the contender then wants."""

    client: Client
    holder: Service
    contender: Service
    user: User

    @property
    def lock(self) -> str:
        return self.client.locks.replace("*", VICTIM)

    def play(self) -> Row:
        """Return the client's row, or raise AssertionError if a promise is broken."""
        table = f'pattern = "{self.client.locks}"\nkind = "lock"\nmax_hold = "{LIMIT_S}s"\n'
        cron_jobs = {
            "`--max-hold`": (self.user.new_home(), "--max-hold", f"{LIMIT_S}s"),
            "a `[[lock]]` table": (self.user.new_home(f"[[lock]]\n{table}"),),
        }
        self._require_quiet(cron_jobs)
        holder_pid = self.holder.leak(VICTIM)
        late_at, ttl_s = time.monotonic() + LATE_S, self.client.unrenewed_ttl_s
        if ttl_s and ttl_s <= SHORT_TTL_S:
            self._require_expiry(ttl_s)
            return Row("expires by itself", "expires by itself", "", "", "")

        for job in cron_jobs.values():
            self._check(*job)
        over_limit_at = time.monotonic() + LIMIT_S + 1

        home = self.user.new_home()  # the person arrives with no history
        pids = [f"--pid={pid}" for pid in (holder_pid, self.contender.process.pid)]
        with (
            self.holder.traffic(OTHERS, pause_s=PAUSE_S),
            self.contender.traffic([VICTIM], pause_s=RETRY_PAUSE_S) as refused,
            ThreadPoolExecutor(1) as pool,
        ):
            bare_scan = pool.submit(self.user.run_on_terminal, home, "scan")
            traced = self._scan(*pids, f"--source={self.client.source.parent}")
            screen = bare_scan.result()
            time.sleep(max(0, over_limit_at - time.monotonic()))
            checks = {setting: self._check(*job) for setting, job in cron_jobs.items()}
        assert set(refused) == {"busy"}, "the leak did not block the contender"
        assert self._find_accusations(traced), "scan does not report the leak"
        assert screen.code == 1, f"a bare scan exits with {screen.code}"
        enough = [setting for setting, check in checks.items() if self._says_leaked(*check)]
        assert enough, "check with a limit does not report the leak"

        time.sleep(max(0, late_at - time.monotonic()))
        alone = self._describe_alone(pids, holder_pid)

        self.user.compact()  # as in production, so that no replay proves a lease to be its own
        with self.holder.traffic(OTHERS, pause_s=PAUSE_S) as served:
            self.user.follow_steps(home, screen, self.lock)
            assert self.contender.request(VICTIM) == "done", "the contender is still blocked"
        assert set(served) == {"done"}, "other tenants were disturbed"
        return Row(
            beside_busy_locks="found",
            alone=alone,
            check_needs=enough[0],
            process=self._describe_process(traced, holder_pid),
            line=self._describe_line(traced),
        )

    def _require_quiet(self, cron_jobs: dict[str, tuple]) -> None:
        """Neither a scan nor cron accuses replicas that take turns on all locks."""
        for replica in (self.holder, self.contender):
            assert replica.request(VICTIM) == "done"
        with (
            self.holder.traffic([VICTIM, *OTHERS], pause_s=PAUSE_S),
            self.contender.traffic([VICTIM], pause_s=1.0),
        ):
            for job in cron_jobs.values():
                self._check(*job)  # with an empty history, it is UNKNOWN
            runs = [self._check(*job) for job in cron_jobs.values()]
            over_limit_at = time.monotonic() + LIMIT_S + 1
            runs.append(self.user.run_for_json(self.user.new_home(), "scan", self.client.prefix))
            time.sleep(max(0, over_limit_at - time.monotonic()))
            runs += [self._check(*job) for job in cron_jobs.values()]
        allowed = {LONG_TTL} if self.client.has_long_ttl else set()
        for code, report in runs:
            verdicts = {finding["verdict"] for finding in report["findings"]}
            assert verdicts <= allowed, f"healthy use is reported as {verdicts}"
            assert code == (1 if verdicts else 0), f"healthy use exits with {code}"

    def _require_expiry(self, ttl_s: int) -> None:
        deadline = time.monotonic() + 2 * ttl_s
        assert self.contender.request(VICTIM) == "busy", "the leak did not block the contender"
        while self.contender.request(VICTIM) != "done":
            assert time.monotonic() < deadline, "the lock did not expire"

    def _scan(self, *flags: str) -> Document:
        return self.user.run_for_json(self.user.new_home(), "scan", self.client.prefix, *flags)[1]

    def _check(self, home: Path, *flags: str) -> tuple[int, Document]:
        return self.user.run_for_json(home, "check", self.client.prefix, *flags)

    def _find_accusations(self, report: Document) -> list[Document]:
        """Return the findings about holds. Each must be about the leaked one."""
        findings = [finding for finding in report["findings"] if finding["verdict"] != LONG_TTL]
        for finding in findings:
            assert finding["lock"] == self.lock, f"false {finding['verdict']}: {finding['lock']}"
        return findings

    def _says_leaked(self, code: int, report: Document) -> bool:
        verdicts = {finding["verdict"] for finding in self._find_accusations(report)}
        return code in {1, 2} and LEAKED in verdicts

    def _describe_alone(self, pids: list[str], holder_pid: int) -> str:
        if self._find_accusations(self._scan()):
            return "found"
        screen = self.user.run_on_terminal(self.user.new_home(), "scan", *pids).stdout
        has_row = re.search(rf"(?m)^{re.escape(self.lock)} +unknown ", screen)
        return "a row, with its PID" if has_row and str(holder_pid) in screen else "not found"

    def _describe_process(self, report: Document, holder_pid: int) -> str:
        lease = self._find_accusations(report)[0]["lease"]
        named = [
            process["pid"]
            for process in report["local_processes"]
            if lease in process["leases"] or lease in process["reply_leases"]
        ]
        assert named in ([], [holder_pid]), f"the holder is {holder_pid}, and not {named}"
        return "yes" if named else "no"

    def _describe_line(self, report: Document) -> str:
        lines = self.client.source.read_text().splitlines()
        for evidence in self._find_accusations(report)[0]["evidence"]:
            if evidence["kind"] in {"code-lead", "leaking-code"}:
                place, cell, texts = evidence, "the leak", (".Lock(", ".acquire(", "the bug")
            elif evidence["kind"] == "code-mentions" and evidence["places"]:
                name = self.client.locks.removeprefix("/locks/").removesuffix("*")
                place, cell, texts = evidence["places"][0], "the lock's name", (name,)
            else:
                continue
            assert Path(place["file"]).name == self.client.source.name, f"wrong file: {place}"
            assert any(text in lines[place["line"] - 1] for text in texts), f"wrong line: {place}"
            return cell
        return "nothing"
