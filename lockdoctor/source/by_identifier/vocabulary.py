"""What the words in an identifier say about locks."""

import re
from functools import lru_cache

_WORD = re.compile(r"[Uu]nLock|[A-Z]+(?![a-z])|[A-Z]?[a-z]+")

_ACQUIRING = frozenset(
    {"lock", "trylock", "locked", "locker", "mutex", "acquire", "synchronized"}
    | {"campaign", "elect", "election"}
)
_RELEASING = frozenset({"unlock", "release", "resign", "revoke"})
_CLOSING = frozenset({"close", "drop", "exit", "aexit", "stop", "dispose", "delete", "del"})
_REPORTING = frozenset(
    {"error", "errorf", "err", "exception", "log", "logger", "print", "printf", "println"}
)
_ABOUT_A_LOCK = frozenset(
    {"key", "path", "name", "prefix", "id", "option", "options", "config", "info", "result"}
    | {"is", "has", "remove", "delete", "refresh", "renew", "extend"}
)
"""With one of these, a name such as `lockKey` or `isLocked` only describes or maintains a lock."""

_VERBS_OF_LOCKERS = frozenset(
    {"new", "create", "take", "obtain", "claim", "hold", "do", "run", "execute", "using"}
)
_RUNS_CALLBACK = frozenset({"call", "run", "apply", "accept", "invoke", "execute"})

_BUILDS_TEXT = frozenset(
    {"join", "format", "sprintf", "sprint", "concat", "append", "build", "replace", "render"}
    | {"str", "string", "bytes", "byte", "encode", "b", "lower", "upper", "trim", "strip", "clean"}
    | {"from", "of", "to", "as", "into", "clone", "unwrap", "or", "default", "env", "getenv"}
    | {"key", "keys", "path", "name", "names", "prefix", "namespace", "value", "values"}
)
_WRITING = frozenset({"put", "txn", "transaction"})

SELF = frozenset({"self", "cls", "this", "Self", "super"})

MENTIONS_LOCK = re.compile(rb"Lock|LOCK|[Mm]utex|MUTEX|[Aa]cquire|(?<![bcBC])lock")
"""Matches `jobLock` and `dlock`, but not `block` or `clock`."""


@lru_cache(maxsize=65536)
def split_words(text: str) -> frozenset[str]:
    """Return the words of `tryLock`, `try_lock` or a piece of code, in lowercase."""
    return frozenset(map(str.lower, _WORD.findall(text)))


def says_acquire(name: str) -> bool:
    """Return True for `tryLock` and `NewMutex`, but not for `releaseLock` or `LockError`."""
    words = split_words(name)
    return bool(words & _ACQUIRING) and not words & (_RELEASING | _REPORTING | _ABOUT_A_LOCK)


def says_locker_acquires(receiver: str, name: str) -> bool:
    """Return True for `locks.take` and `dlock.New`, where only the receiver mentions locks."""
    return name.lower() in _VERBS_OF_LOCKERS and bool(MENTIONS_LOCK.search(receiver.encode()))


def says_only_acquire(name: str) -> bool:
    """Return True for `tryLockTask`, but not for `updateWithLock`, which does its own work."""
    return says_acquire(name) and not split_words(name) & {"with", "by", "under", "and"}


def says_enter(name: str) -> bool:
    """Return whether a method is the one that Python's `with` calls."""
    return name in {"__enter__", "__aenter__"}


def says_release(name: str) -> bool:
    return bool(split_words(name) & _RELEASING)


def says_close(name: str) -> bool:
    return bool(split_words(name) & _CLOSING)


def says_report(name: str) -> bool:
    """Return whether a call only puts its arguments into a log or an error."""
    return bool(split_words(name) & _REPORTING)


def says_text(name: str) -> bool:
    """Return whether a call probably returns the text that it gets, in another form."""
    return bool(split_words(name) & _BUILDS_TEXT)


def says_write(name: str) -> bool:
    return bool(split_words(name) & _WRITING)


def says_constructor(name: str) -> bool:
    """Return True for `__init__`, `new` and Go's `NewLocker`."""
    return name in {"__init__", "constructor"} or "new" in split_words(name)


def says_run(name: str) -> bool:
    """Return whether a method runs its receiver, as Java's `Callable.call` does."""
    return name in _RUNS_CALLBACK


def says_test(name: str) -> bool:
    return bool(split_words(name) & {"test", "tests"})
