"""Turns the results of a text search into places. None quotes its line, which may have a secret."""

import re
from collections.abc import Collection, Iterable, Iterator
from itertools import islice

from lockdoctor.core.evidence.leads import Mention
from lockdoctor.core.report.code_list import MAX_DETAILED_PLACES, ListedPlace, Role
from lockdoctor.lint.source_files import language_of_file, may_belong_to
from lockdoctor.source.tree import SourceTree, read_text

_GRANTS_LEASE = re.compile(rb"\bNewSession\(|\.[Gg]rant\(|\.lease\(")
"""The calls of Go's client, jetcd, python-etcd3, etcd3gw and npm's etcd3 that create a lease."""

# Each pattern also matches what is never closed. Otherwise the search would start again at the
# next quote, which takes quadratic time.
_STRINGS = rb'""".*?(?:"""|\Z)|"(?:[^"\\\n]|\\.)*"?' + rb"|'''.*?(?:'''|\Z)|'(?:[^'\\\n]|\\.)*'?"
_NOT_PYTHON_CODE = re.compile(rb"#[^\n]*|" + _STRINGS, re.DOTALL)
_NOT_CODE = re.compile(rb"//[^\n]*|/\*.*?(?:\*/|\Z)|`[^`]*`?|" + _STRINGS, re.DOTALL)


def list_mentions(mentions: Iterable[Mention]) -> Iterator[ListedPlace]:
    """Yield the lines that mention a lock, or use a constant that does."""
    for mention in mentions:
        verb = "mentions" if mention.constant_line is None else "uses a constant with"
        yield _list_match(mention.file, mention.line, f"{verb} {mention.describe_part()}")


def list_constants(mentions: Iterable[Mention]) -> Iterator[ListedPlace]:
    """Yield the lines that define the constants which some mentions use."""
    for mention in mentions:
        if mention.constant_line is not None:
            yield _list_match(mention.constant_file, mention.constant_line, "defines that constant")


def _list_match(file: str, line: int, fact: str) -> ListedPlace:
    return ListedPlace(file, line, fact=fact, role=Role.MENTION)


def list_lease_grants(tree: SourceTree, languages: Collection[str]) -> list[ListedPlace]:
    """
    List the lines that look like calls that create a session or a lease.

    Args:
        languages: Those of the processes that keep the leases alive; "" stands for any.
    """
    with_etcd: list[ListedPlace] = []
    others: list[ListedPlace] = []
    for path in filter(language_of_file, tree.program_paths):
        is_wanted = tree.has_time() and any(may_belong_to(path, name) for name in languages)
        if is_wanted and (content := read_text(path)) and _GRANTS_LEASE.search(content):
            # Other libraries have a NewSession too, but a client can also come from another file.
            places = with_etcd if b"etcd" in content.lower() else others
            places += islice(_list_grants_in(path, content), MAX_DETAILED_PLACES)
    return [*with_etcd, *others]


def _list_grants_in(path: str, content: bytes) -> Iterator[ListedPlace]:
    not_code = _NOT_PYTHON_CODE if language_of_file(path) == "Python" else _NOT_CODE
    code = not_code.sub(lambda match: b"\n" * match[0].count(b"\n"), content)
    for number, line in enumerate(code.split(b"\n"), 1):
        if call := _GRANTS_LEASE.search(line):
            yield _list_match(path, number, f"calls {call[0].decode().strip('.(')}")
