"""The same flags and config file give every command the same policy, history and job."""

import fcntl
import os
import re
from contextlib import contextmanager
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.reporter import CheckReporter
from lockdoctor.config.file import read_config
from lockdoctor.errors import ConfigError
from lockdoctor.scan.prepare import with_revoke_settings
from lockdoctor.scan.request import ScanMode
from tests.support.commands.incident import open_incident, unwrapped

CONFIG = """
history = "{directory}/shared.sqlite3"
[clusters.prod]
endpoints = ["127.0.0.1:1"]
[[prefix]]
prefix = "/shop/"
max_hold = "5m"
[[lock]]
name = "/shop/export"
cluster = "prod"
max_hold = "6h"
"""

EXECUTORS = {
    "scan --cluster prod": "scan.runner.execute_scan",
    "list --cluster prod": "scan.runner.execute_scan",
    "show /shop/stock --cluster prod": "show.runner.execute_scan",
    "revoke --prefix /shop/ --dry-run --cluster prod": "revoke.runner.execute_scan",
    "init --cluster prod": "init.runner.execute_scan",
    "watch --cluster prod": "watch.runner.stream_live_states",
    "serve --cluster prod": "serve.bootstrap._comparison_key",
    "serve --all-clusters": "serve.bootstrap._comparison_key",
    "check --changes --cluster prod": "check.runner.execute_scan",
    "check --changes --all-clusters": "check.runner.execute_scan_async",
}
"""Each command line, and the first function that gets its run and its request."""

PIPE_DESCRIPTOR = 250
"""Far above the descriptors that other tests open and close, and under macOS's limit of 256."""


@pytest.fixture
def incident(tmp_path, capfd):
    with open_incident(tmp_path, capfd) as incident:
        Path("shop.toml").write_text(CONFIG.format(directory=tmp_path))
        del os.environ["LOCKDOCTOR_HISTORY"]  # the fixture sets and restores it
        yield incident


@contextmanager
def from_pipe():
    """Yield the config as `<(sops -d shop.toml)` does: it can be read once."""
    reader, writer = os.pipe()
    os.write(writer, Path("shop.toml").read_bytes())
    os.close(writer)
    # The config's path is part of a job's ID, and a shell passes the same path on every run. The
    # number from os.pipe() changes whenever anything else in this process closes a file.
    descriptor = fcntl.fcntl(reader, fcntl.F_DUPFD_CLOEXEC, PIPE_DESCRIPTOR)
    os.close(reader)
    try:
        yield f"/dev/fd/{descriptor}"
    finally:
        os.close(descriptor)


def test_every_command_gets_the_same_policy_history_and_job(incident, tmp_path, monkeypatch):
    prepared, jobs = [], []

    def stop(run, request, *_):
        prepared.append((run, request))
        raise ConfigError("stop")

    monkeypatch.setattr(CheckReporter, "report", lambda self, *_, **__: jobs.append(self.job) or 0)
    for line, executor in EXECUTORS.items():
        monkeypatch.setattr(f"lockdoctor.commands.{executor}", stop)
        with from_pipe() as config:
            incident.run(f"{line} --config {config} --max-wait 7s")

    assert len(prepared) == len(EXECUTORS)
    assert {run.mode for run, _ in prepared} == set(ScanMode)
    history = tmp_path / "shared.sqlite3"
    policy = read_config(Path("shop.toml")).for_cluster("prod").build_policy({"max_wait_s": 7.0})
    for run, request in prepared:
        mode = run.mode
        of_mode = replace(policy, is_alerting=mode.is_alerting)
        if mode is ScanMode.REVOKE:
            of_mode = with_revoke_settings(of_mode)
        assert replace(request.policy, named_locks=frozenset()) == of_mode
        assert request.policy.thresholds_for(b"/shop/export").max_hold_s == 6 * 3600
        assert run.history == history
        assert run.settings.endpoints == ("127.0.0.1:1",)
        assert run.user_flags.for_page().lockdoctor[:3] == ("--cluster", "prod", "--config")
        assert "--endpoints" not in run.user_flags.for_page().lockdoctor
    one, among_all = jobs
    assert one.history == among_all.history == history
    assert one.clusters == among_all.clusters
    assert list(one.clusters) == ["prod"]


@pytest.mark.parametrize("command", ["scan --window 0", "check --changes", "selfcheck"])
def test_history_named_in_a_piped_config_is_the_only_one_used(incident, command, tmp_path):
    incident.lock("/shop/stock")
    with from_pipe() as config:
        screen = incident.run(f"{command} --config {config} --no-metrics")

    written = {path.name for path in tmp_path.rglob("*.sqlite3")}
    if command == "selfcheck":
        assert "shared.sqlite3" in "".join(screen.split())
    else:
        assert written == {"shared.sqlite3"}


@pytest.mark.parametrize("is_piped", [True, False])
def test_reload_keeps_a_piped_config_and_reads_a_file_again(incident, monkeypatch, is_piped):
    settings = []

    def reload(first, load):
        Path("shop.toml").write_text("")
        settings.extend(source.settings for s in (first, load()) for source in s.sources.values())
        raise ConfigError("stop")

    monkeypatch.setattr("lockdoctor.commands.serve.runner.Reloader", reload)
    with from_pipe() as pipe:
        incident.run(f"serve /shop/ --config {pipe if is_piped else 'shop.toml'}")

    before, after = settings
    assert (before == after) is is_piped


@pytest.mark.usefixtures("incident")
def test_relative_history_in_a_piped_config_is_skipped_with_a_warning():
    Path("shop.toml").write_text('history = "shared.sqlite3"')
    with from_pipe() as config:
        piped = read_config(Path(config))

    assert (piped.history, len(piped.warnings)) == (None, 1)
    assert read_config(Path("shop.toml")).history == Path("shared.sqlite3")


@pytest.mark.parametrize(
    ("command", "flags"),
    [
        ("show", ""),
        ("show", "--endpoints 127.0.0.1:1"),
        ("show", "--config shop.toml"),
        ("revoke", "--history h.sqlite3"),
    ],
)
def test_command_suggested_for_an_ended_hold_finds_it_in_the_history(incident, command, flags):
    lease = incident.lock("/shop/stock")
    incident.run(f"scan /shop/ --window 0 {flags}")
    incident.unlock("/shop/stock", lease)

    error = incident.run(f"{command} /shop/stock/{lease:x} {flags}")
    (suggested,) = re.findall(r"To see its history: `(.*)`", unwrapped(error))

    assert f"{lease:x}" in incident.run(suggested)
    assert incident.status == 0


def test_saved_plan_is_executed_although_the_history_is_another_programs_file(incident):
    lease = incident.lock("/shop/stock")
    incident.run("revoke /shop/stock --force --window 0 --plan plan.json")
    Path("notes.txt").write_text("not a history")

    incident.run("revoke --from-plan plan.json --yes --history notes.txt")

    assert incident.status == 0
    assert lease not in incident.cluster.lease_ids
    assert Path("notes.txt").read_text() == "not a history"


def test_init_keeps_a_piped_config_in_the_cron_line_and_does_not_offer_to_write_it(incident):
    incident.lock("/shop/stock")
    with from_pipe() as config:
        piped = unwrapped(incident.run(f"init --config {config} --no-metrics"))
    from_file = unwrapped(incident.run("init --config shop.toml --no-metrics"))

    assert " --config FILE " in piped
    assert "--write" not in piped
    assert f" --config {Path('shop.toml').absolute()} " in from_file
