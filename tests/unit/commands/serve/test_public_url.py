"""`--public-url`: parsing, and stripping the proxy's path prefix from requests."""

import pytest
import typer

from lockdoctor.cli import main
from lockdoctor.commands.serve.public_url import PublicUrl, parse_public_url, strip_public_path

URLS = (PublicUrl("a.example"), PublicUrl("b.example", "/ops"), PublicUrl("b.example", "/ops/db"))


@pytest.mark.parametrize(
    ("text", "host", "path"),
    [
        ("https://ops.example.org/lockdoctor/", "ops.example.org", "/lockdoctor"),
        ("HTTPS://Ops.Example.org:8443", "ops.example.org", ""),
        ("ops.example.org/a/b", "ops.example.org", "/a/b"),
        ("ops.example.org//a%20b/", "ops.example.org", "/a b"),
    ],
)
def test_url_or_bare_host_is_parsed_into_host_and_path(text: str, host: str, path: str) -> None:
    assert parse_public_url(text) == PublicUrl(host, path)


@pytest.mark.parametrize("text", ["", "/locks", "https://", "http://a:b@c/", "http://[x/", "a b"])
def test_invalid_url_error_gives_example(text: str) -> None:
    with pytest.raises(typer.BadParameter, match="Write it like https://"):
        parse_public_url(text)


def test_option_is_repeatable_and_defaults_to_empty() -> None:
    args = ["serve", "/x", "--public-url", "a.example", "--public-url", "https://b.example/ops/"]

    assert getattr(main._parse(args), "keywords", {})["flags"].public_url == [*URLS[:2]]
    assert getattr(main._parse(args[:2]), "keywords", {})["flags"].public_url == []


def test_path_that_collides_with_route_is_rejected() -> None:
    """It would be ambiguous behind a proxy that strips its path prefix."""
    with pytest.raises(typer.BadParameter, match=r"like https://ops\.example\.org/etcd-locks/"):
        parse_public_url("https://ops.example.org/locks/")


@pytest.mark.parametrize(
    ("path", "raw", "left"),
    [
        ("/ops/", b"/ops/", ("/", b"/")),
        ("/ops", b"/ops", ("", b"")),
        ("/ops/db/x", b"/%6fps/db/x", ("/x", b"/x")),
        ("/ops/api//a", b"/ops/api/%2Fa", ("/api//a", b"/api/%2Fa")),
        ("/opsx", b"/opsx", None),
        ("/", b"/", None),
    ],
)
def test_longest_prefix_is_stripped_and_encoded_slashes_are_kept(
    path: str, raw: bytes, left: tuple[str, bytes] | None
) -> None:
    assert strip_public_path(path, raw, URLS) == left
