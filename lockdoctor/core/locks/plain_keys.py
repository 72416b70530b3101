"""
Separate data from locks: plain keys, and the data of known products.

A plain key has no lease, and its name matches nothing that a scan needs to analyze.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from typing import Any

from lockdoctor.core.locks.hand_made import is_named_like_lock
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import Kind, Lock, LockId, LockKey
from lockdoctor.core.locks.recipes.registry import RecipeRegistry

MAX_PLAIN_KEYS = 11
"""How many plain keys are always kept. A report shows only a count for the rest."""


EXAMPLES_PER_DIRECTORY, MAX_EXAMPLE_DIRECTORIES = 3, 100
"""A few plain keys per top-level directory are also kept, to identify which product owns it."""

MAX_LOCK_NAMES = 1000
"""
The maximum number of plain keys with lock-like names to keep per top-level directory.

If there are more than this, they are probably data.
"""

type MayMatter = Callable[[bytes], bool]
"""Tests whether a key without a lease could be more than plain data, judging by its name."""


def top_directory_of(key: bytes) -> bytes:
    """Return a key's top-level directory, such as jobs/ or /registry/, or b"" if it has none."""
    return key[: key.find(b"/", 1) + 1]


class _Directory:
    """The state of one directory on the path to the key that is being filtered."""

    __slots__ = ("has_lock", "name", "oldest", "top")

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.top = top_directory_of(name)
        self.has_lock = False
        self.oldest: LockKey | None = None
        """The oldest dropped plain key anywhere under this directory."""


class PlainKeyFilter:
    """
    Filters plain keys out of a range read, counting them and keeping a few as examples.

    Go's Mutex waits for every older key under its name, even plain data. So the oldest plain key
    under each possible lock is kept too. Keys must be fed in sorted order.
    """

    def __init__(self, may_matter: MayMatter) -> None:
        self.dropped_counts: Counter[bytes] = Counter()
        """The number of plain keys that were dropped, by top-level directory."""
        self._may_matter = may_matter
        self._example_counts: Counter[bytes] = Counter()
        self._lock_name_counts: Counter[bytes] = Counter()
        self._directories = [_Directory(b"")]
        """The stack of directories from the root down to the current key."""
        self._blocking: dict[bytes, LockKey] = {}

    def filter_page(self, keys: Iterable[Any]) -> list[Any]:
        """Return the next page of etcd KeyValue messages, without most of the plain keys."""
        kept = []
        for key in keys:
            name = key.key
            directory = self._enter_directory(name)
            if key.lease != NO_LEASE or self._may_matter(name):
                directory.has_lock = True
                kept.append(key)
            elif (
                is_named_like_lock(name) and self._lock_name_counts[directory.top] < MAX_LOCK_NAMES
            ):
                self._lock_name_counts[directory.top] += 1
                kept.append(key)
            elif directory.top not in self.dropped_counts and self._needs_example(directory.top):
                self._example_counts[directory.top] += 1
                kept.append(key)
            else:
                self.dropped_counts[directory.top] += 1
                if not directory.oldest or key.create_revision < directory.oldest.create_revision:
                    directory.oldest = _without_value(key)
        return kept

    def take_blocking_keys(self) -> list[LockKey]:
        """Return the dropped keys that could block a lock. Call this once, after the last page."""
        while self._directories:
            self._leave_directory()
        # These keys are handed back, so they no longer count as dropped.
        self.dropped_counts.subtract(map(top_directory_of, self._blocking))
        return list(self._blocking.values())

    def _needs_example(self, top_directory: bytes) -> bool:
        has_room = (
            self._example_counts[top_directory] < EXAMPLES_PER_DIRECTORY
            and len(self._example_counts) < MAX_EXAMPLE_DIRECTORIES
        )
        return has_room or self._example_counts.total() < MAX_PLAIN_KEYS

    def _enter_directory(self, name: bytes) -> _Directory:
        """Move the directory stack to a key's directory, and return that directory."""
        stack = self._directories
        while not name.startswith(stack[-1].name):
            self._leave_directory()
        slash = name.find(b"/", len(stack[-1].name))
        while slash >= 0:
            stack.append(_Directory(name[: slash + 1]))
            slash = name.find(b"/", slash + 1)
        return stack[-1]

    def _leave_directory(self) -> None:
        """Pop a finished directory, and pass its oldest plain key up to its parent."""
        directory = self._directories.pop()
        oldest = directory.oldest
        if oldest is None:
            return
        if directory.has_lock:
            self._blocking[oldest.key] = oldest
        if self._directories:
            parent = self._directories[-1]
            if not parent.oldest or oldest.create_revision < parent.oldest.create_revision:
                parent.oldest = oldest


def _without_value(key: Any) -> LockKey:
    """Convert a plain KeyValue message to a `LockKey` without its value."""
    return LockKey(
        key=key.key,
        create_revision=key.create_revision,
        mod_revision=key.mod_revision,
        version=key.version,
        lease_id=NO_LEASE,
    )


def find_product_data(locks: Sequence[Lock], registry: RecipeRegistry) -> AbstractSet[LockId]:
    """
    Return the keys that are a known product's data, regardless of any configured kind.

    This includes plain keys in the directory of a product instance. Patroni keeps its state next to
    its leader and member keys, and Vitess keeps the guarded data next to the lock.
    """
    data_ids = {lock.id for lock in locks if lock.kind is Kind.DATA}
    plain = [lock for lock in locks if lock.id not in data_ids and is_plain(lock)]
    if plain:
        directories = tuple(set(_find_data_directories(locks, registry)))
        data_ids |= {lock.id for lock in plain if lock.name.startswith(directories)}
    return data_ids


def is_plain(lock: Lock) -> bool:
    """Return whether a group of keys is known data, or has neither a known kind nor a lease."""
    if lock.kind is Kind.DATA:
        return True
    return lock.kind is Kind.UNKNOWN and not any(key.has_lease for key in lock.contenders)


def _find_data_directories(locks: Sequence[Lock], registry: RecipeRegistry) -> Iterator[bytes]:
    """Yield the directories in which known products keep data next to their other keys."""
    products_with_data = {
        recipe.product_info.product
        for recipe in registry.in_order
        if recipe.product_info and recipe.kind is Kind.DATA
    }
    for lock in locks:
        recipe = registry.recipe_for_lock(lock)
        if not (recipe and recipe.product_info and lock.contenders):
            continue
        # A product that is only a service registry stores no data. A key without a lease in its
        # directory is a stale registration.
        if lock.kind is not Kind.REGISTRATION or recipe.product_info.product in products_with_data:
            directory = recipe.directory_of(lock.contenders[0].key)
            if directory is not None:
                yield directory + b"/"
