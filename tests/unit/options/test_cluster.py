"""Which prefixes are scanned."""

import os

import pytest

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable
from lockdoctor.errors import ConfigError
from lockdoctor.options.cluster import PrefixFlags, select_prefixes

RULES = (
    ConfigTable(b"/a/", {}),
    ConfigTable(b"", {}),
    ConfigTable(b"/i/", {"kind": Kind.IGNORE}),
    ConfigTable(b"\xff", {}),
)


def test_text_and_hex_prefixes_become_bytes_in_order() -> None:
    flags = PrefixFlags(prefix=["/é/", "/a"], prefix_hex=["FF00", "2f 62"])

    assert select_prefixes(flags, ()) == ("/é/".encode(), b"/a", b"\xff\x00", b"/b")


def test_non_utf8_argument_is_passed_unchanged() -> None:
    assert select_prefixes(PrefixFlags(prefix=[os.fsdecode(b"/\xff")]), ()) == (b"/\xff",)


def test_nested_and_duplicate_prefixes_are_dropped() -> None:
    assert select_prefixes(PrefixFlags(prefix=["/a/b", "/c", "/a", "/a"]), ()) == (b"/c", b"/a")


def test_all_keys_is_empty_prefix() -> None:
    assert select_prefixes(PrefixFlags(all_keys=True), RULES) == (b"",)


def test_prefix_flag_replaces_configured_prefixes() -> None:
    assert select_prefixes(PrefixFlags(prefix=["/x"]), RULES) == (b"/x",)


def test_configured_prefixes_are_used_except_ignored_and_empty() -> None:
    assert select_prefixes(PrefixFlags(), RULES) == (b"/a/", b"\xff")


@pytest.mark.parametrize(
    ("flags", "complaint"),
    [
        (
            PrefixFlags(),
            "No prefix given.",
        ),
        (
            PrefixFlags(prefix=[""]),
            "An empty prefix would select every key. To do that, use --all-keys.",
        ),
        (
            PrefixFlags(prefix_hex=[""]),
            "An empty prefix would select every key. To do that, use --all-keys.",
        ),
        (
            PrefixFlags(prefix=["/a"], all_keys=True),
            "--all-keys cannot be combined with a prefix. Use one or the other.",
        ),
        (
            PrefixFlags(prefix_hex=["2f6"]),
            "--prefix-hex '2f6' is not valid hex. Use pairs of digits, such as 2f6d79.",
        ),
    ],
)
def test_missing_empty_conflicting_or_invalid_prefix_is_rejected(
    flags: PrefixFlags, complaint: str
) -> None:
    with pytest.raises(ConfigError) as raised:
        select_prefixes(flags, (ConfigTable(b"", {}),))

    assert str(raised.value).startswith(complaint)
