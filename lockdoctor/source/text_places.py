"""Turns the results of a text search into places that look like grep's."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from lockdoctor.core.evidence.leads import CodeMentions
from lockdoctor.core.report.code_list import MAX_PLACES, ListedPlace
from lockdoctor.lint.source_files import may_belong_to
from lockdoctor.source.quoting import QuotedFile, is_program_source
from lockdoctor.source.text_search import read_program_files, read_text

_GRANTS_LEASE = re.compile(rb"\bNewSession\(|\.[Gg]rant\(|\.lease\(")
"""The calls of Go's client, jetcd, python-etcd3, etcd3gw and npm's etcd3 that create a lease."""


@dataclass
class MentionQuotes:
    """Quotes the lines that mention locks. Thousands of locks can share the same few lines."""

    _files: dict[str, QuotedFile] = field(default_factory=dict)
    _quotes: dict[tuple[str, int, bytes], str] = field(default_factory=dict)

    def list_places(self, mentions: CodeMentions, name: bytes) -> list[ListedPlace]:
        """List a lock's mentions, and after them the constants that they use."""
        places, constants = [], []
        for mention in mentions.places:
            text, part = (
                (mention.beginning or mention.ending).encode() or name,
                mention.describe_part(),
            )
            if mention.constant_line is None:
                places.append(self._list(mention.file, mention.line, f"mentions {part}", text))
                continue
            places.append(self._list(mention.file, mention.line, f"uses a constant with {part}"))
            file, line = mention.constant_file, mention.constant_line
            constants.append(self._list(file, line, "defines that constant", text))
        return [*places, *constants]

    def _list(self, path: str, line: int, fact: str, text: bytes = b"") -> ListedPlace:
        if not is_program_source(path):
            return ListedPlace(path, line, fact=fact)
        if path not in self._files:
            self._files[path] = QuotedFile(path, read_text(path) or b"")
        if (path, line, text) not in self._quotes:
            self._quotes[path, line, text] = self._files[path].quote(line, text)
        return ListedPlace(path, line, fact=fact, quote=self._quotes[path, line, text])


def list_lease_grants(root: Path, languages: Collection[str]) -> list[ListedPlace]:
    """
    List the lines that look like calls that create a session or a lease.

    Args:
        languages: Those of the processes that keep the leases alive; "" stands for any.
    """
    with_etcd: list[ListedPlace] = []
    others: list[ListedPlace] = []
    for path, content in read_program_files(root):
        if is_program_source(path) and any(may_belong_to(path, name) for name in languages):
            # Other libraries have a NewSession too, but a client can also come from another file.
            places = with_etcd if b"etcd" in content.lower() else others
            places += islice(_list_grants_in(QuotedFile(path, content)), MAX_PLACES)
    return [*with_etcd, *others]


def _list_grants_in(file: QuotedFile) -> Iterator[ListedPlace]:
    lines = file.content.split(b"\n") if _GRANTS_LEASE.search(file.content) else ()
    for number, line in enumerate(lines, 1):
        if (call := _GRANTS_LEASE.search(line)) and (quote := file.quote(number, call[0])):
            fact = f"calls {call[0].decode().strip('.(')}"
            yield ListedPlace(file.path, number, fact=fact, quote=quote)
