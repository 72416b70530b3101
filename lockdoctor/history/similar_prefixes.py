"""Find the prefix that the user meant, among those under which earlier runs saw keys."""

from collections.abc import Callable, Iterator
from itertools import islice

from lockdoctor.core.analysis.unmatched_tables import is_misspelling

MAX_DIRECTORIES = 100
"""How many directories are compared with a segment. Each takes one query."""

type FindKey = Callable[[bytes], bytes | None]
"""Returns the first stored key that sorts at or after its argument."""


def find_stored_prefix(prefix: bytes, find_key: FindKey) -> bytes | None:
    """Return a prefix with stored keys that differs from this one by a typo in one segment."""

    def is_stored(candidate: bytes) -> bool:
        key = find_key(candidate)
        return key is not None and key.startswith(candidate)

    segments = prefix.split(b"/")
    for index, segment in enumerate(segments):
        parent = b"".join(name + b"/" for name in segments[:index])
        rest = b"".join(b"/" + name for name in segments[index + 1 :])
        if is_stored(parent + segment + rest[:1]):
            continue
        for name in islice(_list_directories(parent, find_key), MAX_DIRECTORIES):
            if is_misspelling(segment, name) and is_stored(parent + name + rest):
                return parent + name + rest
        break
    return None


def _list_directories(parent: bytes, find_key: FindKey) -> Iterator[bytes]:
    """Yield the segments that follow `parent` in the stored keys, skipping the keys under each."""
    key = find_key(parent)
    while key is not None and key.startswith(parent):
        name, slash, _ = key.removeprefix(parent).partition(b"/")
        yield name
        key = find_key(parent + name + (b"0" if slash else b"\0"))  # "0" follows "/"
