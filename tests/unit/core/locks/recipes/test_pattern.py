"""Key patterns: parsing them, and splitting keys into placeholder values."""

import contextlib
import string

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.recipes.pattern import (
    LEASE,
    KeyPattern,
    PatternError,
    Placeholder,
    parse_pattern,
)

SEGMENT = st.binary(min_size=1, max_size=6).filter(lambda raw: b"/" not in raw)
VALUES = {
    "segment": SEGMENT,
    "path": st.binary(max_size=12),
    "hex": st.from_regex(rb"[0-9a-f]{1,12}", fullmatch=True),
    "dec": st.from_regex(rb"[0-9]{1,12}", fullmatch=True),
    "uuid": st.uuids().map(lambda value: str(value).encode()),
    "ns": st.integers(10**18, 10**19 - 1).map(lambda number: b"%d" % number),
    "read|write": st.sampled_from([b"read", b"write"]),
}
LITERAL = st.text(string.ascii_lowercase + ".-_@", max_size=4)


@st.composite
def patterns(draw: st.DrawFn) -> tuple[KeyPattern, dict[str, bytes]]:
    """Generate a valid pattern and a value for each of its placeholders."""
    parts: list[str] = []
    values: dict[str, bytes] = {}
    has_path = False
    for number in range(draw(st.integers(1, 5))):
        kind = draw(st.sampled_from([*VALUES, "none"]))
        if kind == "none" or (kind == "path" and has_path):
            parts.append(draw(LITERAL))
            continue
        has_path |= kind == "path"
        name = f"p{number}"
        values[name] = draw(VALUES[kind])
        parts.append(f"{draw(LITERAL)}{{{name}:{kind}}}{draw(LITERAL)}")
    return parse_pattern("/" + "/".join(parts)), values


def _key(pattern: KeyPattern, values: dict[str, bytes]) -> bytes:
    """Fill in the pattern's placeholders to build a key."""
    return b"".join(
        part.encode() if isinstance(part, str) else values[part.name] for part in pattern.parts
    )


@given(patterns())
def test_key_built_from_pattern_splits_into_same_values(
    example: tuple[KeyPattern, dict[str, bytes]],
) -> None:
    pattern, values = example
    match = pattern.split(_key(pattern, values))

    assert match is not None
    assert match.groupdict() == values


@given(patterns(), st.binary(max_size=30))
def test_matched_values_rebuild_same_key(
    example: tuple[KeyPattern, dict[str, bytes]], key: bytes
) -> None:
    match = example[0].split(key)

    assert match is None or _key(example[0], match.groupdict()) == key


@given(st.text(alphabet="{}/:|abc lock\n\x00é", max_size=20))
def test_parsing_arbitrary_text_raises_only_pattern_error(text: str) -> None:
    with contextlib.suppress(PatternError):
        parse_pattern(text)


@pytest.mark.parametrize(
    ("pattern", "key", "parts"),
    [
        ("/jobs/{lock}/{lease:hex}", b"/jobs/a/7f", {"lock": b"a", "lease": b"7f"}),
        ("/jobs/{lock}/{lease}", b"/jobs/a/-7", {"lock": b"a", "lease": b"-7"}),
        ("{lock:path}/{lease:dec}", b"/a//b/70", {"lock": b"/a//b", "lease": b"70"}),
        ("{lock:path}/{lease:hex}", b"/7", {"lock": b"", "lease": b"7"}),
        ("/a/{rest}", b"/a/", {"rest": b""}),
        ("/a/{rest}", b"/a/b\n/c", {"rest": b"b\n/c"}),
        ("/a.b/{n}", b"/a.b/\xff", {"n": b"\xff"}),
        ("/{m:read|write}/x", b"/read/x", {"m": b"read"}),
    ],
)
def test_matching_key_is_split_into_placeholders(
    pattern: str, key: bytes, parts: dict[str, bytes]
) -> None:
    match = parse_pattern(pattern).split(key)

    assert match is not None
    assert match.groupdict() == parts


@pytest.mark.parametrize(
    ("pattern", "key"),
    [
        ("/jobs/{lock}/{lease:hex}", b"/jobs/a/b/7f"),
        ("/jobs/{lock}", b"/jobs/"),
        ("/jobs/{lock}", b"/jobs/a\x00/"),
        ("/jobs/{lock}", b"x/jobs/a"),
        ("/a.b/{n}", b"/axb/1"),
        ("/{m:read|write}/x", b"/reading/x"),
        ("/{n:dec}", "/٣".encode()),
        ("/{lock}/{lease:dec}", b"/a/070"),
    ],
)
def test_non_matching_key_returns_none(pattern: str, key: bytes) -> None:
    assert parse_pattern(pattern).split(key) is None


@pytest.mark.parametrize(
    ("pattern", "reason"),
    [
        ("", "must not be empty. Describe the whole key, like /jobs/{lock}/{lease:hex}"),
        ("/a/{lock", "unmatched brace. A placeholder is {name} or {name:type}"),
        ("/a/{{lock}}", "unmatched brace. A placeholder is {name} or {name:type}"),
        (
            "/a/{}",
            "{} has an invalid name. Use lowercase letters, digits and _",
        ),
        (
            "/a/{Lock}",
            "{Lock} has an invalid name. Use lowercase letters, digits and _",
        ),
        (
            "/a/{lock:int}",
            (
                "{lock:int} has the unknown type 'int'. Use one of segment, path, hex, dec, uuid,"
                " ns, int64, url, or alternatives like read|write"
            ),
        ),
        (
            "/a/{lease:uuid}",
            "{lease:uuid} cannot have the type uuid. Use {lease:hex} or {lease:dec}",
        ),
        ("/{a}/{a}", "{a} appears twice. Give each placeholder its own name"),
        (
            "{a:path}/{b:path}",
            "{a} and {b} can both match slashes. Only one placeholder may be a path",
        ),
        ("/{rest}/x", "{rest} must come last. Use {name:path} elsewhere"),
        (
            "/{a}-{b}",
            ("{a} and {b} could split a key in two ways. Put a / between them"),
        ),
    ],
)
def test_invalid_pattern_error_gives_fix(pattern: str, reason: str) -> None:
    with pytest.raises(PatternError) as error:
        parse_pattern(pattern)

    assert str(error.value) == reason


def test_lease_placeholder_defaults_to_hex() -> None:
    """Go clients write lease IDs in hex."""
    assert parse_pattern("/{lock}/{lease}").placeholder(LEASE) == Placeholder(LEASE, "hex")
