"""Parsing endpoints in the forms that etcdctl accepts."""

import pytest

from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.endpoints import parse_endpoint


@pytest.mark.parametrize(
    ("text", "target", "uses_tls"),
    [
        ("http://10.0.0.1:2379", "dns:///10.0.0.1:2379", False),
        ("https://etcd.example:4001/", "dns:///etcd.example:4001", True),
        ("etcd.example:4001", "dns:///etcd.example:4001", False),
        ("localhost", "dns:///localhost:2379", False),
        ("[::1]:2379", "dns:///[::1]:2379", False),
        ("https://[::1]", "dns:///[::1]:2379", True),
        ("HTTP://10.0.0.1:2379", "dns:///10.0.0.1:2379", False),
        ("Https://etcd.example:2379", "dns:///etcd.example:2379", True),
        ("http://10.0.0.1:2379/v3", "dns:///10.0.0.1:2379", False),
        ("http://10.0.0.1:2379/v3/kv/range", "dns:///10.0.0.1:2379", False),
        ("10.0.0.1:2379/health", "dns:///10.0.0.1:2379", False),
    ],
)
def test_endpoint_forms_parse_to_target_and_tls(text: str, target: str, uses_tls: bool) -> None:  # noqa: FBT001  # a parameter of the test
    endpoint = parse_endpoint(text, bare_uses_tls=False)

    assert (endpoint.target, endpoint.uses_tls, endpoint.text) == (target, uses_tls, text)


def test_tls_default_applies_only_without_a_scheme() -> None:
    assert parse_endpoint("a:1", bare_uses_tls=True).uses_tls
    assert not parse_endpoint("http://a:1", bare_uses_tls=True).uses_tls


def test_with_scheme_builds_a_url() -> None:
    assert parse_endpoint("[::1]:1", bare_uses_tls=False).with_scheme("https") == "https://[::1]:1"


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        *((text, "it like https://10.0.0.1:2379") for text in ("", "http://", "a:port", "a:99999")),
        *((text, "it like https://10.0.0.1:2379") for text in ("[::1", "::1:23x")),
        ("tcp://etcd-1:2379", "etcd-1:2379"),
        ("http://etcd-1:2379/etcd", "http://etcd-1:2379"),
        ("http:/etcd-1:2379", "http://etcd-1:2379"),
        ("HTTPS//etcd-1:2379", "https://etcd-1:2379"),
        (":2379", "127.0.0.1:2379"),
        ("2379", "127.0.0.1:2379"),
        ("::1:2379", "[::1]:2379"),
    ],
)
def test_invalid_endpoint_error_suggests_a_fix(text: str, advice: str) -> None:
    with pytest.raises(ConfigError) as refused:
        parse_endpoint(text, bare_uses_tls=False)

    assert str(refused.value) == f"{text!r} is not a valid endpoint. Write {advice}."


def test_default_port_is_shown_when_omitted() -> None:
    shown = [
        parse_endpoint(text, bare_uses_tls=False).display_name for text in ("a", "a:2379", "a:1")
    ]

    assert shown == ["a, port 2379", "a:2379", "a:1"]


@pytest.mark.parametrize("text", ["http://ops:secret@a:1", "ops:secret@a:1", "x://ops:secret@[::1"])
def test_endpoint_with_a_password_is_rejected_without_echoing_it(text: str) -> None:
    """The password would appear in every report, and etcdctl ignores it there anyway."""
    with pytest.raises(ConfigError, match="must not contain a user or password") as refused:
        parse_endpoint(text, bare_uses_tls=False)
    assert "secret" not in str(refused.value)
