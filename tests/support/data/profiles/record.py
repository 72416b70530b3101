"""
Record goroutine profiles of a leaking program, built with several versions of Go.

Usage: python -m tests.support.data.profiles.record [TOOLCHAIN...]

Go downloads each toolchain from its module proxy. README.md in this directory describes the files.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from lockdoctor.etcd.local_server import find_etcd
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES

HERE = Path(__file__).parent
PROGRAM = SOURCES / "profiled"

BUILDS = (
    ("go1.17.13", "3.5", None),
    ("go1.18.10", "3.5", None),
    ("go1.19.13", "3.5", None),
    ("go1.20.14", "3.5", None),
    ("go1.21.13", "3.5", None),
    ("go1.22.12", "3.5", None),
    ("go1.25.5", "3.5", None),
    ("go1.26.8", "3.5", None),
    ("go1.27.0", "3.5", None),
    ("go1.27.5", "3.7", SOURCES / "lockclient" / "go.mod"),
    ("go1.26.8", "3.6", SOURCES / "etcd-3.6" / "go.mod"),
)
"""Toolchain, release line of etcd's client, and a go.mod that names it, unless it is 3.5.1."""

KEPT = re.compile(
    r"(?:# (?:HELP|TYPE) )?(?:etcd_debugging_(?:server_)?lease_(?!ttl_total_b)|process_"
    r"|etcd_server_\w*leader|grpc_server_(?:started|handled)_total)"
)
UNCALLED = re.compile(r"grpc_server_.* 0$")
"""Metrics of gRPC methods that were never called. Dropped, since the full output is 150 kB."""


def main(*toolchains: str) -> None:
    """Record every build, or only those of the named toolchains, each against a new etcd."""
    leases = json.loads((HERE / "leases.json").read_text()) if toolchains else {}
    for toolchain, client, module in BUILDS:
        if toolchains and toolchain not in toolchains:
            continue
        with tempfile.TemporaryDirectory() as directory:
            binary = build(toolchain, module, Path(directory))
            with EtcdServer(Path(directory) / "etcd", binary=find_etcd()) as server:
                labelled = os.environ | {"GODEBUG": "tracebacklabels=1"}  # as Go 1.27 does
                subprocess.run([binary, server.endpoint, directory], env=labelled, check=True)
                with urllib.request.urlopen(f"{server.endpoint}/metrics") as response:  # noqa: S310  # our own etcd
                    metrics = response.read().decode()
            run_info = json.loads((Path(directory) / "leases.json").read_text())
            name = f"{re.sub(r'[.][0-9]+$', '', run_info['go'])}-etcd-{client}"
            leases[name] = run_info
            full_profile = (Path(directory) / "debug2.txt").read_text()
            (HERE / f"{name}.debug2.txt").write_text(keep_client_goroutines(full_profile))
            grouped_profile = (Path(directory) / "debug1.txt").read_text()
    (HERE / "leases.json").write_text(json.dumps(leases, indent=2) + "\n")
    if toolchains:
        return
    (HERE / f"{name}.debug1.txt").write_text(grouped_profile)
    (HERE / "etcd.metrics.txt").write_text("".join(trim_metrics(metrics)))


def build(toolchain: str, module: Path | None, directory: Path) -> Path:
    """Build the program with this toolchain, which Go downloads."""
    binary = directory / "profiled"
    options = [f"-modfile={module}"] if module else []
    subprocess.run(
        ["go", "build", "-trimpath", *options, "-o", str(binary), "."],
        cwd=PROGRAM,
        env=os.environ | {"GOTOOLCHAIN": toolchain, "GOFLAGS": "-mod=readonly"},
        check=True,
    )
    return binary


def keep_client_goroutines(profile: str) -> str:
    """Keep only the goroutines that run etcd's client or the program's own code."""
    goroutines = profile.rstrip("\n").split("\n\n")
    return "\n\n".join(g for g in goroutines if "etcd/client" in g or "\nmain." in g) + "\n"


def trim_metrics(metrics: str) -> Iterator[str]:
    """Keep the metrics that lockdoctor reads, and a few related lines."""
    lines = metrics.splitlines(keepends=True)
    return (line for line in lines if KEPT.match(line) and not UNCALLED.match(line))


if __name__ == "__main__":
    main(*sys.argv[1:])
