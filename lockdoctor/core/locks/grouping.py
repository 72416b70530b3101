"""Group keys into locks, and work out each lock's holder and waiters from its recipe."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from collections.abc import Set as AbstractSet
from operator import attrgetter
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.core.locks.configured_kinds import (
    NO_SURROUNDINGS,
    Neighbor,
    Surroundings,
    with_configured_kind,
)
from lockdoctor.core.locks.hand_made import recognize_hand_made, with_kind_from_name
from lockdoctor.core.locks.locks import Basis, Kind, KnownKind, Lock, LockId, LockKey, Recipe
from lockdoctor.core.locks.plain_keys import find_product_data, is_plain
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.locks.recipes.lock_recipe import LockRecipe
from lockdoctor.core.locks.recipes.pattern import looks_like_lease_id
from lockdoctor.core.locks.recipes.registry import RecipeRegistry, load_built_in_recipes

BUILT_IN = load_built_in_recipes()


class QueueId(NamedTuple):
    """The identity of a lock's queue. A mutex and an election with the same name share one."""

    name: bytes
    recipe: Recipe


class _Queue(Struct, gc=False):
    """The keys collected for one lock during grouping."""

    lock_recipe: LockRecipe
    keys: list[LockKey]
    foreign: LockKey | None = None
    """The oldest key under the lock's name that is not part of its queue."""


type _Queues = dict[Recipe, dict[bytes, _Queue]]
"""Queues by recipe, and then by lock name."""


def queue_of_key(key: LockKey, registry: RecipeRegistry = BUILT_IN) -> QueueId:
    """Return the queue that a key belongs to, without considering any other keys."""
    recipe, name = registry.match_key(key)
    return QueueId(name, recipe.recipe)


def group_into_locks(
    keys: Sequence[LockKey],
    prefix: bytes,
    policy: Policy,
    outside: Surroundings = NO_SURROUNDINGS,
) -> list[Lock]:
    """
    Group the keys under one prefix, read at one revision, into locks sorted by name.

    Args:
        keys: All keys under the prefix.
        prefix: The prefix that was read. Queues that may extend beyond it are marked incomplete.
        policy: The recipes and the configured kinds.
    """
    registry = policy.recipes
    queues: _Queues = defaultdict(dict)
    # Neighbors are keys that reveal the kind of other keys in their directory, as Patroni's member
    # keys do for its leader key.
    neighbors = set(outside.neighbors)
    for key in keys:
        recipe, name = registry.match_key(key)
        queue = queues[recipe.recipe].get(name)
        if queue is None:
            queues[recipe.recipe][name] = _Queue(recipe, [key])
        else:
            queue.keys.append(key)
            if queue.lock_recipe is not recipe:
                queue.lock_recipe = _preferred_recipe(queue.lock_recipe, recipe, registry)
        if recipe.name in registry.anchor_names:  # its keys can serve as neighbors
            neighbors.add(Neighbor(recipe.name, recipe.directory_of(key.key) or b""))
    # A mutex key that was moved to another lease no longer matches its recipe. Put it back first,
    # or it would count as a foreign key that blocks its own queue.
    _rejoin_moved_keys(queues)
    _assign_foreign_keys(queues)
    grouped = _classify_by_neighbors(list(_build_locks(queues, prefix)), neighbors, policy)
    if policy.configures_kinds:
        # Data keys must not become locks just because a kind is configured for their prefix. There
        # are two sorts: the state of a known product such as Patroni, and a key with the same name
        # as a mutex.
        data_ids = {
            *find_product_data(grouped, registry),
            *_find_guarded_data(grouped, queues, policy),
        }
        grouped = [
            with_configured_kind(lock, policy, is_data=lock.id in data_ids) for lock in grouped
        ]
    # Fill in the kinds of foreign holders only now, because the step above may have changed them.
    grouped = _with_foreign_kinds(grouped)

    def is_excluded(name: bytes) -> bool:
        """Return whether a key is the data that a mutex guards, or has another configured kind."""
        return name in queues[Recipe.GO_MUTEX] or policy.kind_of(name) not in {None, Kind.LOCK}

    # Recognize locks by name last. A name is only a guess, so if the key blocks a mutex, the guess
    # must not change that mutex's `foreign_kind`.
    grouped = recognize_hand_made(grouped, policy, is_excluded, outside.later_keys)
    return sorted(grouped, key=attrgetter("name"))


def _find_guarded_data(locks: Sequence[Lock], queues: _Queues, policy: Policy) -> Iterator[LockId]:
    """Yield the data keys that share their name with a mutex, like Terraform's state and lock."""
    mutexes = queues[Recipe.GO_MUTEX]
    for lock in locks:
        is_namesake = lock.name in mutexes and not lock.has_queue
        # A kind that is configured for exactly this key overrides the guess that it is data.
        if is_namesake and is_plain(lock) and not policy.configures_key(lock.name):
            yield lock.id


def find_neighbors(lock: Lock, registry: RecipeRegistry) -> Iterator[Neighbor]:
    """Yield the lock's holder as a `Neighbor`, if it reveals the kind of the keys next to it."""
    # `layout` is the name of the recipe that matched. An anchor is a recipe that other recipes
    # depend on. For example, Patroni's leader key is recognized only next to a member or config
    # key.
    if lock.layout in registry.anchor_names and lock.holder:
        yield Neighbor(
            lock.layout, registry.by_name(lock.layout).directory_of(lock.holder.key) or b""
        )


def build_released_lock(queue: QueueId, policy: Policy, key: LockKey | None = None) -> Lock:
    """Build a `Lock` without keys for a released queue. `key` is a former key, if one is known."""
    # Several layouts can share one recipe but differ in kind. If no key is known, choose the layout
    # by the lock's name.
    if key is None:
        recipe = policy.recipes.recipe_for_released(queue.recipe, queue.name)
    else:
        recipe, _ = policy.recipes.match_key(key)
    lock = Lock(
        name=queue.name,
        recipe=queue.recipe,
        kind=recipe.kind,
        basis=recipe.basis,
        holder=None,
        has_fixed_kind=recipe.has_fixed_kind,
        layout=recipe.name,
        has_queue=recipe.has_queue,
    )
    return with_kind_from_name(with_configured_kind(lock, policy), policy)


def queue_of(lock: Lock | LockId) -> QueueId:
    """
    Return the queue that a lock belongs to.

    Two cases are special:

    - An election maps to the mutex queue of the same name.
    - A lock that was recognized by its neighbors, such as Patroni's /service/db/leader, maps to the
      queue that `queue_of_key` returns for its key. That function cannot see the neighbors, so the
      two functions would otherwise disagree.
    """
    if lock.recipe is Recipe.GO_ELECTION:
        return QueueId(lock.name, Recipe.GO_MUTEX)
    if lock.recipe in _PROVEN_BY_NEIGHBORS and isinstance(lock, Lock) and lock.holder:
        return queue_of_key(lock.holder)
    return QueueId(lock.name, lock.recipe)


_PROVEN_BY_NEIGHBORS = frozenset(recipe.recipe for recipe in BUILT_IN.neighbor_recipes)


def _preferred_recipe(one: LockRecipe, other: LockRecipe, registry: RecipeRegistry) -> LockRecipe:
    """Choose between two recipes for one queue: prefer a known kind, then the earlier recipe."""
    order = registry.in_order.index
    return min(one, other, key=lambda recipe: (recipe.kind is Kind.UNKNOWN, order(recipe)))


def _build_locks(queues: _Queues, prefix: bytes) -> Iterator[Lock]:
    """Yield a `Lock` for each queue."""
    # Most queues have one key. Copying an equivalent lock is faster than building each from
    # scratch.
    templates: dict[object, Lock] = {}
    for name, queue in (*by_name.items() for by_name in queues.values()):
        key = queue.keys[0]
        # A name shorter than the prefix means that part of the queue may not have been read.
        if len(queue.keys) > 1 or queue.foreign or len(name) < len(prefix):
            yield _build_lock(name, queue, prefix)
            continue
        # The kind of a one-key lock depends only on its recipe, and on whether the key has a lease
        # and a value.
        shape = queue.lock_recipe, not key.lease_id, not key.value_size
        template = templates.get(shape) or templates.setdefault(
            shape, _build_lock(name, queue, prefix)
        )
        yield replace(template, name=name, holder=key)


def _build_lock(name: bytes, queue: _Queue, prefix: bytes) -> Lock:
    """Build a lock from its queue: order the keys, and split them into holders and waiters."""
    lock_recipe, foreign = queue.lock_recipe, queue.foreign
    contenders = sorted(queue.keys, key=lock_recipe.queue_revision)
    holders = lock_recipe.select_holders(contenders)  # the holder, then any sharers
    # Go's Mutex waits for every older key under its name, even one that is not a lock key.
    is_blocked = foreign is not None and foreign.create_revision < contenders[0].create_revision
    recipe, known = _classify_queue(lock_recipe, contenders)
    # The lock's keys are all under `queue_prefix`. If that is under `prefix`, they were all read.
    is_complete = not lock_recipe.has_queue or lock_recipe.queue_prefix(name).startswith(prefix)
    return Lock(
        name=name,
        recipe=recipe,
        kind=known.kind,
        basis=known.basis,
        holder=foreign if is_blocked else holders[0],
        sharers=() if is_blocked else tuple(holders[1:]),
        waiters=tuple(contenders if is_blocked else contenders[len(holders) :]),
        foreign_holder=is_blocked,
        has_queue=lock_recipe.has_queue,
        queue_is_whole=is_complete,
        has_fixed_kind=lock_recipe.has_fixed_kind and known.kind is not Kind.UNKNOWN,
        renewal=lock_recipe.renewal,
        layout=lock_recipe.name,
    )


def _classify_queue(
    lock_recipe: LockRecipe, contenders: Sequence[LockKey]
) -> tuple[Recipe, KnownKind]:
    """Return a queue's recipe and kind, taking all of its keys into account."""
    recipe, known = lock_recipe.recipe, lock_recipe.known_kind
    # Go's Mutex and Election write the same keys, but only an election's keys have a value.
    if recipe is Recipe.GO_MUTEX and any(key.value_size for key in contenders):
        recipe = Recipe.GO_ELECTION
        if known.kind is Kind.LOCK:
            known = KnownKind(Kind.ELECTION, known.basis)
    if not (lock_recipe.is_certain_without_lease or any(key.has_lease for key in contenders)):
        # Without any lease, a key that ends in a number or in hex digits may just be data.
        known = KnownKind(Kind.UNKNOWN, Basis.UNKNOWN)
    return recipe, known


def _classify_by_neighbors(
    grouped: list[Lock], neighbors: AbstractSet[Neighbor], policy: Policy
) -> list[Lock]:
    """
    Classify keys with the recipes that match only next to another recipe's key.

    For example, `.../leader` is a Patroni election only if a Patroni member or config key shares
    its directory. Each of `neighbors` is such a key's recipe name and directory.
    """
    if not (neighbors or policy.configures_kinds):
        return grouped
    registry = policy.recipes

    def is_confirmed(recipe: LockRecipe, lock: Lock) -> bool:
        """Return whether the recipe's neighbor exists, or the config confirms the recipe's kind."""
        directory = recipe.directory_of(lock.name) or b""
        names = recipe.beside.names if recipe.beside else ()
        if any(Neighbor(name, directory) in neighbors for name in names):
            return True
        # The key has no neighbor. If it was classified as a product's data, it may really be a
        # registration that lost its lease. Accept the recipe if the user configured its kind for
        # this key. This must happen here, because `with_configured_kind` leaves data keys as they
        # are.
        return lock.kind is Kind.DATA and policy.kind_of(lock.name) is recipe.kind

    def classify(lock: Lock) -> Lock:
        """Reclassify the lock with the first neighbor recipe that applies, if there is one."""
        key = lock.holder
        # These recipes apply only to locks that consist of a single key.
        if key is None or lock.has_queue or not (neighbors or lock.kind is Kind.DATA):
            return lock
        for recipe in registry.neighbor_recipes_for(key, registry.by_name(lock.layout)):
            if recipe.lock_name(key) is not None and is_confirmed(recipe, lock):
                return replace(
                    lock,
                    recipe=recipe.recipe,
                    kind=recipe.kind,
                    basis=recipe.basis,
                    has_fixed_kind=recipe.has_fixed_kind,
                    layout=recipe.name,
                )
        return lock

    return [classify(lock) for lock in grouped]


def _with_foreign_kinds(grouped: list[Lock]) -> list[Lock]:
    """
    Return the locks, with the kind and basis of each foreign holder filled in.

    A foreign holder is an older, unrelated key under a Go mutex's name, which blocks the mutex's
    queue. That key is also grouped into a `Lock` of its own, and the kind is copied from that
    `Lock`.
    """
    foreign_keys = {lock.holder.key for lock in grouped if lock.foreign_holder and lock.holder}
    if not foreign_keys:
        return grouped
    own_lock_by_key = {
        key.key: lock for lock in grouped for key in lock.contenders if key.key in foreign_keys
    }
    annotated = list(grouped)
    for index, lock in enumerate(grouped):
        if lock.foreign_holder and lock.holder:
            own_lock = own_lock_by_key[lock.holder.key]
            annotated[index] = replace(
                lock, foreign_kind=own_lock.kind, foreign_basis=own_lock.basis
            )
    return annotated


def _rejoin_moved_keys(queues: _Queues) -> None:
    """
    Put each mutex key that was moved to another lease back into its mutex's queue.

    Such a key no longer ends in its own lease ID, so it fails the mutex recipe. But it still ends
    in something that looks like one, and its siblings prove that the directory is a mutex.
    """
    mutexes, unknown = queues[Recipe.GO_MUTEX], Kind.UNKNOWN
    for by_name in queues.values():
        unmatched = [name for name, queue in by_name.items() if queue.lock_recipe.kind is unknown]
        # A key that no recipe recognized has a queue of its own, named after the whole key.
        for key in unmatched:
            name, _, suffix = key.rpartition(b"/")
            if (
                name in mutexes
                and by_name[key].keys[0].has_lease
                and looks_like_lease_id(suffix, "hex")
            ):
                mutexes[name].keys += by_name.pop(key).keys


def _assign_foreign_keys(queues: _Queues) -> None:
    """Set `foreign` on each Go mutex queue to the oldest unrelated key under the mutex's name."""
    mutexes = queues[Recipe.GO_MUTEX]
    min_length = min(map(len, mutexes), default=0)
    for own_queue in (*by_name.values() for by_name in queues.values()):
        for key in own_queue.keys:
            # Any ancestor directory of the key may be the name of a mutex.
            name = key.key
            while (length := name.rfind(b"/")) >= min_length:
                name = name[:length]
                queue = mutexes.get(name, own_queue)  # the default skips names that are not mutexes
                if queue is not own_queue and (
                    queue.foreign is None or key.create_revision < queue.foreign.create_revision
                ):
                    queue.foreign = key
