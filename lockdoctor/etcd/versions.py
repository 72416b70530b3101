"""What depends on the etcd release: known lease bugs, and changes in behavior."""

import re
from collections.abc import Mapping
from typing import NamedTuple

from msgspec import Struct

type ReleaseLine = tuple[int, int]
"""A release line as (major, minor), such as (3, 5)."""


class Version(NamedTuple):
    """An etcd release number."""

    major: int
    minor: int
    patch: int

    @property
    def line(self) -> ReleaseLine:
        """Return the release line, (major, minor)."""
        return self.major, self.minor


TESTED_LINES: tuple[ReleaseLine, ...] = ((3, 4), (3, 5), (3, 6), (3, 7))
"""The release lines that the tests cover, oldest first."""


def tested_line_names() -> list[str]:
    """Return the tested release lines as text, such as `3.4`."""
    return [f"{major}.{minor}" for major, minor in TESTED_LINES]


class LeaseBug(Struct, frozen=True, kw_only=True):
    """A lease-related bug in some etcd releases."""

    fixed_in: Mapping[ReleaseLine, int | None]
    """
    The first fixed patch release of each affected line, or None if the line was never fixed.

    Lines that are not listed never had the bug.
    """
    source: str
    """The etcd issue. `commands/selfcheck/render` describes the bug's effect."""

    def affects(self, version: Version) -> bool:
        """Return whether a release has the bug."""
        if version.line not in self.fixed_in:
            return False
        fixed_patch = self.fixed_in[version.line]
        return fixed_patch is None or version.patch < fixed_patch


LEASE_BUGS = (
    LeaseBug(fixed_in={(3, 5): 3}, source="etcd issue 13766"),
    LeaseBug(fixed_in={(3, 4): 19, (3, 5): 5}, source="etcd issue 13172"),
    LeaseBug(fixed_in={(3, 4): 31, (3, 5): 13}, source="etcd issue 15247"),
    LeaseBug(fixed_in={(3, 4): 32, (3, 5): 14}, source="etcd issue 12381, PR 17642"),
    LeaseBug(fixed_in={(3, 4): 38, (3, 5): 23, (3, 6): 5}, source="etcd issue 14758, PR 20590"),
    LeaseBug(fixed_in={(3, 4): None}, source="etcd issue 12291"),
)
"""The known bugs, most serious first. The fixed releases are from etcd's changelogs."""

_LEASE_LIST_RESTRICTED_SINCE = {(3, 4): 42, (3, 5): 28, (3, 6): 9}
"""The first patch releases that restrict listing leases. Source: CVE-2026-33413."""

_DELETES_WHEN_FULL_SINCE = {(3, 4): 20, (3, 5): 7}
"""
The first patch releases that accept a delete-only transaction when the database is full.

Source: Available in etcd's server/etcdserver/quota.go.
"""


def parse_version(text: str) -> Version | None:
    """Parse a version such as 3.5.1 or 3.6.0-rc.1, or return None."""
    match = re.match(r"(\d{1,9})\.(\d{1,9})\.(\d{1,9})(?!\d)", text, re.ASCII)
    return Version(*map(int, match.groups())) if match else None


def find_lease_bugs(version: Version) -> tuple[LeaseBug, ...]:
    """Return the known lease bugs that affect a release."""
    return tuple(bug for bug in LEASE_BUGS if bug.affects(version))


def can_delete_when_full(version: Version) -> bool:
    """Return whether a release accepts a delete-only transaction when its database is full."""
    return version.patch >= _DELETES_WHEN_FULL_SINCE.get(version.line, 0)


def restricts_lease_list(version: Version) -> bool:
    """Return whether a release lets a user list leases only if it may read every leased key."""
    first_patch = _LEASE_LIST_RESTRICTED_SINCE.get(version.line)
    if first_patch is None:
        return version.line > max(_LEASE_LIST_RESTRICTED_SINCE)
    return version.patch >= first_patch
