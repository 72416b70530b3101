"""Parsing etcd versions, and the known lease bugs of each release."""

import pytest

from lockdoctor.etcd.versions import (
    LEASE_BUGS,
    Version,
    find_lease_bugs,
    parse_version,
    restricts_lease_list,
)


@pytest.mark.parametrize(
    ("text", "version"),
    [
        ("3.5.1", (3, 5, 1)),
        ("3.6.0-rc.1", (3, 6, 0)),
        ("3.4.23+git", (3, 4, 23)),
        ("3.5", None),
        ("", None),
        ("not decided", None),
        ("3.5." + "9" * 40, None),
    ],
)
def test_version_is_parsed_or_none(text: str, version: tuple[int, int, int] | None) -> None:
    assert parse_version(text) == version


def test_bug_is_absent_from_the_release_that_fixes_it() -> None:
    for bug in LEASE_BUGS:
        for (major, minor), patch in bug.fixed_in.items():
            if patch is None:
                assert bug.affects(Version(major, minor, 999))
                continue
            assert bug.affects(Version(major, minor, patch - 1))
            assert not bug.affects(Version(major, minor, patch))


def test_current_releases_have_no_known_bugs_but_old_ones_do() -> None:
    assert find_lease_bugs(Version(3, 6, 16)) == ()
    assert find_lease_bugs(Version(3, 7, 0)) == ()
    assert len(find_lease_bugs(Version(3, 5, 1))) == 5
    assert [bug.source for bug in find_lease_bugs(Version(3, 4, 99))] == ["etcd issue 12291"]


@pytest.mark.parametrize(
    ("version", "guards"),
    [
        (Version(3, 4, 41), False),
        (Version(3, 4, 42), True),
        (Version(3, 5, 28), True),
        (Version(3, 6, 8), False),
        (Version(3, 7, 0), True),
        (Version(3, 3, 27), False),
    ],
)
def test_lease_permission_checks_start_at_a_patch_release_per_line(
    version: Version, *, guards: bool
) -> None:
    assert restricts_lease_list(version) is guards
