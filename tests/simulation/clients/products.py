"""Clients that replay real products' keys, or write keys that only look like locks."""

import base64
import json
from dataclasses import dataclass
from functools import cache
from typing import Any

from tests.simulation.clients.locking import Client
from tests.simulation.truth import LeaseLife, Purpose, Truth
from tests.support.paths import DATA

KEYS = DATA / "product_keys.jsonl"
"""Keys captured from an etcd that the real products used."""
SLOW_RENEWING_PRODUCT, REWRITING_PRODUCT = "flannel-0.28", "kubernetes-1.34-masterleases"
"""
Products with unusual lease handling.

Flannel renews its 24h lease after 23h. Kubernetes rewrites its key on a new lease each time.
"""
REWRITE_EVERY_S = 10.0
WORKERS = b"workers"


@cache
def rows() -> dict[str, list[dict[str, Any]]]:
    """Return the captured keys, grouped by product."""
    rows_by_product: dict[str, list[dict[str, Any]]] = {}
    for line in KEYS.read_text().splitlines():
        row = json.loads(line)
        rows_by_product.setdefault(row["product"], []).append(row)
    return rows_by_product


@dataclass(frozen=True, kw_only=True)
class Product(Client):
    """One product, with its leader, its registrations and its data."""

    product: str = SLOW_RENEWING_PRODUCT
    ends_after_s: float | None = None
    """When its processes are killed, so that their leases expire."""

    @property
    def prefix(self) -> bytes:
        """Return the product's own top-level prefix."""
        key = str(rows()[self.product][0]["key"])
        return key[: key.index("/", 1) + 1].encode()

    def begin(self, truth: Truth) -> None:
        """Write the product's keys. Keys that shared a lease in the capture share one here."""
        sessions: dict[str, LeaseLife] = {}
        for row in rows()[self.product]:
            if lease := row.get("lease"):
                sessions[lease] = sessions.get(lease) or self._session(truth)
            self._put(truth, row, sessions.get(lease or ""))
        if self.product == REWRITING_PRODUCT:
            truth.after(REWRITE_EVERY_S, lambda: self.begin(truth))
        if self.ends_after_s is not None:
            for session in sessions.values():
                truth.after(self.ends_after_s, lambda session=session: truth.stop(session))  # type: ignore[misc]

    def _session(self, truth: Truth) -> LeaseLife:
        if self.product == SLOW_RENEWING_PRODUCT:
            return truth.grant(86_400)
        return truth.grant(15) if self.product == REWRITING_PRODUCT else self.open(truth)

    def _put(self, truth: Truth, row: dict[str, Any], session: LeaseLife | None) -> None:
        """Write a captured key, replacing the captured lease ID in its name and value."""
        key = row["key"].encode()
        value = row.get("value", "").encode() or base64.b64decode(row["value_base64"])
        if session is not None:
            captured_lease_id = int(row["lease"], 16)
            for id_format in (b"%x", b"%d"):
                key, value = (
                    text.replace(id_format % captured_lease_id, id_format % session.id)
                    for text in (key, value)
                )
        kind = row["kind"]
        purpose = Purpose.DATA if kind == "unknown" else Purpose(kind)
        is_known = kind != "unknown" and not key.endswith(b"/session/id")  # only beside a session
        is_exclusive = purpose in {Purpose.LOCK, Purpose.ELECTION}
        life = truth.put(
            key,
            value,
            session,
            purpose,
            queue=key if is_exclusive else None,
            proves_itself=is_known,
        )
        if life is not None:
            life.proves_itself = is_known  # also on its next lease


@dataclass(frozen=True, kw_only=True)
class Readers(Client):
    """Healthy clients whose keys end in their lease ID but do not block each other."""

    count: int = 3
    have_value: bool = False
    """If true, workers with identical values, which look like candidates; otherwise readers."""
    stays_s: float | None = None

    def begin(self, truth: Truth) -> None:
        """Start the clients at staggered times."""
        for number in range(self.count):
            truth.after(number * 1.3, lambda: self._join(truth))

    def _join(self, truth: Truth) -> None:
        session = self.open(truth)
        if self.have_value:
            prefix = self.home + WORKERS + b"/"
            truth.put(
                prefix + b"%x" % session.id,
                b'{"model":"large"}',
                session,
                Purpose.ELECTION,
                queue=prefix[:-1],
                prefix=prefix,
                proves_itself=True,
            )
        else:
            key = self.home + b"readers/report/%x" % session.id
            truth.put(key, b"", session, Purpose.REGISTRATION, proves_itself=True)
        if self.stays_s is not None:

            def leave() -> None:
                truth.revoke(session)
                truth.after(2.0, lambda: self._join(truth))

            truth.after(self.stays_s, leave)
