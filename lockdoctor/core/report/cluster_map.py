"""The map of a whole cluster: one entry per product instance or other top-level directory."""

import re
from collections import Counter
from collections.abc import Iterable, Mapping

from msgspec import Struct, field

from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.inference.holds import HoldAge
from lockdoctor.core.locks.leases import padded_hex_id
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey
from lockdoctor.core.locks.plain_keys import is_plain, top_directory_of
from lockdoctor.core.locks.recipes.kubernetes import parse_kubernetes_lease
from lockdoctor.core.locks.recipes.product import ProductKey
from lockdoctor.core.locks.recipes.registry import RecipeRegistry
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import LockReport, expand_locks

_SAFE_NAME = re.compile(rb"[\w.:/\[\], -]{1,80}")
"""
Matches the owner names that are safe to show, such as a host, an address or a process.

It does not match a long token, or a URL with a password or a query.
"""


def format_instance_title(entry: ProductKey) -> str:
    """Return a product's name followed by its instance's, such as "Patroni shop-db"."""
    return f"{safe(entry.product)} {brief_name(entry.instance)}".rstrip()


def format_owner_name(entry: ProductKey | None, key: LockKey) -> str:
    """
    Return a key's owner as its recipe extracts it, or else the name of its lease.

    A value may be a secret, so no part of it is shown unless a recipe says that it is the owner.
    """
    # The history stores this name and compares it with later ones, so its form must not change.
    lease = f"lease {padded_hex_id(key.lease_id)}" if key.has_lease else "no lease"
    return (_decode_safe_name(entry.owner) if entry else None) or lease


def _decode_safe_name(owner: bytes) -> str | None:
    """Decode an owner name; None if it does not look like one and so might be a secret."""
    return owner.decode() if _SAFE_NAME.fullmatch(owner) else None


class Leader(Struct, frozen=True, kw_only=True):
    """The holder of an election."""

    lock_name: bytes
    owner: str
    age: HoldAge | None = None
    previous_owner: str | None = None
    """The previous leader, if old revisions show a different one."""
    command: str = ""
    """The product's own command for finding the leader, shown if `owner` is only a lease ID."""
    expires_at: float | None = None
    """When a Kubernetes Lease object expires, by its holder's clock. etcd never deletes it."""


class Instance(Struct, kw_only=True):
    """A summary of one instance of a known product, or of one other top-level directory."""

    product: str = ""
    name: bytes = b""
    root: bytes = b""
    """The product's key prefix, or the top-level directory."""
    findings: int = 0
    worst: LockReport | None = None
    """The lock whose verdict is shown as the entry's status."""
    is_paused: bool = False
    leaders: list[Leader] = []
    lacks_leader: bool = False
    standbys: int = 0
    registrations: Counter[str] = field(default_factory=Counter)
    """The number of registrations per role."""
    held: int = 0
    waiters: int = 0
    unknown: int = 0
    """The number of keys of unknown kind."""
    leased: int = 0
    """How many of the keys of unknown kind have a lease."""

    @property
    def is_active(self) -> bool:
        """Whether the instance has leaders, registrations or held locks, rather than only data."""
        return bool(self.leaders or self.registrations or self.held or self.lacks_leader)


def build_cluster_map(
    reports: Iterable[LockReport],
    locks: Iterable[Lock],
    plain_key_counts: Mapping[bytes, int],
    registry: RecipeRegistry,
    previous_leaders: Mapping[LockId, LockKey],
) -> tuple[Instance, ...]:
    """
    Build the map: findings first, then products with leaders, and keys of unknown kind last.

    Args:
        locks: Everything that exists now, including data.
        plain_key_counts: For each top-level directory, the data keys that were only counted.
        previous_leaders: The previous leader's key, for some elections.
    """
    builder = _MapBuilder(registry, plain_key_counts)
    for report in reports:
        if report.has_finding:
            instance, _ = builder.find_instance(report.lock)
            instance.findings += 1
            _keep_worst(instance, report)
        # Only a lock that has a holder has an age.
        for lock in expand_locks([report]) if report.age else ():
            builder.add(lock, report, previous_leaders)
    for lock in filter(is_plain, locks):
        builder.add_data(lock)
    return builder.build()


def _keep_worst(instance: Instance, report: LockReport) -> None:
    """Make `report` the instance's worst lock if it is more urgent than the current one."""
    worst = instance.worst
    if worst is None or (worst is not report and _rank_urgency(report) > _rank_urgency(worst)):
        instance.worst = report


def _rank_urgency(report: LockReport) -> tuple[bool, int, bool, bool, bool]:
    """Rank the locks of an instance: findings, then whatever is not healthy, then the leader."""
    return (
        report.has_finding,
        report.verdict.severity if report.has_finding else 0,
        report.verdict.kind is not VerdictKind.HEALTHY,
        report.lock.kind is Kind.ELECTION,
        report.lock.kind is Kind.LOCK,
    )


class _MapBuilder:
    """Accumulates locks and data keys into the instances that they belong to."""

    def __init__(self, registry: RecipeRegistry, plain_key_counts: Mapping[bytes, int]) -> None:
        self._registry = registry
        self._instances: dict[tuple[str, bytes, bytes], Instance] = {}
        self._plain_key_counts = Counter(plain_key_counts)
        self._product_directories: set[bytes] = set()
        """The top-level directories of products. Unrecognized keys there are mostly their data."""

    def find_instance(self, lock: Lock) -> tuple[Instance, ProductKey | None]:
        """Return a lock's instance, creating it if needed, and its role in a known product."""
        entry = self._registry.product_key(lock)
        # Any key of the lock will do. The first can be a foreign holder, so take the last.
        directory = top_directory_of(lock.keys[-1].key if lock.keys else lock.name)
        if entry is None:
            return self._get_or_create(product="", name=b"", root=directory), None
        self._product_directories.add(directory)
        instance = self._get_or_create(entry.product, entry.instance, entry.root)
        instance.is_paused |= entry.is_paused  # the key says that automatic failover is off
        return instance, entry

    def _get_or_create(self, product: str, name: bytes, root: bytes) -> Instance:
        if (product, name, root) not in self._instances:
            self._instances[product, name, root] = Instance(product=product, name=name, root=root)
        return self._instances[product, name, root]

    def add(
        self, lock: Lock, report: LockReport, previous_leaders: Mapping[LockId, LockKey]
    ) -> None:
        """Count a held lock, election or registration in its instance."""
        if is_plain(lock):
            return
        instance, entry = self.find_instance(lock)
        if lock.kind is Kind.UNKNOWN:
            instance.unknown += len(lock.contenders)
            instance.leased += sum(key.has_lease for key in lock.contenders)
            return
        _keep_worst(instance, report)  # the most urgent lock gives the instance its status
        if lock.kind is Kind.REGISTRATION:
            instance.registrations[entry.role if entry else "registration"] += len(lock.contenders)
            # `entry.leader` is the leader key that this member is a candidate for. Assume that it
            # is missing; `build` clears the flag if the instance has a leader.
            instance.lacks_leader |= bool(entry and entry.leader)
        elif lock.kind is Kind.ELECTION and lock.holder and not lock.foreign_holder:
            owner = format_owner_name(entry, lock.holder)
            previous_key = previous_leaders.get(lock.id)
            previous_owner = (
                format_owner_name(self._registry.product_key(lock, previous_key), previous_key)
                if previous_key
                else None
            )
            instance.leaders.append(
                Leader(
                    lock_name=lock.name,
                    owner=owner,
                    age=report.age,
                    previous_owner=None if previous_owner == owner else previous_owner,
                    command=entry.leader_command if entry else "",
                )
            )
            instance.standbys += len(lock.waiters)
        else:
            # A foreign holder blocks the queue, but is not a holder of this lock.
            instance.held += not lock.foreign_holder
            instance.waiters += len(lock.waiters)

    def add_data(self, lock: Lock) -> None:
        """Count a data key, and list it as a leader if it is a Kubernetes Lease object."""
        instance, entry = self.find_instance(lock)
        # A key that belongs to no product and is not known data counts as unknown in its top-level
        # directory.
        if entry is None and lock.kind is Kind.UNKNOWN:
            self._plain_key_counts[instance.root] += len(lock.contenders)
        recipe = self._registry.recipe_for_lock(lock)
        if recipe and recipe.records_leader and lock.holder:
            lease = parse_kubernetes_lease(lock.holder.value)
            if lease and (owner := _decode_safe_name(lease.holder)):
                expires_at = lease.renewed_at + lease.duration_s
                leader = Leader(lock_name=lock.name, owner=owner, expires_at=expires_at)
                instance.leaders.append(leader)

    def build(self) -> tuple[Instance, ...]:
        """Finish the instances, and return those worth showing, in display order."""
        # Unrecognized keys get one entry per directory. Skip the directories of products, where
        # such keys are mostly the product's data.
        for directory in self._plain_key_counts.keys() - self._product_directories:
            self._get_or_create("", b"", directory).unknown += self._plain_key_counts[directory]
        for instance in self._instances.values():
            # `add` set `lacks_leader` for every instance with a candidate. Clear it where a leader
            # was found.
            instance.lacks_leader &= not instance.leaders
            instance.leaders.sort(key=lambda leader: leader.lock_name)
        # An entry for a plain directory has the product "". Count that product as active, so that a
        # directory with only data is hidden too.
        active_products = {
            instance.product for instance in self._instances.values() if instance.is_active
        } | {""}
        # Hide an entry only if it has no name and contains only data, and its product also has an
        # active entry.
        shown = (
            instance
            for instance in self._instances.values()
            if instance.is_active
            or instance.findings
            or instance.waiters
            or instance.unknown
            or instance.name
            or instance.product not in active_products
        )
        return tuple(sorted(shown, key=_rank_instance))


def _rank_instance(instance: Instance) -> tuple[object, ...]:
    """Return an instance's sort key: problems first, then waiters, leaders, and by name."""
    priorities = (
        instance.findings or instance.lacks_leader,
        instance.waiters,
        instance.leaders,
        instance.is_active,
        instance.product,
    )
    return (
        *(not priority for priority in priorities),  # False sorts first
        instance.product.lower(),
        instance.name,
        instance.root,
    )
