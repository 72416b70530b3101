"""
Time a whole incident with lockdoctor, and the same steps by hand with etcdctl.

The leak is the reference one, in Go's real client with its default TTL of 60s. Both sides begin
just after it acquired the lock, which is the worst case: the next keepalive is a full 20s away.
Neither side is charged for reading or typing.
"""

import argparse
import json
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from lockdoctor.core.rules.orphaned_leases import MIN_RENEWALS_TO_SUSPECT
from tests.benchmarks.scans import LOCKDOCTOR
from tests.benchmarks.usage import BenchError, measured
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import build
from tests.support.lock_clients import find_etcdctl
from tests.support.terminal import on_terminal

LOCK = "/my-lock/"
STEPS = ("scan", "holder", "show", "revoke")

Incident = Callable[[str, Path], Iterator[str]]
"""Works through an incident at an endpoint, and yields the name of each step once it is done."""


def with_lockdoctor(endpoint: str, directory: Path) -> Iterator[str]:
    """Type the commands that lockdoctor suggests, on a terminal."""

    def run(*args: str, prints: str, typed: dict[bytes, bytes] | None = None) -> None:
        files = {"LOCKDOCTOR_HISTORY": "history", "LOCKDOCTOR_JOURNAL": "journal"}
        environ = {name: str(directory / file) for name, file in files.items()}
        command = [LOCKDOCTOR, *args, "--endpoints", endpoint]
        screen = on_terminal(command, typed, environ=environ, within_s=120)
        if prints not in screen:
            raise BenchError(f"{args[0]} did not print {prints!r}: {screen[-600:]}")

    run("scan", "--prefix", LOCK, prints="suspect")
    yield "scan"
    run("show", LOCK, "--local", prints="(pid ")
    yield "holder"
    run("show", LOCK, prints="(pid ")
    yield "show"
    run("revoke", LOCK, typed={b"to confirm: ": f"{LOCK}\n".encode()}, prints="Revoked lease")
    yield "revoke"


def by_hand(endpoint: str, _: Path) -> Iterator[str]:
    """Poll the TTL each second until it has been reset twice. etcdctl cannot find the holder."""

    def etcdctl(*args: str) -> str:
        return measured([str(find_etcdctl()), "--endpoints", endpoint, *args]).output

    (key,) = json.loads(etcdctl("get", "--prefix", LOCK, "--write-out", "json"))["kvs"]
    lease = f"{key['lease']:x}"
    resets, last_ttl_s = 0, sys.maxsize
    while True:
        ttl_s = int(re.findall(r"remaining\((-?\d+)s\)", etcdctl("lease", "timetolive", lease))[0])
        resets, last_ttl_s = resets + (ttl_s > last_ttl_s), ttl_s
        if resets == MIN_RENEWALS_TO_SUSPECT:
            break
        time.sleep(1)
    yield "scan"
    etcdctl("lease", "timetolive", lease, "--keys")
    yield "show"
    etcdctl("lease", "revoke", lease)
    yield "revoke"


@contextmanager
def leaking(program: Path, endpoint: str) -> Iterator[None]:
    """Run the reference leak during the block, which begins once it holds the lock."""
    command = [str(program), "reference", endpoint, LOCK]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        process.stdout.readline()
        yield  # the program exits when its input is closed


def time_steps(incident: Incident, program: Path) -> dict[str, float]:
    """Return the seconds that each step of an incident takes, on an etcd of its own."""
    with (
        tempfile.TemporaryDirectory() as directory,
        EtcdServer(Path(directory)) as server,
        leaking(program, server.endpoint),
    ):
        seconds, began_at = dict[str, float](), time.monotonic()
        for step in incident(server.endpoint, Path(directory)):
            seconds[step] = time.monotonic() - began_at - sum(seconds.values())
        return seconds


def main() -> None:
    """Print the seconds per step. Both sides mostly wait, so they run at the same time."""
    argparse.ArgumentParser(description=__doc__).parse_args()
    program, sides = build("workloads"), {"lockdoctor": with_lockdoctor, "etcdctl": by_hand}
    with ThreadPoolExecutor() as pool:
        results = pool.map(lambda incident: time_steps(incident, program), sides.values())
    rows = [["seconds", *STEPS, "total"]]
    for name, seconds in zip(sides, results, strict=True):
        cells = (f"{seconds[step]:.1f}" if step in seconds else "cannot" for step in STEPS)
        rows.append([name, *cells, f"{sum(seconds.values()):.1f}"])
    sys.stdout.writelines("".join(f"{cell:>12}" for cell in row) + "\n" for row in rows)


if __name__ == "__main__":
    main()
