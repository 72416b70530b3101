"""Sending notifications: history failures, several clusters and signals."""

import os
import signal
import socket
import subprocess
import sys
import threading
import time
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.commands.check.health import ClusterChecks
from lockdoctor.commands.check.notify.delivery import parse_destination
from lockdoctor.commands.check.notify.notifier import Notifier
from lockdoctor.commands.check.reporter import CheckReporter
from tests.support.factories.checks import a_check_result, a_healthy_lock, a_leak, some_clusters
from tests.support.http_sink import Sink, http_sink
from tests.support.scan.cron_jobs import a_job


def notifier(sink: Sink) -> Notifier:
    return Notifier(
        destinations=[parse_destination(f"webhook+{sink.url}/SECRET")],
        with_unknown=False,
        deadline=time.monotonic() + 10,
    )


def test_history_failure_is_reported_only_if_there_is_a_finding_to_send(tmp_path: Path) -> None:
    history = tmp_path / "history"
    history.mkdir()
    with http_sink() as sink:
        sender = partial(notifier(sink).send, a_job(tmp_path, fallback=history), cluster="ams1")
        assert sender(a_check_result(a_healthy_lock())) == []
        (problem,) = sender(a_check_result(a_leak()))

    assert problem.startswith("cannot notify webhook 127.0.0.1:")
    assert "SECRET" not in problem
    assert sink.posts == []


def test_each_cluster_gets_own_message_across_runs(tmp_path: Path) -> None:
    """A run sends only a few messages, worst first, and leaves the rest to later runs."""
    checks = some_clusters()
    names = [*checks.by_name, *(f"c{number}" for number in range(12))]
    job = a_job(tmp_path, clusters={name: name for name in names})
    with http_sink() as sink:
        sender = partial(notifier(sink).send, job, cluster="")
        assert sender(checks) == []
        assert [payload["cluster"] for payload in sink.take()] == ["fra1"]
        many = {f"c{number}": a_check_result(a_leak()) for number in range(12)}
        for _ in range(3):
            assert sender(ClusterChecks(by_name=many, took_s=1)) == []

    names = [payload["cluster"] for payload in sink.take()]
    assert names == [f"c{number}" for number in range(12)]


def test_two_signals_during_send_still_print_result(tmp_path: Path) -> None:
    """`timeout` sends two signals at once."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        url = f"webhook+http://127.0.0.1:{silent.getsockname()[1]}"
        args = ["check", "/a", "--endpoints=127.0.0.1:1", "--notify-unknown", f"--notify={url}"]
        command = [sys.executable, "-m", "lockdoctor", *args, f"--history={tmp_path}/history"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            silent.settimeout(60)
            connection, _ = silent.accept()
            process.send_signal(signal.SIGTERM)
            process.send_signal(signal.SIGINT)
            out, _ = process.communicate(timeout=60)
            connection.close()

    assert process.returncode == 130
    assert out.startswith("LOCKDOCTOR UNKNOWN - Cannot reach etcd")


@pytest.mark.parametrize("is_first_in_scan", [False, True])
@pytest.mark.parametrize("late_signals", [1, 2])
def test_late_signals_do_not_stop_the_output(
    late_signals: int,
    *,
    is_first_in_scan: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    printed, ended = [], threading.Event()

    def hang(*_: object) -> None:
        os.kill(os.getpid(), signal.SIGINT)
        ended.wait(60)

    def write_output(description: str, _render: object) -> None:
        for _ in range(late_signals):
            signal.raise_signal(signal.SIGINT)
        printed.append(description)

    monkeypatch.setattr(Notifier, "_send_all", hang)
    monkeypatch.setattr("lockdoctor.commands.check.reporter.write_output", write_output)
    destination = parse_destination("webhook+http://127.0.0.1:1")
    sender = Notifier(destinations=[destination], with_unknown=False, deadline=0.0)
    reporter = CheckReporter(
        stdout_format="nagios", job=a_job(tmp_path), notifier=None if is_first_in_scan else sender
    )
    with pytest.raises(KeyboardInterrupt):
        reporter.report(a_check_result(a_leak()), by_signal=is_first_in_scan)
    ended.set()

    assert printed == ["the result"]
