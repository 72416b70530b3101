"""
Play the table of tests/simulation/monitors on real etcd servers, in real time.

Each row has its own etcd, `serve` and cron job, since session findings are about a whole cluster.
One Prometheus scrapes them all, and evaluates the rules that we ship.
"""

import argparse
import json
import os
import re
import sched
import subprocess
import sys
import tempfile
import threading
import time
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

from lockdoctor.commands.demo.clients import LockClient
from lockdoctor.etcd.local_server import reserve_port
from tests.simulation.monitors.faults import FAULTS
from tests.simulation.monitors.play import (
    CHECK,
    CRON_S,
    EDITED_LIMIT,
    LIMIT,
    SERVE,
    Look,
    Times,
    count_endings,
    read_findings,
)
from tests.simulation.monitors.promises import Broken, compare, describe, is_excused, judge
from tests.simulation.monitors.service import OtherTeam, Promise, Service, write_config
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT

RULES = ROOT / "deploy" / "prometheus" / "prometheus-rules.yaml"
SCRAPE_S = 15
ALERT_DELAY_S = 3 * SCRAPE_S
"""A scrape, an evaluation and a step of the query."""
LOOK_S = 10.0
FEW_TICKS = ("--heartbeat-interval=500", "--election-timeout=2500")
"""These save the CPU time of idle servers."""
LEAD_S = 960.0
"""The time until the fault. The monitors start two to three rollovers before it."""


class Key(NamedTuple):
    key: bytes
    lease_id: int | None


class RealCluster:
    """The part of FakeCluster that the rows use. `run` performs their actions."""

    def __init__(self, client: LockClient) -> None:
        self._etcd = client.etcd
        self._etcd.timeout = 60  # two dozen servers start at once
        self._actions = sched.scheduler(time.time)
        self._renewed: set[int] = set()
        self.lease_ids = self

    def __contains__(self, lease_id: int) -> bool:
        return self._etcd.get_lease_info(lease_id).TTL >= 0

    @property
    def now(self) -> float:
        return time.time()

    def at(self, moment: float, action: Callable[[], object]) -> None:
        self._actions.enterabs(moment, 0, action)

    def run(self, until: float) -> None:
        while time.time() < until:
            time.sleep(min(self._actions.run(blocking=False) or 1.0, 1.0))

    def grant(self, ttl_s: int) -> int:
        return self._etcd.lease(ttl_s).id

    def session(self, ttl_s: int, *, renewed_every_s: float | None = None) -> int:
        lease_id, period_s = self.grant(ttl_s), renewed_every_s or ttl_s / 3

        def renew() -> None:
            if lease_id in self._renewed:
                self.at(self.now + period_s, renew)
                list(self._etcd.refresh_lease(lease_id))

        self._renewed.add(lease_id)
        self.at(self.now + period_s, renew)
        return lease_id

    def stop_renewing(self, lease_id: int) -> None:
        self._renewed.discard(lease_id)

    def revoke(self, lease_id: int) -> None:
        self.stop_renewing(lease_id)
        self._etcd.revoke_lease(lease_id)

    def put(self, key: bytes, value: bytes = b"", lease_id: int | None = None) -> Key:
        self._etcd.put(key, value, lease_id)
        return Key(key, lease_id)

    def delete(self, key: bytes) -> None:
        self._etcd.delete(key)

    def compact(self) -> None:
        self._etcd.compact(self._etcd.get_response("any").header.revision)


def fetch(url: str) -> str:
    with urllib.request.urlopen(url, timeout=60) as response:  # noqa: S310  # our own servers
        return response.read().decode()


@contextmanager
def running(command: Sequence[str], log: Path, **options) -> Iterator[None]:
    with log.open("w") as out, subprocess.Popen(command, stderr=out, **options) as process:
        try:
            yield
        finally:
            process.terminate()


class Site:
    """One row's etcd, service and monitors."""

    def __init__(self, row: type[Service], times: Times, folder: Path, stack: ExitStack) -> None:
        self.row, self.times, self._folder = row, times, folder
        self.looks: dict[str, list[Look]] = {CHECK: [], SERVE: []}
        etcd = EtcdServer(folder / "etcd", flags=FEW_TICKS)
        etcd.waits_for_disk = False
        stack.enter_context(etcd)
        self.cluster = RealCluster(stack.enter_context(closing(LockClient(etcd.address))))
        self.service = row(self.cluster)
        self.addresses = {SERVE: f"127.0.0.1:{reserve_port()}", CHECK: self._serve_files(stack)}
        self._flags = (f"--endpoints={etcd.address}", "--config=lockdoctor.toml")
        own = ("LOCKDOCTOR_", "ETCDCTL_")
        environ = {name: value for name, value in os.environ.items() if not name.startswith(own)}
        self._options = {"cwd": folder, "env": environ | {"XDG_STATE_HOME": str(folder)}}
        self._configure(LIMIT)

    def _serve_files(self, stack: ExitStack) -> str:
        """Serve the progress page, and the check's textfile as node_exporter would."""
        site = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                body = site.service.page.encode()
                if self.path == "/metrics":
                    file = site._folder / "check.prom"
                    body = file.read_bytes() if file.exists() else b""
                self.send_response(200)
                self.send_header("Content-Type", "text/plain; version=0.0.4")
                self.end_headers()
                with suppress(ConnectionError):  # a monitor that stops does not wait for it
                    self.wfile.write(body)

            def log_message(self, *_) -> None:
                """Log nothing."""

        server = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def _configure(self, limit: str) -> None:
        new = self._folder / "new.toml"
        new.write_text(write_config([self.service], limit, f"http://{self.addresses[CHECK]}"))
        new.rename(self._folder / "lockdoctor.toml")

    def act(self, fault_at: float) -> None:
        self.service.schedule(self.times.list_stages(fault_at))
        if self.row.has_pool_beside:
            OtherTeam(self.cluster).begin()
        self.cluster.at(fault_at + self.times.edit_s, partial(self._configure, EDITED_LIMIT))
        self.cluster.run(fault_at + self.times.end_s)

    def _tick(self, fault_at: float, period_s: float) -> Iterator[None]:
        for number in range(int((self.times.end_s - self.times.start_s) / period_s) + 1):
            time.sleep(max(0.0, fault_at + self.times.start_s + number * period_s - time.time()))
            yield

    def check(self, fault_at: float) -> None:
        def run(*words: str) -> str:
            command = [*PROGRAM, *words, *self._flags, "--history=check.sqlite3"]
            done = subprocess.run(command, capture_output=True, check=False, **self._options)
            return (done.stdout + done.stderr).decode()

        run("list", "/no-locks/")  # a check with an empty history may be UNKNOWN
        endings = 0
        for _ in self._tick(fault_at, CRON_S):
            mail = run("check", "--changes", "--textfile=check.prom")
            endings += count_endings(mail)
            findings = read_findings((self._folder / "check.prom").read_text())
            self.looks[CHECK].append(Look(time.time() - fault_at, findings, endings, mail))

    def serve(self, fault_at: float) -> None:
        url, times = f"http://{self.addresses[SERVE]}/", self.times
        ticks = self._tick(fault_at, LOOK_S)
        own = (f"--listen={self.addresses[SERVE]}", "--history=serve.sqlite3")
        command = [*PROGRAM, "serve", *self._flags, *own]
        next(ticks)
        with running(command, self._folder / "serve.log", **self._options):
            endings = 0
            for _ in ticks:
                # The page lists an ending for a day, and a viewer makes `serve` use more CPU.
                left_s = (fault_at + at_s - time.time() for at_s in (times.fix_s, times.end_s))
                if any(LOOK_S < seconds < 4 * LOOK_S for seconds in left_s):
                    ended = fetch(url).partition("Findings that ended")[2].partition("</table>")[0]
                    endings = len(re.findall("<td[^>]*>by ", ended))
                with suppress(*(() if self.looks[SERVE] else (OSError,))):  # it is starting
                    findings = read_findings(fetch(f"{url}metrics"))
                    self.looks[SERVE].append(Look(time.time() - fault_at, findings, endings))


@contextmanager
def run_prometheus(sites: Sequence[Site], folder: Path) -> Iterator[str]:
    targets = [
        {"targets": [address], "labels": {"row": site.row.name(), "monitor": monitor}}
        for site in sites
        for monitor, address in site.addresses.items()
    ]
    config = {
        "global": dict.fromkeys(("scrape_interval", "evaluation_interval"), f"{SCRAPE_S}s"),
        "rule_files": [str(RULES)],
        "scrape_configs": [{"job_name": "lockdoctor", "static_configs": targets}],
    }
    (folder / "prometheus.yml").write_text(json.dumps(config))
    address = f"127.0.0.1:{reserve_port()}"
    flags = ("--config.file=prometheus.yml", "--storage.tsdb.path=data")
    command = ["prometheus", *flags, f"--web.listen-address={address}"]
    with running(command, folder / "prometheus.log", cwd=folder):
        yield f"http://{address}"


def judge_alerts(
    site: Site, monitor: str, url: str, fault_at: float
) -> Iterator[tuple[Promise, str]]:
    """Yield the promises that Prometheus broke: an alert from the finding to the fix, then none."""
    row, times = site.row, site.times
    labels = f'row="{row.name()}",monitor="{monitor}",alertname=~"EtcdLockFinding.*"'
    own = f'ALERTS{{{labels},alertstate="firing",verdict=~"{"|".join(row.findings)}"}}'
    span = {"start": fault_at + times.start_s, "end": fault_at + times.end_s, "step": SCRAPE_S}
    query = urllib.parse.urlencode({"query": f"count({own}) or vector(0)", **span})
    (series,) = json.loads(fetch(f"{url}/api/v1/query_range?{query}"))["data"]["result"]
    firing = {at - fault_at: value != "0" for at, value in series["values"]}
    found = (look for look in site.looks[monitor] if dict(look.findings).keys() & row.findings)
    due_s = min((look.at_s + ALERT_DELAY_S for look in found), default=times.fix_s)
    if gaps := [
        at_s for at_s, fires in firing.items() if due_s <= at_s < times.fix_s and not fires
    ]:
        yield Promise.LASTS, f"no alert from {gaps[0]:.0f}s to {gaps[-1]:.0f}s"
    if firing[max(firing)]:
        yield Promise.CLEARS, "the alert still fires"
    on_s = [at_s for at_s, fires in firing.items() if fires]
    alert = f"alert from {on_s[0]:.0f}s to {on_s[-1]:.0f}s" if on_s else "no alert"
    sys.stdout.write(f"{row.name()}, {monitor}: {describe(site.looks[monitor])}; {alert}\n")


def list_broken(site: Site, url: str, fault_at: float) -> Iterator[Broken]:
    for monitor, looks in site.looks.items():
        problems = [*judge(site.row, monitor, looks, site.times)]
        problems += judge_alerts(site, monitor, url, fault_at)
        if monitor == SERVE:
            problems += compare(site.row, looks, site.looks[CHECK], Promise.BEFORE_CHECK)
        broken = (Broken(monitor, *problem) for problem in problems)
        yield from (one for one in broken if not is_excused(site.row, one))


def play(rows: dict[type[Service], Times], lead_s: float = LEAD_S) -> int:
    """Print what each monitor said and each broken promise, and return how many rows broke one."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        sites = [Site(row, times, folder / row.name(), stack) for row, times in rows.items()]
        url = stack.enter_context(run_prometheus(sites, folder))
        fault_at = time.time() + lead_s
        parts = [part for site in sites for part in (site.act, site.check, site.serve)]
        with ThreadPoolExecutor(len(parts)) as threads:
            running_parts = [threads.submit(part, fault_at) for part in parts]
        broken = {site.row.name(): list(list_broken(site, url, fault_at)) for site in sites}
    for name, problems in broken.items():
        for one in problems:
            sys.stdout.write(f"BROKEN: {name}, {one.monitor}, {one.promise.name}: {one.detail}\n")
    for part in running_parts:  # last, so that one row's error does not cost an hour's results
        part.result()
    return sum(map(bool, broken.values()))


def main() -> int:
    """Return 1 if a promise was broken."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", help="by default, all that a real etcd can play")
    names = parser.parse_args().rows
    rows = [row for row in FAULTS if not row.needs_fake and (not names or row.name() in names)]
    failed = play({row: Times.draw(row, seed=1) for row in rows})
    sys.stdout.write(f"{failed} of {len(rows)} rows broke a promise.\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
