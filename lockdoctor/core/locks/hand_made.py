"""
Recognize hand-made locks: one key on a lease, in no known layout.

A service registration is also one key on a lease, so only the name distinguishes the two. A name
such as /my-lock/job1 is enough to report the key as a lock, but deleting the key always requires a
user's confirmation.
"""

import math
import re
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, LockKey, Seniority
from lockdoctor.core.locks.policy import Policy

_AMBIGUOUS_LAYOUTS = frozenset(
    {"leased-key", "single-key-empty", "single-key-uuid", "go-zero-other"}
)
"""The layouts that both locks and registrations use, so that the layout does not prove a kind."""

_LOCK_WORDS = frozenset(
    qualifier + word
    for qualifier in (b"", b"my", b"kv", b"db", b"job", b"task", b"dist", b"etcd", b"rw", b"global")
    for word in (b"lock", b"locks", b"mutex")
)
"""
The words that mark a key as a lock, such as "mutex" or "joblock". Only the listed qualifiers may
precede "lock", because "clock" and "deadlock" would otherwise match too.
"""

_LEADER_WORDS = frozenset({b"leader", b"election", b"elections"})
"""
The words that mark a key as a leader. Vitess needs the plural: it keeps its keys under `elections`,
and its recipe matches only election names that are one path segment long.
"""

_MASTER = b"master"
"""This word marks a leader in /db/master, but not in /locks/master-data-sync."""

_REGISTRY_WORDS = frozenset(
    b"agent agents clients devices endpoint endpoints heartbeat heartbeats hosts instance instances"
    b" member members node nodes peer peers registry servers services sessions waiter waiters"
    b" worker workers".split()
)
"""
Names of directories that list processes or other entities rather than locks. This applies even
inside a lock directory, as in /locks/workers/web-1.
"""

_REGISTRY_SEGMENTS = frozenset(
    b"alive backends brokers consumers discovery online pods presence registrations replicas"
    b" service svc upstreams".split()
)
"""
Weaker signs of a service registry. They count only as a whole path segment, and they do not stop a
key with a lock's name from being treated as a lock.
"""

_LEADER_TEXT = re.compile(b"|".join([*_LEADER_WORDS, _MASTER]))
"""Spares splitting most names into words: 0.9% of `python -m tests.benchmarks.jobs renewed`."""

_WORD = re.compile(rb"[A-Z]?[a-z]+|[A-Z]+(?![a-z])")
"""A word in snake case, kebab case or camel case."""

_ADDRESS = re.compile(
    rb"""
    \d{1,3}(?:\.\d{1,3}){3}(?::\d+)?              # IPv4
    | \[[0-9a-f:.]+\](?::\d+)? | (?=.*::)[0-9a-f:.]+ | (?:[0-9a-f]{1,4}:){7}[0-9a-f]{1,4}
    | (?:localhost|(?=[^:]*[.\d])[a-z][\w.-]*):\d{2,5}  # web-1:8080, unlike order:1042
    | [a-z]+:                                      # the scheme of a URL
    """,
    re.IGNORECASE | re.VERBOSE,
)

_TOKEN = re.compile(rb"[\w\[][\w.:\[\]-]*[\w\]]")
"""A part of a name, a list or a JSON object that could be an address."""

_RANDOM = re.compile(
    rb"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-z]{12,}|(?=\d*[a-f])[0-9a-f]{8,}",
    re.IGNORECASE,
)
"""A UUID, a lease ID, a timestamp or a token. Long words match too; `_is_word` filters them out."""

_HEX_LETTERS = re.compile(rb"[a-f]{12,}|[A-F]{12,}")
"""
A hex ID that happens to contain no digit. It must be long and in one case, because ordinary names
such as WebFacade and addFeedback also contain runs of hex letters.
"""


def is_named_like_lock(name: bytes) -> bool:
    """Return whether a key is named like a lock, such as /my-lock/job1 or lock:orders."""
    lowered = name.lower()
    if b"lock" not in lowered and b"mutex" not in lowered:  # fast path for most keys
        return False
    segments = name.rstrip(b"/").split(b"/")
    # A last segment that begins with "lock" usually names a lock. But in a service registry it
    # names a process, as in /services/lock-service.
    may_begin = _REGISTRY_WORDS.isdisjoint(lowered.split(b"/"))
    for segment in reversed(segments):
        if segment.lower() in _REGISTRY_WORDS or _ADDRESS.fullmatch(segment):
            return False
        words = _split_words(segment)
        if words and (words[-1] in _LOCK_WORDS or (may_begin and words[0] in _LOCK_WORDS)):
            return True
        may_begin = False
    return False


def is_named_like_leader(name: bytes) -> bool:
    """Return whether a key is named like a leader, such as /lock/leader or MasterLock."""
    if not _LEADER_WORDS.isdisjoint(_split_words(name)):
        return True
    ends = [word.end() for word in _WORD.finditer(name) if word[0].lower() == _MASTER]
    if not ends:
        return False
    # "master" means a leader only if it is followed by nothing but "lock" and an ID: a number, a
    # random token, or a process name such as node-1.
    rest = _RANDOM.sub(lambda token: token[0] if _is_word(token[0]) else b"", name[ends[-1] :])
    return all(word in _LOCK_WORDS or word in _REGISTRY_WORDS for word in _split_words(rest))


def has_leader_word(name: bytes, *, has_short_holds: bool = False) -> bool:
    """
    Return whether a name contains a word such as "leader", "election" or "master".

    This test is looser than `is_named_like_leader`. Callers use it to be more cautious, for example
    by not suggesting a revoke, but never to hide a finding.

    Args:
        has_short_holds: The lock has short holds of its own. "master" is then ignored.
    """
    if not _LEADER_TEXT.search(name.lower()):
        return False
    words = _split_words(name)
    return not _LEADER_WORDS.isdisjoint(words) or (_MASTER in words and not has_short_holds)


def looks_like_registration(key: LockKey) -> bool:
    """
    Return whether a key looks like a service registration.

    The signs are a word such as "services" in its path, or a network address in its name or value.
    """
    return (
        not _REGISTRY_WORDS.isdisjoint(_split_words(key.key))
        or not _REGISTRY_SEGMENTS.isdisjoint(re.split(rb"[/:]", key.key.lower()))
        or _contains_address(key.key)
        or _contains_address(key.value)
    )


def _contains_address(text: bytes) -> bool:
    return b"://" in text or any(map(_ADDRESS.fullmatch, _TOKEN.findall(text)))


def _split_words(name: bytes) -> list[bytes]:
    return [word.lower() for word in _WORD.findall(name)]


def is_lock_by_name(name: bytes, policy: Policy) -> bool:
    """
    Return whether a key counts as a lock because of its name.

    A name that also suggests a leader, such as /lock/leader, counts only if a hold limit is
    configured for it.
    """
    return is_named_like_lock(name) and (not is_named_like_leader(name) or policy.has_limit(name))


def may_be_unnamed_lock(lock: Lock, key: LockKey) -> bool:
    """Return whether a key of unknown kind could be recognized as a lock by its short holds."""
    if lock.kind is not Kind.UNKNOWN or lock.layout not in _AMBIGUOUS_LAYOUTS:
        return False
    return not (looks_like_registration(key) or is_named_like_leader(lock.name))


def with_kind_from_name(lock: Lock, policy: Policy) -> Lock:
    """Classify a key as a lock by its name, unless its layout or the config determines its kind."""
    is_open = lock.layout in _AMBIGUOUS_LAYOUTS and lock.basis is not Basis.POLICY
    if is_open and is_lock_by_name(lock.name, policy):
        return replace(lock, kind=Kind.LOCK, basis=Basis.NAME)
    return lock


def recognize_hand_made(
    locks: Sequence[Lock],
    policy: Policy,
    is_excluded: Callable[[bytes], bool],
    later_keys: frozenset[bytes],
) -> list[Lock]:
    """
    Classify keys as locks by their names, and set the `seniority` of those that may form a queue.

    Keys such as /locks/a/<UUID 1> and /locks/a/<UUID 2> may be two locks, or the holder and a
    waiter of one lock. The oldest of them is marked OLDEST, and the others LATER.

    Args:
        is_excluded: Returns whether the key with a given name is known not to be a lock.
        later_keys: The keys that may be waiting behind an older key outside the scanned range.
    """
    result = list(locks)
    queues: dict[bytes, list[tuple[int, int]]] = {}
    for index, lock in enumerate(locks):
        if lock.layout not in _AMBIGUOUS_LAYOUTS:
            continue
        named = with_kind_from_name(lock, policy)
        if named.kind is not Kind.LOCK or named.holder is None or is_excluded(lock.name):
            continue
        result[index] = named
        if (queue := possible_queue_of(lock.name)) != lock.name:
            queues.setdefault(queue, []).append((named.holder.create_revision, index))
    # A key without a lease can also be the holder, so check for keys that are queued behind one.
    unleased = (lock for lock in locks if queues and not lock.keys[0].has_lease)
    later_keys |= find_keys_behind(unleased, result)
    for members in queues.values():
        for position, (_, index) in enumerate(sorted(members)):
            is_later = position or result[index].name in later_keys
            seniority = Seniority.LATER if is_later else Seniority.OLDEST
            result[index] = replace(result[index], seniority=seniority)
    return result


def find_keys_behind(others: Iterable[Lock], locks: Iterable[Lock]) -> set[bytes]:
    """Return the names of the `locks` that may be queued behind an older key in `others`."""

    def identify_queue(lock: Lock) -> tuple[bytes, bool]:
        # Compare only keys that are both named like locks, or both not. /jobs/<ID>.lock guards the
        # data in /jobs/<ID>; it is not waiting behind that key.
        return possible_queue_of(lock.name), is_named_like_lock(lock.name)

    oldest: dict[tuple[bytes, bool], int] = {}
    for other in others:
        if other.kind in {Kind.LOCK, Kind.UNKNOWN}:
            queue, created = identify_queue(other), other.keys[0].create_revision
            oldest[queue] = min(created, oldest.get(queue, created))
    return {
        lock.name
        for lock in (locks if oldest else ())
        if oldest.get(identify_queue(lock), math.inf) < lock.keys[0].create_revision
    }


def possible_queue_of(name: bytes) -> bytes:
    """
    Return the name of the queue that a key may be in: /locks/a/* for /locks/a/<UUID>.

    If the last segment contains no random ID, the name is returned unchanged.
    """
    directory, slash, _ = name.rpartition(b"/")
    return name if _find_random_id(name) is None else directory + slash + b"*"


def cuts_possible_queue(prefix: bytes, name: bytes) -> bool:
    """
    Return whether a scan of `prefix` may miss other keys in the possible queue of `name`.

    For example, a scan of /locks/a/host1 finds /locks/a/host1-<UUID>, but misses an older key
    /locks/a/host2-<UUID> that may be the real holder.
    """
    start = _find_random_id(name)
    if start is None:
        return False
    # A prefix that ends in a lock word is safe: all keys in the queue of /app/lock-<ID> begin with
    # /app/lock-. This avoids reading everything under /app/.
    part = prefix[name.rfind(b"/") + 1 :].rstrip(b"-_:.").lower()
    return len(prefix) > start or (bool(part) and not part.endswith(tuple(_LOCK_WORDS)))


def _find_random_id(name: bytes) -> int | None:
    """Return the index of the first random ID in a name's last segment, or None."""
    words = _RANDOM.finditer(name, name.rfind(b"/") + 1)
    return next((word.start() for word in words if not _is_word(word[0])), None)


def _is_word(token: bytes) -> bool:
    """Return whether a token is an ordinary word: only letters, and not a hex ID without digits."""
    return token.isalpha() and not _HEX_LETTERS.fullmatch(token)


def list_holds(locks: Iterable[Lock]) -> frozenset[Hold]:
    """Return the keys that hold these locks, except those that may be waiting in a queue."""
    held = (lock for lock in locks if lock.seniority is not Seniority.LATER)
    return frozenset(key.hold for lock in held for key in lock.owners)
