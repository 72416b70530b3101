"""Tests for merging flags, environment variables and the config file."""

import io
from pathlib import Path

import pytest

from lockdoctor.config.file import Config
from lockdoctor.core.locks.policy import ConfigTable, Thresholds
from lockdoctor.errors import ConfigError
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.run import ScanFlags
from lockdoctor.runtime.terminal import should_use_color
from lockdoctor.scan.prepare import build_scan_request, prepare_run, resolve_connection_settings
from lockdoctor.scan.request import ScanMode

PROD = {"endpoints": ("prod:1",), "cacert": "prod.pem"}
FILE = Config(
    file=Path("lockdoctor.toml"),
    connection={"endpoints": ("file:1",), "cacert": "file.pem"},
    clusters={"prod": PROD},
    tables=(ConfigTable(b"/jobs/", {"max_hold_s": 60, "max_wait_s": 61}),),
)
ENVIRON = {"ETCDCTL_ENDPOINTS": "env:1", "ETCDCTL_DIAL_TIMEOUT": "3s"}


def test_flag_overrides_environment_and_environment_overrides_file() -> None:
    settings = resolve_connection_settings(ConnectionFlags(dial_timeout_s=1.0), FILE, ENVIRON)

    assert settings.endpoints == ("env:1",)
    assert settings.cacert == "file.pem"
    assert settings.dial_timeout_s == 1


V2_VARIABLES = [
    ("ETCDCTL_CA_FILE", "ETCDCTL_CACERT"),
    ("ETCDCTL_CERT_FILE", "ETCDCTL_CERT"),
    ("ETCDCTL_ENDPOINT", "ETCDCTL_ENDPOINTS"),
    ("ETCDCTL_KEY_FILE", "ETCDCTL_KEY"),
    ("ETCDCTL_PEERS", "ETCDCTL_ENDPOINTS"),
    ("ETCDCTL_USERNAME", "ETCDCTL_USER"),
]


@pytest.mark.parametrize(("old", "new"), V2_VARIABLES)
def test_v2_variable_is_refused_with_its_replacement(old: str, new: str) -> None:
    with pytest.raises(ConfigError, match=rf"^{old} .* Set {new} instead"):
        resolve_connection_settings(ConnectionFlags(), Config(), {old: "old:1"})


def test_v2_variables_that_are_overridden_or_empty_are_silently_ignored() -> None:
    environ = {"ETCDCTL_ENDPOINT": "old:1", "ETCDCTL_CA_FILE": "old.pem", "ETCDCTL_USERNAME": ""}
    warnings: list[str] = []

    settings = resolve_connection_settings(
        ConnectionFlags(), FILE, ENVIRON | environ, warnings.append
    )

    assert (settings.endpoints, settings.cacert, warnings) == (("env:1",), "file.pem", [])


@pytest.mark.parametrize(("api", "warning_count"), [("2", 1), ("3", 0), ("", 0)])
def test_etcdctl_api_other_than_3_only_warns(api: str, warning_count: int) -> None:
    """Old shell profiles still set it."""
    warnings: list[str] = []

    resolve_connection_settings(ConnectionFlags(), Config(), {"ETCDCTL_API": api}, warnings.append)

    assert len(warnings) == warning_count


def test_named_cluster_overrides_endpoints_from_environment() -> None:
    settings = resolve_connection_settings(ConnectionFlags(cluster="prod"), FILE, ENVIRON)

    assert settings.endpoints == ("prod:1",)
    assert settings.cacert == "prod.pem"
    assert settings.dial_timeout_s == 3


def test_endpoints_flag_overrides_named_cluster() -> None:
    settings = resolve_connection_settings(
        ConnectionFlags(cluster="prod", endpoints="flag:1"), FILE, {}
    )

    assert settings.endpoints == ("flag:1",)


def test_missing_password_without_terminal_is_an_error() -> None:
    with pytest.raises(ConfigError, match="No password for the user 'ops'"):
        resolve_connection_settings(ConnectionFlags(user="ops"), Config(), {})


def test_request_uses_config_file_where_no_flag_overrides_it() -> None:
    request = build_scan_request(prepare_run(ScanFlags(max_hold_s=7.0), ScanMode.SCAN, FILE))

    assert request.prefixes == (b"/jobs/",)
    assert request.window_s == 60
    assert request.scans_sessions
    assert request.policy.thresholds_for(b"/jobs/a") == Thresholds(max_hold_s=7, max_wait_s=61)


def test_request_is_built_from_flags_without_config_file() -> None:
    flags = ScanFlags(prefix=["/a/"], no_sessions=True, window=0.0)
    request = build_scan_request(prepare_run(flags, ScanMode.SCAN, Config()))

    assert request.prefixes == (b"/a/",)
    assert request.window_s == 0
    assert not request.scans_sessions


class Terminal(io.StringIO):
    """A stream that claims to be a terminal."""

    def isatty(self) -> bool:
        return True


@pytest.mark.parametrize(
    ("out", "environ", "color"),
    [
        (Terminal(), {"TERM": "xterm"}, True),
        (Terminal(), {"TERM": "xterm", "NO_COLOR": ""}, True),
        (Terminal(), {"TERM": "xterm", "NO_COLOR": "1"}, False),
        (Terminal(), {"TERM": "dumb"}, False),
        (io.StringIO(), {"TERM": "xterm"}, False),
    ],
)
def test_color_requires_capable_terminal_without_no_color(
    out: io.StringIO,
    environ: dict[str, str],
    color: bool,  # noqa: FBT001
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("os.environ", environ)
    monkeypatch.setattr("rich.console.Console._environ", environ)

    assert should_use_color(out) is color
