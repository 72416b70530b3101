"""The flags that a suggested command repeats, so that a paste reaches the same cluster."""

from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli import main
from lockdoctor.config.connection import (
    build_connection_settings,
    settings_from_environment,
    settings_from_flags,
)
from lockdoctor.config.file import Config, read_config
from lockdoctor.config.user_flags import build_user_flags, with_config_flags
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.run import ScanFlags
from lockdoctor.scan.prepare import resolve_connection_settings


def repeated_flags(environ: dict[str, str] | None = None, **flags: Any) -> UserFlags:
    connection, environ = ConnectionFlags(**flags), environ or {}
    settings = build_connection_settings(
        [settings_from_flags(connection), settings_from_environment(environ)], None
    )
    return build_user_flags(connection, settings, environ)


def test_no_flags_are_repeated_if_only_environment_is_set() -> None:
    assert repeated_flags() == NO_USER_FLAGS
    assert repeated_flags({"ETCDCTL_ENDPOINTS": "a:1,b:2"}).lockdoctor == ()
    assert repeated_flags({"ETCDCTL_ENDPOINTS": "a:1,b:2"}).etcdctl == ()


def test_commands_for_others_spell_out_environment_settings() -> None:
    """A command pasted into a ticket must not depend on the reader's environment."""
    repeated = repeated_flags(
        {"ETCDCTL_ENDPOINTS": "a:1", "ETCDCTL_USER": "ops:secret"}
    ).for_other_machine()

    assert repeated.lockdoctor == repeated.etcdctl == ("--endpoints", "a:1", "--user", "ops")


CONFIG = """
[connection]
endpoints = ["a:1"]
insecure_transport = false
[clusters.prod]
endpoints = ["b:2"]
"""


@pytest.mark.parametrize(
    ("flags", "environ", "expected"),
    [
        ({"cluster": "prod"}, {}, "--cluster prod --config FILE"),
        ({"cluster": "prod"}, {"ETCDCTL_ENDPOINTS": "c:3"}, "--cluster prod --config FILE"),
        ({}, {}, "--config FILE"),
        (
            {},
            {"ETCDCTL_ENDPOINTS": "c:3"},
            "--endpoints c:3 --insecure-transport=false",
        ),
        ({"endpoints": "c:3"}, {}, "--endpoints c:3 --insecure-transport=false"),
        ({"endpoints": "a:1"}, {}, "--config FILE"),
        ({}, {"ETCDCTL_ENDPOINTS": "a:1"}, "--config FILE"),
        ({"user": "ops:secret"}, {}, "--config FILE --user ops"),
        ({}, {"ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "false"}, "--config FILE"),
        (
            {"cluster": "prod"},
            {"ETCDCTL_CACERT": "ca.pem"},
            "--cluster prod --config FILE --cacert DIR/ca.pem",
        ),
        (
            {"cluster": "prod", "endpoints": "127.0.0.1:2379"},
            {},
            "--cluster prod --config FILE --endpoints 127.0.0.1:2379",
        ),
    ],
)
def test_page_names_the_cluster_config_and_only_the_settings_that_differ_from_it(
    flags: dict[str, Any],
    environ: dict[str, str],
    expected: str,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    file = Path("lockdoctor.toml")
    file.write_text(CONFIG)
    connection, config = ConnectionFlags(**flags), read_config(file)
    settings = resolve_connection_settings(connection, config, environ)
    repeated = build_user_flags(connection, settings, environ)

    words = with_config_flags(repeated, connection, config, environ).for_page().lockdoctor

    expected = expected.replace("FILE", str(tmp_path / file)).replace("DIR", str(tmp_path))
    assert " ".join(words) == expected


def test_connection_flags_are_repeated_for_lockdoctor_and_etcdctl() -> None:
    repeated = repeated_flags(
        {"ETCDCTL_ENDPOINTS": "other:1"}, endpoints="a:1, b:2", cacert="ca.pem"
    )

    assert repeated.lockdoctor == ("--endpoints", "a:1, b:2", "--cacert", "ca.pem")
    assert repeated.etcdctl == ("--endpoints", "a:1,b:2", "--cacert", "ca.pem")


def test_password_is_never_repeated() -> None:
    for repeated in (
        repeated_flags(user="ops:secret"),
        repeated_flags(user="ops", password="secret"),
    ):
        assert repeated.lockdoctor == repeated.etcdctl == ("--user", "ops")
        assert "secret" not in repr(repeated)


def test_repeated_booleans_and_durations_parse_again() -> None:
    args = repeated_flags(
        insecure_skip_tls_verify=True, insecure_transport=False, dial_timeout_s=90.0
    ).lockdoctor

    assert args == (
        "--insecure-skip-tls-verify",
        "--insecure-transport=false",
        "--dial-timeout",
        "90s",
    )
    assert callable(main._parse(["scan", "--prefix", "/a", *args]))


def test_named_cluster_is_expanded_for_etcdctl() -> None:
    flags = ScanFlags(config=Path("x.toml"), cluster="lab", history=Path("h.sqlite3"))
    settings = build_connection_settings([{"endpoints": ("lab:1",), "cacert": "lab.pem"}], None)
    repeated = build_user_flags(flags, settings, {})

    assert repeated.lockdoctor == (
        "--config",
        "x.toml",
        "--cluster",
        "lab",
        "--history",
        "h.sqlite3",
    )
    assert repeated.etcdctl == ("--endpoints", "lab:1", "--cacert", "lab.pem")


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("/dev/fd/63", "FILE"),
        ("/proc/self/fd/11", "FILE"),
        ("/dev/stdin", "FILE"),
        ("/run/secrets/etcd", "/run/secrets/etcd"),
        ("/dev/stdin.d/etcd", "/dev/stdin.d/etcd"),
    ],
)
def test_file_that_only_this_process_can_read_is_repeated_as_a_placeholder(path, expected):
    settings = build_connection_settings([], None)
    flags = ConnectionFlags(config=Path(path), password_file=path)

    given = build_user_flags(flags, settings, {})

    repeated = with_config_flags(given, flags, Config(file=flags.config), {})

    assert repeated.lockdoctor == ("--config", expected, "--password-file", expected)
    assert repeated.for_page().lockdoctor == ("--config", expected)
