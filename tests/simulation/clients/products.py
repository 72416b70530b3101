"""Keys that real products wrote, and others that end in their own lease and are no lock."""

from __future__ import annotations

import base64
import json
from dataclasses import dataclass
from functools import cache
from typing import Any

from tests.simulation.clients.locking import Client
from tests.simulation.truth import LeaseLife, Purpose, Truth
from tests.support.paths import DATA

KEYS = DATA / "product_keys.jsonl"
"""Read from an etcd that the products have used."""
SLOW, ANEW = "flannel-0.28", "kubernetes-1.34-masterleases"
"""The first renews its lease of a day after 23 hours; the second writes its key anew each time, on
a new lease."""
ANEW_EVERY_S = 10.0
WORKERS = b"workers"


@cache
def rows() -> dict[str, list[dict[str, Any]]]:
    """Return the keys of each product."""
    found: dict[str, list[dict[str, Any]]] = {}
    for line in KEYS.read_text().splitlines():
        row = json.loads(line)
        found.setdefault(row["product"], []).append(row)
    return found


@dataclass(frozen=True, kw_only=True)
class Product(Client):
    """One product, with its leader, its registrations and its data."""

    product: str = SLOW
    ends_after_s: float | None = None
    """Its processes are killed, so that their leases run out."""

    @property
    def prefix(self) -> bytes:
        """Return the folder of its keys, which it chooses."""
        key = str(rows()[self.product][0]["key"])
        return key[: key.index("/", 1) + 1].encode()

    def begin(self, truth: Truth) -> None:
        """Write its keys: those that had one lease have one again."""
        sessions: dict[str, LeaseLife] = {}
        for row in rows()[self.product]:
            if lease := row.get("lease"):
                sessions[lease] = sessions.get(lease) or self._session(truth)
            self._put(truth, row, sessions.get(lease or ""))
        if self.product == ANEW:
            truth.after(ANEW_EVERY_S, lambda: self.begin(truth))
        if self.ends_after_s is not None:
            for session in sessions.values():
                truth.after(self.ends_after_s, lambda session=session: truth.stop(session))  # type: ignore[misc]

    def _session(self, truth: Truth) -> LeaseLife:
        if self.product == SLOW:
            return truth.grant(86_400)
        return truth.grant(15) if self.product == ANEW else self.open(truth)

    def _put(self, truth: Truth, row: dict[str, Any], session: LeaseLife | None) -> None:
        """Write a key as the product did, with its present lease where it names that."""
        key = row["key"].encode()
        value = row.get("value", "").encode() or base64.b64decode(row["value_base64"])
        if session is not None:
            before = int(row["lease"], 16)
            for form in (b"%x", b"%d"):
                key, value = (
                    each.replace(form % before, form % session.id) for each in (key, value)
                )
        kind = row["kind"]
        purpose = Purpose.DATA if kind == "unknown" else Purpose(kind)
        is_known = kind != "unknown" and not key.endswith(b"/session/id")  # only beside a session
        is_taken = purpose in {Purpose.LOCK, Purpose.ELECTION}
        life = truth.put(
            key,
            value,
            session,
            purpose,
            queue=key if is_taken else None,
            proves_itself=is_known,
        )
        if life is not None:
            life.proves_itself = is_known  # also on its next lease


@dataclass(frozen=True, kw_only=True)
class Readers(Client):
    """Healthy: keys that end in their own lease, of which none keeps another out."""

    count: int = 3
    have_value: bool = False
    """Workers with equal values, as candidates of an election have them; else readers."""
    stays_s: float | None = None

    def begin(self, truth: Truth) -> None:
        """Let them come one after the other."""
        for number in range(self.count):
            truth.after(number * 1.3, lambda: self._come(truth))

    def _come(self, truth: Truth) -> None:
        session = self.open(truth)
        if self.have_value:
            folder = self.home + WORKERS + b"/"
            truth.put(
                folder + b"%x" % session.id,
                b'{"model":"large"}',
                session,
                Purpose.ELECTION,
                queue=folder[:-1],
                folder=folder,
                proves_itself=True,
            )
        else:
            key = self.home + b"readers/report/%x" % session.id
            truth.put(key, b"", session, Purpose.REGISTRATION, proves_itself=True)
        if self.stays_s is not None:

            def leave() -> None:
                truth.revoke(session)
                truth.after(2.0, lambda: self._come(truth))

            truth.after(self.stays_s, leave)
