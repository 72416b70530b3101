"""Precedence of connection settings: flags, the named cluster, the environment, the config file."""

import os
import threading
from pathlib import Path

import pytest

from lockdoctor.config.connection import (
    ConnectionValues,
    build_connection_settings,
    find_unknown_variables,
    reread_settings,
    settings_from_environment,
    settings_from_flags,
    split_endpoints,
)
from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.settings import ConnectionSettings, SuppliedToken
from lockdoctor.options.cluster import ConnectionFlags


def settings(*sources: ConnectionValues, typed: str | None = None) -> ConnectionSettings:
    return build_connection_settings(sources, None if typed is None else lambda _prompt: str(typed))


def test_defaults_match_etcdctl() -> None:
    defaults = settings({}, {})

    assert defaults.endpoints == ("127.0.0.1:2379",)
    assert (defaults.cacert, defaults.cert, defaults.key, defaults.user, defaults.password) == (
        None,
    ) * 5
    assert (defaults.dial_timeout_s, defaults.command_timeout_s) == (2, 8)


def test_flag_overrides_environment_overrides_file_per_value() -> None:
    merged = settings(
        settings_from_flags(ConnectionFlags(endpoints="flag:1", dial_timeout_s=1.0)),
        settings_from_environment(
            {
                "ETCDCTL_ENDPOINTS": "env:1,env:2",
                "ETCDCTL_CACERT": "env.pem",
                "ETCDCTL_DIAL_TIMEOUT": "9s",
                "ETCDCTL_COMMAND_TIMEOUT": "1m",
            }
        ),
        {"endpoints": ("file:1",), "cacert": "file.pem", "cert": "file.crt", "key": "file.key"},
    )

    assert merged == ConnectionSettings(
        endpoints=("flag:1",),
        cacert="env.pem",
        cert="file.crt",
        key="file.key",
        dial_timeout_s=1,
        command_timeout_s=60,
    )


def test_all_supported_environment_variables_are_read() -> None:
    assert settings_from_environment(
        {
            "ETCDCTL_ENDPOINTS": "a:1, b:2,",
            "ETCDCTL_CACERT": "ca",
            "ETCDCTL_CERT": "crt",
            "ETCDCTL_KEY": "key",
            "ETCDCTL_USER": "ops",
            "LOCKDOCTOR_PASSWORD_FILE": "pw",
            "ETCDCTL_DIAL_TIMEOUT": "500ms",
            "ETCDCTL_COMMAND_TIMEOUT": "1m5s",
            "ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "true",
            "ETCDCTL_INSECURE_TRANSPORT": "false",
            "ETCDCTL_DISCOVERY_SRV": "example.com",
            "ETCDCTL_DISCOVERY_SRV_NAME": "blue",
            "ETCDCTL_INSECURE_DISCOVERY": "0",
            "ETCDCTL_KEEPALIVE_TIME": "10s",
            "ETCDCTL_KEEPALIVE_TIMEOUT": "3s",
            "LOCKDOCTOR_AUTH_TOKEN_FILE": "token",
            "ETCDCTL_API": "3",
        }
    ) == {
        "endpoints": ("a:1", "b:2"),
        "cacert": "ca",
        "cert": "crt",
        "key": "key",
        "user": "ops",
        "password_file": "pw",
        "dial_timeout_s": 0.5,
        "command_timeout_s": 65,
        "insecure_skip_tls_verify": True,
        "insecure_transport": False,
        "discovery_srv": "example.com",
        "discovery_srv_name": "blue",
        "insecure_discovery": False,
        "keepalive_time_s": 10,
        "keepalive_timeout_s": 3,
        "auth_token_file": "token",
    }
    assert settings_from_environment({"ETCDCTL_AUTH_JWT_TOKEN": "hunter2"}) == {
        "auth_jwt_token": "hunter2"
    }
    assert settings_from_environment({"ETCDCTL_PASSWORD": "hunter2"}) == {"password": "hunter2"}


def test_empty_variable_is_treated_as_unset() -> None:
    """This matches etcdctl."""
    assert settings_from_environment({"ETCDCTL_ENDPOINTS": "", "ETCDCTL_USER": ""}) == {}


def test_empty_user_flag_overrides_environment() -> None:
    merged = settings(
        settings_from_flags(ConnectionFlags(user="")),
        settings_from_environment({"ETCDCTL_USER": "ops:hunter2"}),
    )

    assert merged.user is None


def test_invalid_duration_error_names_variable() -> None:
    with pytest.raises(ConfigError, match=r"^ETCDCTL_DIAL_TIMEOUT: '5' has no unit"):
        settings_from_environment({"ETCDCTL_DIAL_TIMEOUT": "5"})


@pytest.mark.parametrize("flags", [ConnectionFlags(endpoints=""), ConnectionFlags(endpoints=", ,")])
def test_empty_endpoint_list_is_rejected(flags: ConnectionFlags) -> None:
    with pytest.raises(ConfigError, match=r"^The list of endpoints is empty"):
        settings_from_flags(flags)


def test_endpoints_are_split_at_commas_semicolons_and_whitespace() -> None:
    assert split_endpoints("http://a:1, [::1]:2379 ,b") == ("http://a:1", "[::1]:2379", "b")
    assert split_endpoints("a:1;b:2 c :3\nhttp:// d:4,;") == ("a:1", "b:2", "c:3", "http://d:4")
    assert split_endpoints("\"a:1\",'b:2'") == ("a:1", "b:2")


def test_user_and_password_are_split_at_first_colon() -> None:
    merged = settings(settings_from_flags(ConnectionFlags(user="ops:a:b")))

    assert (merged.user, merged.password) == ("ops", "a:b")


def test_user_keeps_colon_if_password_is_separate() -> None:
    """This matches etcdctl."""
    merged = settings(settings_from_flags(ConnectionFlags(user="ops:a", password="b")))

    assert (merged.user, merged.password) == ("ops:a", "b")


def test_user_flag_combines_with_password_variable() -> None:
    merged = settings(
        settings_from_flags(ConnectionFlags(user="ops")),
        settings_from_environment({"ETCDCTL_PASSWORD": "x"}),
    )

    assert (merged.user, merged.password) == ("ops", "x")


def test_password_of_another_user_is_not_used() -> None:
    flags = settings_from_flags(ConnectionFlags(user="ops"))
    environ = settings_from_environment({"ETCDCTL_USER": "root:hunter2"})

    assert settings(flags, environ, typed="mine").password == "mine"
    with pytest.raises(ConfigError, match=r"^No password for the user 'ops'"):
        settings(flags, environ)


def test_first_line_of_password_file_overrides_password_variable(tmp_path: Path) -> None:
    file = tmp_path / "pw"
    file.write_bytes(b"s\xc3\xa9cret \r\nsecond line\n")
    merged = settings(
        settings_from_flags(ConnectionFlags(user="ops", password_file=str(file))),
        settings_from_environment({"ETCDCTL_PASSWORD": "x"}),
    )

    assert merged.password == "sécret "


@pytest.mark.parametrize(("content", "expected"), [("new\n", "new"), ("", "old"), (None, "old")])
def test_reread_password_changes_only_if_its_file_has_one(
    tmp_path: Path, content: str | None, expected: str
) -> None:
    file = tmp_path / "pw"
    file.write_text("old")
    before = settings({"user": "ops", "password_file": str(file)})
    file.unlink()
    if content is not None:
        file.write_text(content)

    assert reread_settings(before).password == expected


def test_password_pipe_is_not_reread(tmp_path: Path) -> None:
    pipe = tmp_path / "pw"
    os.mkfifo(pipe)
    threading.Thread(target=pipe.write_text, args=("once",), daemon=True).start()

    assert reread_settings(settings({"user": "ops", "password_file": str(pipe)})).password == "once"


def test_password_flag_overrides_password_file_variable() -> None:
    merged = settings(
        settings_from_flags(ConnectionFlags(user="ops:x")),
        settings_from_environment({"LOCKDOCTOR_PASSWORD_FILE": "nowhere"}),
    )

    assert merged.password == "x"


def test_password_and_password_file_in_one_source_are_rejected() -> None:
    with pytest.raises(ConfigError, match=r"^Both a password and"):
        settings_from_flags(ConnectionFlags(user="ops", password="x", password_file="y"))


def test_missing_password_is_prompted_for() -> None:
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return "typed"

    merged = build_connection_settings([settings_from_flags(ConnectionFlags(user="ops"))], ask)

    assert merged.password == "typed"
    assert prompts == ["Password for etcd user ops: "]


@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        (None, "Cannot read the password file"),
        (b"\n", "The first line of the password file"),
        (b"\xffhunter2", "is not UTF-8 text"),
    ],
)
def test_invalid_password_file_error_names_file_and_hides_content(
    tmp_path: Path, content: bytes | None, complaint: str
) -> None:
    file = tmp_path / "pw"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(ConfigError, match=complaint) as raised:
        settings(settings_from_flags(ConnectionFlags(user="ops", password_file=str(file))))

    assert str(file) in str(raised.value)
    assert "hunter2" not in str(raised.value)


@pytest.mark.parametrize("flags", [ConnectionFlags(cert="c"), ConnectionFlags(key="k")])
def test_cert_without_key_or_key_without_cert_is_rejected(flags: ConnectionFlags) -> None:
    with pytest.raises(ConfigError, match=r"^A client certificate needs its key"):
        settings(settings_from_flags(flags))


def test_boolean_flags_override_environment_even_when_false() -> None:
    merged = settings(
        {"insecure_skip_tls_verify": False, "insecure_transport": True},
        settings_from_environment(
            {"ETCDCTL_INSECURE_SKIP_TLS_VERIFY": "1", "ETCDCTL_INSECURE_TRANSPORT": "false"}
        ),
    )
    assert not merged.insecure_skip_tls_verify
    assert merged.insecure_transport
    assert not settings({"insecure_transport": False}).insecure_transport


@pytest.mark.parametrize(
    ("given", "bare_is_tls"),
    [
        ({}, False),
        ({"insecure_transport": False}, True),
        ({"insecure_skip_tls_verify": True}, True),
        ({"cacert": "ca"}, True),
    ],
)
def test_endpoint_without_scheme_uses_tls_if_any_tls_option_is_set(
    given: ConnectionValues, *, bare_is_tls: bool
) -> None:
    """This matches etcdctl."""
    assert settings(given).uses_tls is bare_is_tls


def test_token_overrides_user_unless_user_has_higher_precedence() -> None:
    token = settings_from_environment(
        {"ETCDCTL_AUTH_JWT_TOKEN": "t", "ETCDCTL_USER": "ops:hunter2"}
    )
    user = settings_from_flags(ConnectionFlags(user="ops:x"))
    file = settings_from_flags(ConnectionFlags(auth_token_file="f"))

    assert (settings(token).token, settings(token).user) == (SuppliedToken(token="t"), None)
    assert (settings(user, token).token, settings(user, token).user) == (None, "ops")
    assert (settings(file, user).token, settings(file, user).user) == (
        SuppliedToken(file="f"),
        None,
    )
    assert settings(file, token).token == SuppliedToken(file="f")


def test_empty_flag_clears_token_but_not_user() -> None:
    token = settings_from_environment({"ETCDCTL_AUTH_JWT_TOKEN": "t"})
    user = settings_from_flags(ConnectionFlags(user="ops:x"))

    assert settings(settings_from_flags(ConnectionFlags(auth_token_file="")), token).token is None
    assert settings(settings_from_flags(ConnectionFlags(user="")), token).token is None
    assert settings(settings_from_flags(ConnectionFlags(auth_token_file="")), user).user == "ops"


def test_token_and_token_file_in_one_source_are_rejected() -> None:
    with pytest.raises(ConfigError, match=r"^Both a token and"):
        settings_from_environment(
            {"ETCDCTL_AUTH_JWT_TOKEN": "t", "LOCKDOCTOR_AUTH_TOKEN_FILE": "f"}
        )


def test_irrelevant_etcdctl_variables_do_not_warn() -> None:
    names = ("DEBUG", "HEX", "WRITE_OUT", "MAX_REQUEST_BYTES", "MAX_RECV_BYTES", "WATCH_KEY")
    environ = dict.fromkeys((f"ETCDCTL_{name}" for name in names), "1")
    other_variables = {
        "ETCDCTL_API": "3",
        "ETCDCTL_ENDPOINTS": "a",
        "OTHER": "x",
        "ETCDCTL_EMPTY": "",
    }

    assert find_unknown_variables(environ | other_variables) == ()


@pytest.mark.parametrize(
    "flags", [ConnectionFlags(user="ops:hunter2"), ConnectionFlags(user="o", password="hunter2")]
)
def test_secrets_are_hidden_in_repr(flags: ConnectionFlags) -> None:
    assert "hunter2" not in repr(flags)
    assert "hunter2" not in repr(settings(settings_from_flags(flags)))
    assert "hunter2" not in repr(settings({"auth_jwt_token": "hunter2"}))
