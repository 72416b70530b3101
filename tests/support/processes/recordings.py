"""Goroutine profiles of a leaking program, built with several versions of Go."""

import json
from dataclasses import dataclass

from lockdoctor.core.locks.leases import LeaseId
from tests.support.paths import PROFILES


@dataclass(frozen=True, kw_only=True)
class Recording:
    """One build's goroutine dump, and the leases that it kept alive."""

    build: str
    """For example go1.19-etcd-3.5."""
    raw: bytes
    """The full dump (debug=2)."""
    holder: LeaseId
    """The lease of the session that holds the lock."""
    requests: tuple[LeaseId, ...]
    """The leases of sessions that gave up waiting and were never closed."""
    waiter: LeaseId
    """The lease of the session that waits for the lock."""
    bare: LeaseId
    """A lease kept alive without a session."""

    @property
    def keyless(self) -> tuple[LeaseId, ...]:
        """The leases without keys."""
        return (*self.requests, self.bare)

    @property
    def leases(self) -> frozenset[LeaseId]:
        """Every lease that the program kept alive."""
        return frozenset({self.holder, self.waiter, *self.keyless})


def recordings() -> tuple[Recording, ...]:
    """Load the recordings that record.py wrote."""
    leases_by_build = json.loads((PROFILES / "leases.json").read_text("utf-8"))
    return tuple(
        Recording(
            build=build,
            raw=(PROFILES / f"{build}.debug2.txt").read_bytes(),
            holder=_lease(leases["holder"]),
            requests=tuple(map(_lease, leases["requests"])),
            waiter=_lease(leases["waiter"]),
            bare=_lease(leases["raw"]),
        )
        for build, leases in leases_by_build.items()
    )


def _lease(text: str) -> LeaseId:
    return LeaseId(int(text, 16))
