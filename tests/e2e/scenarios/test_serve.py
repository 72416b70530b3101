"""`lockdoctor serve` as a subprocess, with a real etcd and real signals."""

import json
import re
import signal
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.benchmarks.writes import take_locks
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer

pytestmark = [pytest.mark.etcd]

WITHIN_S = 60.0


class Serving:
    """A running `lockdoctor serve` process."""

    def __init__(self, *args: str, log: Path) -> None:
        self._log = log
        with log.open("w") as out:
            self.process = subprocess.Popen(
                [*PROGRAM, "serve", "--listen", "127.0.0.1:0", *args], stderr=out
            )
        self.wait_until(lambda: "Serving" in self.log)
        self._url = re.findall(r"http://\S+:\d+", self.log)[0]

    @property
    def log(self) -> str:
        """Return the process's stderr so far."""
        return self._log.read_text()

    def get(self, path: str) -> str:
        """Return the response body for a path, or an empty string on an HTTP error."""
        try:
            with urllib.request.urlopen(self._url + path, timeout=WITHIN_S) as response:  # noqa: S310  # our own server
                text: str = response.read().decode()
                return text
        except urllib.error.HTTPError as error:
            with error:
                return ""

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition, and fail if the process exits first."""
        deadline = time.monotonic() + WITHIN_S
        while not condition():
            assert self.process.poll() is None, self.log
            assert time.monotonic() < deadline, self.log
            time.sleep(0.1)


@pytest.fixture
def config(etcd: EtcdServer, prefix: bytes, tmp_path: Path) -> Path:
    """A config with two clusters, one of them unreachable."""
    file = tmp_path / "lockdoctor.toml"
    file.write_text(
        f'[clusters.prod]\nendpoints = ["{etcd.address}"]\n'
        '[clusters.dead]\nendpoints = ["127.0.0.1:1"]\n'
        f'[[prefix]]\nprefix = "{prefix.decode()}"\n'
    )
    return file


@pytest.fixture
def serving(config: Path, tmp_path: Path) -> Iterator[Serving]:
    history = f"--history={tmp_path}/history.sqlite3"
    server = Serving("--all-clusters", "--config", str(config), history, log=tmp_path / "log")
    yield server
    server.process.kill()
    server.process.wait()


@pytest.mark.parametrize("url", ["", "slack://secret"])
def test_serve_warns_that_it_ignores_a_notification_url(
    url: str, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest
) -> None:
    monkeypatch.setenv("LOCKDOCTOR_NOTIFY", url)
    log = request.getfixturevalue("serving").log

    assert ("`serve` sends no notifications" in log) == bool(url)
    assert "secret" not in log


def test_serve_exports_locks_reloads_config_and_stops_on_sigterm(
    serving: Serving, config: Path, etcd: EtcdServer, prefix: bytes
) -> None:
    take_locks(etcd.address, prefix, 3)
    held = f'lockdoctor_held{{cluster="prod",prefix="{prefix.decode()}"}} 3.0'
    serving.wait_until(lambda: held in serving.get("/metrics"))
    assert len(json.loads(serving.get("/api/v1/report?cluster=prod"))["locks"]) == 3
    assert 'lockdoctor_up{cluster="dead"} 0.0' in serving.get("/metrics")
    assert "dead: Cannot reach etcd" in serving.log

    text = config.read_text()
    config.write_text("[nonsense]")
    serving.process.send_signal(signal.SIGHUP)
    reloaded = "lockdoctor_config_last_reload_successful"
    serving.wait_until(lambda: f"{reloaded} 0.0" in serving.get("/metrics"))
    assert held in serving.get("/metrics")
    assert "Reload failed" in serving.log

    config.write_text(text.replace("dead", "gone"))
    serving.wait_until(lambda: f"{reloaded} 1.0" in serving.get("/metrics"))
    assert 'cluster="dead"' not in serving.get("/metrics").partition("lockdoctor_hold")[0]
    assert held in serving.get("/metrics")

    serving.process.send_signal(signal.SIGTERM)
    assert serving.process.wait(WITHIN_S) == 130
    assert "Traceback" not in serving.log
