"""Recorded read-only commands, and the history that they store."""

import json
import shutil
import signal
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.commands.init import cron_line
from tests.golden.record.cluster import HOSTILE
from tests.golden.record.connection import AWAY
from tests.golden.record.readable import readable
from tests.golden.record.shell import Shell
from tests.golden.record.visitor import visitor
from tests.support.http_sink import http_sink
from tests.support.paths import PROFILES

CLUSTERS = f"""
[clusters.ams1]
endpoints = ["10.0.1.1:2379"]
[clusters.fra1]
endpoints = ["{AWAY}"]
"""


def scan(shell: Shell) -> None:
    """Find what hurts, in every format; a second run knows what the first one saw."""
    shell.run("all", "lockdoctor scan /")
    shell.run("json", "lockdoctor scan / --html scan.html -o json")
    shell.show("html", "scan.html")
    shell.run("details", "lockdoctor scan / --details")
    shell.run("csv", "lockdoctor scan / -o csv")
    shell.run("limit", "lockdoctor scan /my-lock/ --max-hold 2m")
    shell.show("history", "history.sqlite3")


def scan_alone(shell: Shell) -> None:
    """Look without a history: once, below one lock, below others, and until Ctrl-C."""
    shell.run("one_look", "lockdoctor scan /my-lock/ --window 0 --no-history")
    shell.run("list", "lockdoctor list /my-lock/ --no-history")
    shell.run("one_lock", "lockdoctor scan /my-lock/orders --no-history --no-sessions")
    shell.run("healthy", "lockdoctor scan /my-lock/invoices /leader/ /services/ --no-history")
    shell.run("unknown_kind", "lockdoctor scan /app/ --no-history")
    shell.run("unknown_kind", "lockdoctor scan /app/ --kind lock --no-history")
    shell.run("nothing", "lockdoctor scan my-lock/ --no-history")
    shell.run("nothing", "lockdoctor scan /other/ --no-history")
    shutil.copy(PROFILES / "go1.26-etcd-3.6.debug2.txt", "orders")
    shell.run("process", "lockdoctor scan /my-lock/orders --details --pprof-file orders")
    shell.cluster.at(shell.clock.now() + 5, partial(signal.raise_signal, signal.SIGINT))
    shell.run("interrupted", "lockdoctor scan /my-lock/ --no-history")


def show(shell: Shell) -> None:
    """Show one lock, one lease, one key, and how the kind of a key is known."""
    shell.run("lock", "lockdoctor show /my-lock/orders")
    shell.run("lock_json", "lockdoctor show /my-lock/backup -o json")
    shell.run("lease", "lockdoctor show 0001a0bf2a100004 --window 0")
    shell.run("key", "lockdoctor show /app/primary --no-history")
    shell.run("election", "lockdoctor show /leader/api --no-history")
    shell.run("hostile", f"lockdoctor show {_quoted(HOSTILE)} --window 0 --no-history")
    shell.run("kind", "lockdoctor show /app/primary --explain-kind")
    shell.run("kind_json", "lockdoctor show /my-lock/orders/1a0bf2a100000 --explain-kind -o json")


def watch(shell: Shell) -> None:
    """Print a line for each event, until Ctrl-C."""
    for form in ("table", "json"):
        shell.cluster.at(shell.clock.now() + 40, partial(signal.raise_signal, signal.SIGINT))
        shell.run(form, f"lockdoctor watch /my-lock/ --no-history -o {form}")


def serve(shell: Shell) -> None:
    """Serve pages, metrics and documents, until SIGTERM."""
    name = "?name=%2Fmy-lock%2Fbackup"
    paths = {
        "metrics": "metrics",
        "page": "",
        "lock": f"locks/{name}",
        "document": f"api/v1/locks{name}",
        "events": "api/v1/events",
        "refused": "nope",
    }
    with visitor(shell, paths, after_s=35.0):  # long enough for the deadlock to stand
        shell.run("end", "lockdoctor serve /my-lock/ --no-history --listen 127.0.0.1:0")


def check(shell: Shell) -> None:
    """Report to a monitoring system, to files, and as a message; one cluster of two is away."""
    with http_sink() as sink, pytest.MonkeyPatch.context() as patch:
        patch.setenv("LOCKDOCTOR_NOTIFY", f"webhook+{sink.url}/locks")
        shell.run("message", "lockdoctor check /my-lock/backup")
        shell.run("message", "lockdoctor check /my-lock/backup --output json=check.json")
        for document in sink.take():
            shell.add("message", "POST /locks", readable(json.dumps(document)))
    shell.show("json", "check.json")
    shell.run("prometheus", "lockdoctor check /my-lock/ --label dc=ams1 -o prometheus")
    shell.run("limits", "lockdoctor check /my-lock/invoices -w waiters=0 -c locks=5 --no-history")
    shell.run("limits", "lockdoctor check /leader/ --first-run-unknown")
    shell.run("limits", "lockdoctor check /leader/ --quiet --no-history")
    Path("lockdoctor.toml").write_text(CLUSTERS, encoding="utf-8")
    for form in ("nagios", "table", "json"):
        shell.run("clusters", f"lockdoctor check /leader/ --all-clusters --no-sessions -o {form}")


def init(shell: Shell) -> None:
    """Print the tables, answer the questions, and find nothing left to add."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(cron_line, "find_program", lambda: ["/opt/bin/lockdoctor"])
        patch.setattr(cron_line, "MAIL_PATH", "/nonexistent")
        patch.setattr(cron_line, "state_directory", lambda _: Path.cwd() / "state")
        shell.run("printed", "lockdoctor init /my-lock/ --endpoints 10.0.1.1:2379")
        shell.run("asked", "lockdoctor init /my-lock/mail/", typed="j\n6h\ny\n")
        shell.run("asked", "lockdoctor init /my-lock/mail/ --write")
    shell.add("asked", "--- lockdoctor.toml", Path("lockdoctor.toml").read_text(encoding="utf-8"))
    for name, page in shell.pages.items():
        shell.pages[name] = page.replace(str(Path.cwd()), "/srv")


def history(shell: Shell) -> None:
    """List, show, copy and prune what runs stored; compare the clusters of all checks."""
    shell.run("runs", "lockdoctor history runs")
    shell.run("changes", "lockdoctor history changes")
    shell.run("fleet", "lockdoctor fleet")
    for _ in range(3):
        shell.run("checks", "lockdoctor check /my-lock/ --max-hold 5m")
    for form in ("table", "json"):
        shell.run("runs", f"lockdoctor history runs -o {form}")
        shell.run("lock", f"lockdoctor history show /my-lock/orders -o {form}")
        shell.run("fleet", f"lockdoctor fleet -o {form}")
    shell.run("fleet_html", "lockdoctor fleet --html fleet.html")
    shell.show("fleet_html", "fleet.html")
    shell.run("export", "lockdoctor history export")
    shell.run("copy", "lockdoctor history copy history.sqlite3 copy.sqlite3")
    shell.run("copy", "lockdoctor history copy history.sqlite3 again.sqlite3 -o json")
    shell.run("prune", "lockdoctor history prune --older-than 58m")
    shell.run("prune", "lockdoctor history prune -o json")


def selfcheck(shell: Shell) -> None:
    """Try what a scan needs."""
    shell.run("fine", "lockdoctor selfcheck /my-lock/")
    shell.run("json", "lockdoctor selfcheck /my-lock/ -o json")


def _quoted(name: bytes) -> str:
    return "'" + name.decode("utf-8", "surrogateescape").replace("'", "'\\''") + "'"


STORIES = (scan, scan_alone, show, watch, serve, check, init, history, selfcheck)
