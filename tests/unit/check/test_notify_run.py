"""What a check does if it cannot learn what was sent before."""

from __future__ import annotations

import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

from lockdoctor.check.health import ClusterChecks
from lockdoctor.check.notify import Notifier, destination
from tests.support.factories.checks import a_checkup, a_healthy_lock, a_leak, some_clusters
from tests.support.http_sink import Sink, http_sink


def notifier(sink: Sink, history: Path) -> Notifier:
    return Notifier(
        destinations=[destination(f"webhook+{sink.url}/SECRET")],
        history=history,
        cluster="ams1",
        with_unknown=False,
        repeat_s=60.0,
        page_url=None,
        until=time.monotonic() + 10,
    )


def test_a_history_that_fails_concerns_findings_only(tmp_path: Path) -> None:
    """A finding waits for the next check, which is reported; without one, nothing is missing."""
    history = tmp_path / "history"
    history.mkdir()
    with http_sink() as sink:
        to = notifier(sink, history)
        assert to.send(a_checkup(a_healthy_lock())) == []
        (problem,) = to.send(a_checkup(a_leak()))

    assert problem.startswith("cannot notify webhook 127.0.0.1:")
    assert "SECRET" not in problem
    assert sink.posts == []


def test_each_cluster_has_its_own_message(tmp_path: Path) -> None:
    """With its name; a run sends a few, the worst first, and the next run the others."""
    checks = some_clusters()
    with http_sink() as sink:
        to = notifier(sink, tmp_path / "history")
        assert to.send(checks) == []
        assert [each["cluster"] for each in sink.take()] == ["fra1"]
        many = {f"c{number}": a_checkup(a_leak()) for number in range(12)}
        for _ in range(3):
            assert to.send(ClusterChecks(by_name=many, took_s=1)) == []

    names = [each["cluster"] for each in sink.take()]
    assert names == [f"c{number}" for number in range(12)]


def test_two_signals_lose_no_result(tmp_path: Path) -> None:
    """`timeout` sends two at once, here while a destination does not answer."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"webhook+http://127.0.0.1:{silent.getsockname()[1]}"
        words = ["check", "/a", "--endpoints=127.0.0.1:1", "--notify-unknown", f"--notify={url}"]
        command = [sys.executable, "-m", "lockdoctor", *words, f"--history={tmp_path}/history"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as running:
            silent.settimeout(60)
            connection, _ = silent.accept()
            running.send_signal(signal.SIGTERM)
            running.send_signal(signal.SIGINT)
            out, _ = running.communicate(timeout=60)
            connection.close()

    assert running.returncode == 130
    assert out.startswith("LOCKDOCTOR UNKNOWN - Cannot reach etcd")
