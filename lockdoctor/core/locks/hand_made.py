"""
Recognize hand-made locks: one key on a lease, in no known layout.

A registration looks the same, so only the name can tell. That is enough to report such a key, but
never to delete it without a person.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Sequence

from msgspec.structs import replace

from lockdoctor.core.locks.locks import Basis, Hold, Kind, Lock, LockKey, Seniority
from lockdoctor.core.locks.policy import Policy

_OPEN_LAYOUTS = frozenset({"leased-key", "single-key-empty", "single-key-uuid", "go-zero-other"})
"""The recipes of leased keys that locks and registrations have in common."""

_LOCK_WORDS = frozenset(
    qualifier + word
    for qualifier in (b"", b"my", b"kv", b"db", b"job", b"task", b"dist", b"etcd", b"rw", b"global")
    for word in (b"lock", b"locks", b"mutex")
)
"""Only these qualifiers may be joined to the word, or clock and deadlock would be locks too."""

_LEADER_WORDS = frozenset({b"leader", b"election", b"elections"})
"""Vitess keeps its elections under the plural, and its recipe takes only names of one segment."""

_MASTER = b"master"
"""A leader in /db/master, but only a topic or a branch in /locks/master-data-sync."""

_REGISTRY_WORDS = frozenset(
    b"agent agents clients devices endpoint endpoints heartbeat heartbeats hosts instance instances"
    b" member members node nodes peer peers registry servers services sessions waiter waiters"
    b" worker workers".split()
)
"""A directory of this name lists processes or things, even under a lock's directory."""

_REGISTRY_SEGMENTS = frozenset(
    b"alive backends brokers consumers discovery online pods presence registrations replicas"
    b" service svc upstreams".split()
)
"""Weaker signs of a registry: they count only as a whole segment, and yield to a lock's name."""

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
"""A UUID, a lease ID, a timestamp or a token. `_is_word` tells them from a long word."""

_HEX_LETTERS = re.compile(rb"[a-f]{12,}|[A-F]{12,}")
"""Shorter runs and mixed case occur in ordinary names, such as WebFacade and addFeedback."""


def is_named_like_lock(name: bytes) -> bool:
    """Return whether a key's name says that it is a lock, as /my-lock/job1 or lock:orders do."""
    lowered = name.lower()
    if b"lock" not in lowered and b"mutex" not in lowered:  # spares most keys the rest
        return False
    segments = name.rstrip(b"/").split(b"/")
    # In a registry, a name that only begins with the word is a process: /services/lock-service.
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
    """Return whether a name says that its holder leads, as /lock/leader or MasterLock do."""
    if not _LEADER_WORDS.isdisjoint(_split_words(name)):
        return True
    ends = [word.end() for word in _WORD.finditer(name) if word[0].lower() == _MASTER]
    if not ends:
        return False
    # Only "lock" and an ID may follow: a number, a random token, or a process such as node-1.
    rest = _RANDOM.sub(lambda token: token[0] if _is_word(token[0]) else b"", name[ends[-1] :])
    return all(word in _LOCK_WORDS or word in _REGISTRY_WORDS for word in _split_words(rest))


def has_leader_word(name: bytes, *, takes_turns: bool = False) -> bool:
    """
    Return whether a name may be a leader's. That withholds a step, but hides no finding.

    Args:
        takes_turns: The lock has brief turns of its own, which outweigh the word "master".
    """
    words = _split_words(name)
    return not _LEADER_WORDS.isdisjoint(words) or (_MASTER in words and not takes_turns)


def looks_like_registration(key: LockKey) -> bool:
    """Return whether a key has a registry's word in its path, or an address as name or value."""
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
    """Return whether a name makes a key a lock. A leader's does so only if it has a hold limit."""
    return is_named_like_lock(name) and (not is_named_like_leader(name) or policy.has_limit(name))


def may_be_unnamed_lock(lock: Lock, key: LockKey) -> bool:
    """Return whether brief turns could show that a key of unknown kind is a lock."""
    if lock.kind is not Kind.UNKNOWN or lock.layout not in _OPEN_LAYOUTS:
        return False
    return not (looks_like_registration(key) or is_named_like_leader(lock.name))


def with_kind_from_name(lock: Lock, policy: Policy) -> Lock:
    """Make a key a lock if its name says so, and neither its layout nor a setting has a say."""
    is_open = lock.layout in _OPEN_LAYOUTS and lock.basis is not Basis.POLICY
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
    Return the locks with kinds from their names, and with their seniority in a possible queue.

    Args:
        is_excluded: Whether the key of this name is known not to be a lock.
    """
    result = list(locks)
    queues: dict[bytes, list[tuple[int, int]]] = {}
    for index, lock in enumerate(locks):
        if lock.layout not in _OPEN_LAYOUTS:
            continue
        named = with_kind_from_name(lock, policy)
        if named.kind is not Kind.LOCK or named.holder is None or is_excluded(lock.name):
            continue
        result[index] = named
        if (queue := possible_queue_of(lock.name)) != lock.name:
            queues.setdefault(queue, []).append((named.holder.create_revision, index))
    # The holder's key may lack a lease, and still blocks its queue.
    unleased = (lock for lock in locks if queues and not lock.keys[0].has_lease)
    later_keys |= find_keys_behind(unleased, result)
    for members in queues.values():
        for position, (_, index) in enumerate(sorted(members)):
            is_later = position or result[index].name in later_keys
            seniority = Seniority.LATER if is_later else Seniority.OLDEST
            result[index] = replace(result[index], seniority=seniority)
    return result


def find_keys_behind(others: Iterable[Lock], locks: Iterable[Lock]) -> set[bytes]:
    """Return the names of the locks that may be waiting behind one of some keys of any layout."""

    def identify_queue(lock: Lock) -> tuple[bytes, bool]:
        # /jobs/<ID>.lock guards /jobs/<ID>, and does not wait for it.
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
    """Return a name with * for its last segment, if any part of that is random."""
    directory, slash, _ = name.rpartition(b"/")
    return name if _find_random_id(name) is None else directory + slash + b"*"


def cuts_possible_queue(prefix: bytes, name: bytes) -> bool:
    """Return whether a prefix of a name may hide a part of its queue, such as other hosts' keys."""
    start = _find_random_id(name)
    if start is None:
        return False
    # All keys of /app/lock-<ID> begin alike, which spares a read of all that is under /app/.
    part = prefix[name.rfind(b"/") + 1 :].rstrip(b"-_:.").lower()
    return len(prefix) > start or (bool(part) and not part.endswith(tuple(_LOCK_WORDS)))


def _find_random_id(name: bytes) -> int | None:
    """Return the index at which a random part of a name's last segment begins; None without one."""
    words = _RANDOM.finditer(name, name.rfind(b"/") + 1)
    return next((word.start() for word in words if not _is_word(word[0])), None)


def _is_word(token: bytes) -> bool:
    """Return whether a token has only letters, and is not a hex ID that lacks a digit."""
    return token.isalpha() and not _HEX_LETTERS.fullmatch(token)


def list_holds(locks: Iterable[Lock]) -> frozenset[Hold]:
    """Return the keys that hold these locks, except those that may be waiting in a queue."""
    held = (lock for lock in locks if lock.seniority is not Seniority.LATER)
    return frozenset(key.hold for lock in held for key in lock.owners)
