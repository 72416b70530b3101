"""The addresses behind a proxy: how people write them, and what is left of a path."""

from __future__ import annotations

import pytest
import typer

from lockdoctor.cli import main
from lockdoctor.serve.public_url import PublicUrl, parse_public_url, without_path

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
def test_addresses_as_people_write_them(text: str, host: str, path: str) -> None:
    """A URL, or a name with or without a path."""
    assert parse_public_url(text) == PublicUrl(host, path)


@pytest.mark.parametrize("text", ["", "/locks", "https://", "http://a:b@c/", "http://[x/", "a b"])
def test_what_is_no_address(text: str) -> None:
    """The message has an example."""
    with pytest.raises(typer.BadParameter, match="Write it like https://"):
        parse_public_url(text)


def test_the_option_is_repeatable() -> None:
    """Each address counts; without one there is none."""
    words = ["serve", "/x", "--public-url", "a.example", "--public-url", "https://b.example/ops/"]

    assert getattr(main._parse(words), "keywords", {})["flags"].public_url == [*URLS[:2]]
    assert getattr(main._parse(words[:2]), "keywords", {})["flags"].public_url == []


def test_a_path_of_the_server_itself() -> None:
    """A proxy that removes its own path would make the two the same."""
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
def test_what_is_left_of_a_path(path: str, raw: bytes, left: tuple[str, bytes] | None) -> None:
    """The longest path counts, and names keep their encoded slashes."""
    assert without_path(path, raw, URLS) == left
