"""
Record the traffic of real lock clients, and etcd's debug log for the same period.

Usage: python -m tests.support.data.captures.record LOCKCLIENT

Requires root, tcpdump, ss, an etcd binary, and a build of tests/support/clients/lockclient.
README.md in this directory describes the files.
"""

import json
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from lockdoctor.etcd.local_server import find_etcd
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import (
    GoClient,
    LockClientProcess,
    etcdctl_lock,
    find_etcdctl,
    python_lock,
)

HERE = Path(__file__).parent
TTL_S = 3
WATCH_S = 4.5


def main(lockclient: str) -> None:
    """Record one etcd with three holders, and two clients that only look up their leases."""
    etcdctl = find_etcdctl()
    assert etcdctl is not None
    with tempfile.TemporaryDirectory() as directory:
        flags = ["--log-level", "debug"]
        with EtcdServer(Path(directory), binary=find_etcd(), flags=flags) as server:
            address = server.endpoint.removeprefix("http://")
            port = address.rpartition(":")[2]
            with (
                GoClient(Path(lockclient), server.endpoint).start("leak", "/go", ttl=TTL_S) as go,
                python_lock(address, "python", ttl=TTL_S) as python,
                etcdctl_lock(etcdctl, server.endpoint, "/etcdctl", ttl=TTL_S) as ctl,
            ):
                holders = {"go": go, "python": python, "etcdctl": ctl}
                leases = {name: lease_of(holder) for name, holder in holders.items()}
                dumps = [dump("lo", port, "EN10MB"), dump("any", port, "LINUX_SLL2")]
                dumps.append(dump("any", port, "LINUX_SLL"))
                time.sleep(1)
                scan_command = [sys.executable, "-m", "lockdoctor", "scan", "/", "--no-history"]
                subprocess.run(
                    [*scan_command, "--endpoints", address, "--window", "2s"], check=False
                )
                lease = leases["go"]
                ttl_command = [str(etcdctl), "--endpoints", address, "lease", "timetolive", lease]
                subprocess.run(ttl_command, check=True)
                time.sleep(WATCH_S)
                for process in dumps:
                    process.terminate()
                    process.wait()
                truth = {
                    name: {"lease": leases[name], "address": address_of(holder, address)}
                    for name, holder in holders.items()
                }
        log = (Path(directory) / "etcd.log").read_text().splitlines(keepends=True)
    lines = [line for line in log if "request stats" in line]
    (HERE / "etcd.log.jsonl").write_text("".join(lines))
    (HERE / "truth.json").write_text(json.dumps(truth, indent=2) + "\n")


def lease_of(holder: LockClientProcess) -> str:
    """Return a holder's lease ID. etcdctl prints it only as part of the key."""
    (event,) = holder.wait_for("locked")
    return event.get("lease") or event["key"].rpartition("/")[2]


def dump(interface: str, port: str, link: str) -> subprocess.Popen[bytes]:
    """Capture what clients send to etcd, without empty packets."""
    capture_filter = f"tcp dst port {port} and tcp[tcpflags] & tcp-push != 0"
    command = ["tcpdump", "-i", interface, "-y", link, "-U", "-w", str(HERE / f"{link}.pcap")]
    return subprocess.Popen([*command, capture_filter])


def address_of(holder: LockClientProcess, server: str) -> str:
    """Return the client-side address of a holder's connection to etcd."""
    listed = subprocess.run(["ss", "-Htnp", "dst", server], capture_output=True, check=True)
    sockets = listed.stdout.decode().replace("[::ffff:127.0.0.1]", "127.0.0.1")
    match = re.search(rf"(\S+)\s+{re.escape(server)}\s+.*pid={holder._process.pid},", sockets)
    assert match is not None, sockets
    return match[1]


if __name__ == "__main__":
    main(*sys.argv[1:])
