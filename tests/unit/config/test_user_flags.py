"""The flags that a suggested command repeats, so that a paste reaches the same cluster."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from lockdoctor.analysis.notes import NO_USER_FLAGS, UserFlags
from lockdoctor.cli import main
from lockdoctor.config.connection import (
    connection_settings,
    from_environment,
    from_flags,
    user_flags_of,
)
from lockdoctor.options.cluster import ConnectionFlags
from lockdoctor.options.run import ScanFlags


def given(environ: dict[str, str] | None = None, **flags: Any) -> UserFlags:
    connection, environ = ConnectionFlags(**flags), environ or {}
    settings = connection_settings([from_flags(connection), from_environment(environ)], None)
    return user_flags_of(connection, settings, environ)


def test_nothing_was_given() -> None:
    """The environment says where etcd is: to the next command, too."""
    assert given() == NO_USER_FLAGS
    assert given({"ETCDCTL_ENDPOINTS": "a:1,b:2"}).lockdoctor == ()
    assert given({"ETCDCTL_ENDPOINTS": "a:1,b:2"}).etcdctl == ()


def test_another_reader_gets_what_the_environment_has() -> None:
    """A command in a ticket must not reach the cluster of its reader's shell."""
    found = given({"ETCDCTL_ENDPOINTS": "a:1", "ETCDCTL_USER": "ops:secret"}).for_others()

    assert found.lockdoctor == found.etcdctl == ("--endpoints", "a:1", "--user", "ops")


def test_what_was_given_is_repeated() -> None:
    """Both programs know these flags."""
    found = given({"ETCDCTL_ENDPOINTS": "other:1"}, endpoints="a:1, b:2", cacert="ca.pem")

    assert found.lockdoctor == ("--endpoints", "a:1, b:2", "--cacert", "ca.pem")
    assert found.etcdctl == ("--endpoints", "a:1,b:2", "--cacert", "ca.pem")


def test_a_password_is_never_repeated() -> None:
    """In no form; the next command asks for it, or reads its file."""
    for found in (given(user="ops:secret"), given(user="ops", password="secret")):
        assert found.lockdoctor == found.etcdctl == ("--user", "ops")
        assert "secret" not in repr(found)


def test_switches_and_durations() -> None:
    """In the form in which the program reads them."""
    words = given(
        insecure_skip_tls_verify=True, insecure_transport=False, dial_timeout_s=90.0
    ).lockdoctor

    assert words == (
        "--insecure-skip-tls-verify",
        "--insecure-transport=false",
        "--dial-timeout",
        "90s",
    )
    assert callable(main._parse(["scan", "--prefix", "/a", *words]))


def test_files_and_the_name_of_the_cluster() -> None:
    """Etcdctl gets the addresses, as it reads no lockdoctor.toml."""
    flags = ScanFlags(config=Path("x.toml"), cluster="lab", history=Path("h.sqlite3"))
    settings = connection_settings([{"endpoints": ("lab:1",), "cacert": "lab.pem"}], None)
    found = user_flags_of(flags, settings, {})

    assert found.lockdoctor == ("--config", "x.toml", "--cluster", "lab", "--history", "h.sqlite3")
    assert found.etcdctl == ("--endpoints", "lab:1", "--cacert", "lab.pem")
