"""
Decide which stored lineage a cluster continues, unless it is new, restored or re-created.

The cluster ID alone cannot tell: etcd derives it from the members' peer URLs, so all clusters that
were started with default flags have the same one. Each address therefore has its current lineage.
"""

import enum
import heapq
from collections.abc import Collection, Iterable, Sequence
from functools import cache, partial
from operator import attrgetter
from typing import NamedTuple

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.model.prior_runs import HistoryQuery
from lockdoctor.core.model.run_record import HoldSeen
from lockdoctor.history.clocks import ClockTranslator
from lockdoctor.history.database.columns import encode_id, encode_prefixes
from lockdoctor.history.database.queries import Connection, Row, sql

MAX_WITNESSES = 50
MAX_RECENT_LINEAGES = 20
"""How many of an address's lineages are searched for keys that have come back."""
MAX_RUN_ID = 2**63 - 1


class Lineages:
    """The lineages of one cluster ID, and the addresses at which runs reached them."""

    def __init__(self, connection: Connection, cluster_id: int) -> None:
        self._connection = connection
        cluster = {"cluster_id": encode_id(cluster_id)}
        newest = connection.execute(sql("newest_lineage"), cluster).fetchone()
        self._newest: int | None = newest["id"]
        self._visits = connection.execute(sql("lineage_addresses"), cluster).fetchall()
        self._latest = {visit["address"]: visit for visit in self._visits}

    def list_own(self, addresses: Collection[str]) -> list[int]:
        """
        Return the lineages that these addresses lead to, or else one without any; the best first.

        An address never returns to a lineage that it has left, as it does after a restore.
        """
        visits = self.list_visits(addresses)
        if not visits:
            return [] if self._unvisited is None else [self._unvisited]
        reached = {visit["lineage_id"] for visit in visits}
        left = {v["lineage_id"] for v in visits if v is not self._latest[v["address"]]}
        return self.sort_best_first(reached - left | {visits[-1]["lineage_id"]})

    def find_own(self, addresses: Collection[str]) -> int | None:
        return next(iter(self.list_own(addresses)), None)

    def find_at(self, address: str) -> int | None:
        """Return the lineage of the last run at an address."""
        return self._latest[address]["lineage_id"] if address in self._latest else None

    def is_checked(self, lineage_id: int) -> bool:
        """Return whether `check` or `serve` has run in a lineage, so that alarms depend on it."""
        params = {"lineage_id": lineage_id}
        return self._connection.execute(sql("any_alerting_run"), params).fetchone() is not None

    def sort_best_first(self, lineage_ids: Iterable[int]) -> list[int]:
        """Sort lineages of one cluster by what they know: checked ones first, then the oldest."""
        return sorted(lineage_ids, key=lambda id_: (not self.is_checked(id_), id_))

    def list_visits(self, addresses: Collection[str]) -> list[Row]:
        """Return the last run of each of these addresses in each lineage, the latest last."""
        return [visit for visit in self._visits if visit["address"] in addresses]

    @property
    def current(self) -> set[int]:
        """The lineages that an address still leads to, as far as is known."""
        current = {visit["lineage_id"] for visit in self._latest.values()}
        return current if self._unvisited is None else current | {self._unvisited}

    def find_likeliest(self, addresses: Collection[str]) -> int | None:
        """Return the addresses' own lineage, or the newest if no run has used them."""
        return self.find_own(addresses) or self._newest

    def list_aliases(self, keys: Iterable[LockKey]) -> set[str]:
        """Return the addresses whose last run saw one of these keys, and so their cluster."""
        present = set(map(_name_witness, keys))
        return {
            address
            for address, visit in self._latest.items()
            if present.intersection(visit["witnesses"].split())
        }

    @property
    def _unvisited(self) -> int | None:
        """The newest lineage, if only releases that store no address have continued it."""
        is_visited = any(visit["lineage_id"] == self._newest for visit in self._visits)
        return None if is_visited else self._newest


def list_other_addresses(connection: Connection, cluster_id: int) -> set[str]:
    """Return the addresses at which a run has reached another cluster ID."""
    cluster = {"cluster_id": encode_id(cluster_id)}
    return {
        row["address"] for row in connection.execute(sql("addresses_of_other_clusters"), cluster)
    }


def encode_witnesses(keys: Iterable[HoldSeen]) -> str:
    """Return what identifies a cluster for as long as one of its oldest leased keys lasts."""
    leased = (key for key in keys if key.lease_id)
    oldest = heapq.nsmallest(MAX_WITNESSES, leased, key=attrgetter("hold.create_revision"))
    return " ".join(map(_name_witness, oldest))


def _name_witness(key: LockKey | HoldSeen) -> str:
    return f"{key.hold.create_revision}:{key.lease_id:x}"


class Placement(NamedTuple):
    """Where a run belongs in the history."""

    lineage_id: int | None
    """None if the cluster is new to the history, or was restored or re-created."""
    addresses: Collection[str]
    """Those of the run's addresses that lead to this lineage from now on."""
    is_address_shared: bool = False
    """Whether another cluster with the same ID has answered at the address in the meantime."""


class _Fit(enum.Enum):
    """What the cluster's current state and keys say about a lineage."""

    CONFIRM = enum.auto()
    ALLOW = enum.auto()
    CONTRADICT = enum.auto()


def place_run(
    connection: Connection, timeline: ClockTranslator, query: HistoryQuery, asked_at: float
) -> Placement:
    """
    Decide which stored lineage the cluster continues.

    A lineage is a cluster's life from one restore or re-creation to the next. Within it, neither
    the revision nor the raft term ever decreases. A restore with `etcdutl snapshot restore
    --bump-revision` raises the revision, but still starts with a low term. A cluster re-created at
    the same addresses has the same ID, but different keys or, if the same clients repeated their
    work, the same keys on different leases.

    One cluster has several lineages if its addresses were used before a key linked them. Lineages
    are never merged, so an address moves to a better one only if it leaves nothing behind.

    Args:
        connection: The history, after `set_requested_holds` was called with the current keys.
        query: The cluster's current ID, revision and raft term, and the scanned prefixes.
        asked_at: The earliest time at which that state was read from etcd.
    """
    lineages, addresses = Lineages(connection, query.cluster_id), query.addresses
    own, visits = lineages.list_own(addresses), lineages.list_visits(addresses)
    read_last_run = cache(partial(_read_last_run, connection))

    @cache
    def fit(lineage_id: int) -> _Fit:
        last_run = read_last_run(lineage_id)
        # An overlapping run may have seen a later revision than ours, which proves no restore.
        is_concurrent = last_run is not None and _is_concurrent(timeline, last_run, asked_at)
        if is_concurrent and lineage_id in own:
            return _Fit.ALLOW
        if is_concurrent or (last_run and _has_moved_forward(query, last_run)):
            return _compare_keys(connection, lineage_id, query)
        return _Fit.CONTRADICT

    continued = [lineage_id for lineage_id in own if fit(lineage_id) is not _Fit.CONTRADICT]
    if _Fit.CONFIRM not in map(fit, own):
        last_run = read_last_run(continued[0]) if continued else None
        if _has_returned(connection, query, visits, own, last_run["revision"] if last_run else 0):
            return Placement(None, addresses, is_address_shared=True)

    others = sorted(lineages.current - {visit["lineage_id"] for visit in visits} - {*own})
    # Checks build on more than holds, such as findings and lease lists, so theirs is never left.
    checked = list(filter(lineages.is_checked, continued))
    confirmed = [] if checked else [other for other in others if fit(other) is _Fit.CONFIRM]
    if continued or confirmed:
        best = lineages.sort_best_first(continued + confirmed)[0]
        kept = [
            lineage_id
            for lineage_id in continued
            if lineage_id in {best, *checked} or _knows_more(connection, query, lineage_id, best)
        ]
        chosen, *apart = kept or [best]
        return Placement(chosen, [one for one in addresses if lineages.find_at(one) not in apart])

    # A new address may share an idle lineage. A wrong guess must not end another cluster's holds.
    for other in () if own else reversed(others):
        last_run = read_last_run(other)
        if last_run and not last_run["holds"] and fit(other) is _Fit.ALLOW:
            return Placement(other, addresses)
    return Placement(None, addresses)


def _has_returned(
    connection: Connection,
    query: HistoryQuery,
    visits: Sequence[Row],
    own: Collection[int],
    absent_at_revision: int,
) -> bool:
    """
    Return whether leased keys from a lineage that the addresses have left are back.

    Keys also survive a restore. But then the cluster is behind the last run that saw them, and once
    its new lineage has begun, they are older than that lineage's runs.

    Args:
        absent_at_revision: The last revision of the lineage that the cluster seems to continue; 0
            if there is none.
    """
    has_returned = False
    for visit in visits[-MAX_RECENT_LINEAGES:]:
        params = {"lineage_id": visit["lineage_id"], "run_id": visit["last_run_id"]}
        seen = connection.execute(sql("last_sighting"), params).fetchone()
        if seen["revision"] is None:
            continue
        if not _has_moved_forward(query, seen):
            return False
        if visit["lineage_id"] not in own and seen["create_revision"] > absent_at_revision:
            has_returned = True
    return has_returned


def _knows_more(
    connection: Connection, query: HistoryQuery, lineage_id: int, other_id: int
) -> bool:
    """Return whether a lineage has known a hold for longer than another, unless it has ended."""
    params = {"lineage_id": lineage_id, "other_id": other_id}
    holds = connection.execute(sql("holds_known_for_longer"), params).fetchall()
    prefixes = tuple(query.prefixes)
    return any(hold["is_asked"] or not hold["key"].startswith(prefixes) for hold in holds)


def find_latest_lineage(connection: Connection, query: HistoryQuery) -> int | None:
    """
    Return the addresses' latest lineage; None if they have none, or its revision or term fell.

    Unlike `place_run`, this does not compare keys or allow for concurrent runs.
    """
    own = Lineages(connection, query.cluster_id).find_own(query.addresses)
    last_run = _read_last_run(connection, own)
    return own if last_run and _has_moved_forward(query, last_run) else None


def find_last_run(connection: Connection, query: HistoryQuery, continued: int | None) -> Row | None:
    """Return the last run of the continued lineage, or else the last at these addresses."""
    if continued is not None:
        return _read_last_run(connection, continued)
    lineages = Lineages(connection, query.cluster_id)
    # Two idle clusters with one ID look like one, until the revision seems to fall. So a higher
    # revision at another address proves no restore.
    if visits := lineages.list_visits(query.addresses):
        return _read_last_run(connection, visits[-1]["lineage_id"], visits[-1]["last_run_id"])
    return _read_last_run(connection, lineages.find_own(query.addresses))


def _read_last_run(
    connection: Connection, lineage_id: int | None, up_to_run_id: int = MAX_RUN_ID
) -> Row | None:
    params = {"lineage_id": lineage_id, "run_id": up_to_run_id}
    return connection.execute(sql("last_run_of_lineage"), params).fetchone()


def _has_moved_forward(query: HistoryQuery, last_run: Row) -> bool:
    return bool(query.revision >= last_run["revision"] and query.raft_term >= last_run["raft_term"])


def _is_concurrent(timeline: ClockTranslator, last_run: Row, asked_at: float) -> bool:
    """Return whether the last stored run overlapped this one, and so may have seen newer data."""
    if timeline.was_stored_concurrently(last_run):
        return True
    ended_at = timeline.translate(last_run["clock_id"], last_run["ended_at"])
    return timeline.is_exact(last_run["clock_id"]) and ended_at >= asked_at


def _compare_keys(connection: Connection, lineage_id: int, query: HistoryQuery) -> _Fit:
    """
    Compare the cluster's current keys with those of a stored lineage.

    A key that exists now and was created before the previous run over these prefixes read etcd must
    have been seen by that run; at least one such key must be stored. Also, one write attaches a key
    to one lease, so no run can have seen the same write with another lease.

    Keys without a lease, or rewritten with a different one, count only if there are no others,
    because a re-created cluster can have identical ones.
    """
    scope = {"lineage_id": lineage_id, "prefixes": encode_prefixes(query.prefixes), "back": 0}
    previous_run = connection.execute(sql("run_back"), scope).fetchone()
    # Without a previous run, no key is expected: none was created at revision 0.
    first_revision = previous_run["first_revision"] if previous_run else 0
    params = {"lineage_id": lineage_id, "first_revision": first_revision}
    # At most two groups: keys on their original lease first, then all other keys.
    groups = connection.execute(sql("witnesses"), params).fetchall()
    has_expected_key = next((group["known"] for group in groups if group["standing"]), True)
    has_lease_conflict = any(group["other"] for group in groups)
    if has_lease_conflict or not has_expected_key:
        return _Fit.CONTRADICT
    is_confirmed = any(group["is_own"] and group["seen"] for group in groups)
    return _Fit.CONFIRM if is_confirmed else _Fit.ALLOW
