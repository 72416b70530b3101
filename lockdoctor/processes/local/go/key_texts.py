"""Finds the texts of mutexes' keys in a Go process. Without its text, no Mutex can unlock a key."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from lockdoctor.core.evidence.holder_state import HeldMutex
from lockdoctor.processes.local.go.heap import Slot, SlotState
from lockdoctor.processes.local.go.process import GoProcess
from lockdoctor.processes.local.go.search import (
    WordSearch,
    find_texts,
    is_pointer,
    require_all_searched,
)
from lockdoctor.processes.local.words import WORD_BYTES, WordFinder


class KeyTexts:
    """Recognizes the texts of some keys. Under a namespace, a Mutex has only the end of its key."""

    def __init__(self, keys: Iterable[bytes]) -> None:
        self._by_end: dict[bytes, list[bytes]] = defaultdict(list)
        """The keys by their slash and lease ID."""
        for key in keys:
            self._by_end[key[key.rfind(b"/") :]].append(key)
        longest = max(len(key) for keys in self._by_end.values() for key in keys)
        self.lengths = range(min(map(len, self._by_end)) + 1, longest + 1)

    def match(self, text: bytes) -> list[bytes]:
        """Return the key that is this text, or else those that end with it."""
        keys = self._by_end.get(text[text.rfind(b"/") :], ()) if len(text) in self.lengths else ()
        return [text] if text in keys else [key for key in keys if key.endswith(text)]

    def find(self, process: GoProcess) -> Iterator[tuple[bytes, Slot]]:
        """Yield each key with each object that is its text, or may be."""
        for at, end, slot in find_texts(process, self._by_end):
            if slot.state is SlotState.UNKNOWN:
                yield from ((key, slot) for key in self._by_end[end])
            elif slot.is_in_use and (size := at + len(end) - slot.start) in self.lengths:
                yield from (
                    (key, slot) for key in self.match(process.memory.read(slot.start, size))
                )


def find_keys_with_text(process: GoProcess, mutexes: Collection[HeldMutex]) -> set[bytes]:
    """
    Return the keys whose text the program may still have.

    etcd answers each TryLock with the holder's key. So a text that no collection has examined
    counts only if something other than such a reply points to it.

    Raises:
        ProcessReadError: Not all memory could be searched.
    """
    revisions = {mutex.key: mutex.create_revision for mutex in mutexes}
    found, new = set[bytes](), defaultdict[int, list[bytes]](list)
    process.memory.skipped.clear()
    for key, slot in KeyTexts(revisions).find(process):
        if slot.state is SlotState.NEW:
            new[slot.start].append(key)
        else:
            found.add(key)
    if texts := [text for text, keys in new.items() if not found.issuperset(keys)]:
        search = WordSearch(process, WordFinder(texts, are_pointers=True))
        for at, text, slot in search.find_in_memory():
            # In a KeyValue, the key's pointer, length and capacity precede its create revision.
            revision = process.memory.read_word(at + 3 * WORD_BYTES)
            if is_pointer(process, at, slot):
                found.update(key for key in new[text] if revisions[key] != revision)
        found.update(key for text, _ in search.find_in_frames() for key in new[text])
    if len(found) < len(revisions):
        require_all_searched(process)
    return found
