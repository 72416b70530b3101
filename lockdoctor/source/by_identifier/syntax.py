"""Source files and the nodes of their syntax trees, which look the same in every language."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import NamedTuple

from tree_sitter import Node

from lockdoctor.source.by_identifier.languages import Grammar

MAX_DEPTH = 60
"""How many enclosing nodes are read. tree-sitter finds each from the root, however deep that is."""

_MAX_IDENTIFIERS = 200
"""How many identifiers one search of a node returns."""

_MAX_TARGET_DEPTH = 4
"""How deep a name can be in an assignment's target, as in `(a, self.b) = ...`."""

_IDENTIFIER = re.compile(rb"[A-Za-z_]\w*")

_GO_IMPORT = re.compile(r'(?:(\w+)[ \t]+)?"(?:[^"/\n]*/)*?([^"/\n]+(?:/v\d+)?)"')
"""Matches an import's alias, and the end of its path: `lock`, or with a version `lock/v2`."""


@dataclass(eq=False)
class File:
    """A source file. It is parsed only when one of its nodes is needed."""

    path: str
    content: bytes
    grammar: Grammar

    @cached_property
    def root(self) -> Code:
        """The whole syntax tree. What does not parse becomes ERROR nodes, which mean nothing."""
        tree = self.grammar.parser.parse(self.grammar.hide_new_syntax(self.content))
        return Code(self, tree.root_node)

    @cached_property
    def directory(self) -> str:
        return self.path.rpartition("/")[0]

    @cached_property
    def module(self) -> str:
        """The name by which other files import it, in lowercase."""
        stem = self.path.rpartition("/")[2].partition(".")[0]
        is_directory = self.grammar.imports_directories or stem in self.grammar.index_files
        return (self.directory.rpartition("/")[2] if is_directory else stem).lower()

    @cached_property
    def go_imports(self) -> dict[str, str]:
        """The end of each import's path, by the name that the file uses for it."""
        texts = (child.text for child in self.root.children if child.type == "import_declaration")
        found = (pair for text in texts for pair in _GO_IMPORT.findall(text.removeprefix("import")))
        return {alias or end.partition("/")[0]: end for alias, end in found}

    @cached_property
    def lowercase(self) -> bytes:
        return self.content.lower()

    @cached_property
    def imports_client(self) -> bool:
        return any(client in self.content for client in self.grammar.clients)

    @cached_property
    def mentions_etcd(self) -> bool:
        return b"etcd" in self.content.lower() or "etcd" in self.path.lower()

    def find_node(self, start: int, end: int) -> Code:
        """Return the smallest node that spans some bytes."""
        root = self.root.node
        return Code(self, root.named_descendant_for_byte_range(start, end) or root)

    def find_identifier(self, offset: int, word: bytes) -> Code | None:
        """Return the identifier at an offset; None if the word is in a comment or plain text."""
        code = self.find_node(offset, offset + len(word))
        if code.is_identifier:
            return code
        # Rust's `format!("{NAME}")` has no node for the identifier.
        return code.find_string() if self.content[offset - 1 : offset] == b"{" else None


def find_offsets(
    content: bytes, text: bytes, start: int = 0, end: int | None = None
) -> Iterator[int]:
    """Yield where a text is, except as a part of a longer identifier. This needs no parsing."""
    # In half-typed code such as `locks.(name)`, a grammar supplies an identifier without text.
    while text and (start := content.find(text, start, end)) >= 0:
        after = start + len(text)
        # Python's `f"..."` has a letter before its literal.
        is_longer = _is_word(content[start - 1 : start]) or _is_word(content[after : after + 1])
        if not (is_longer and _is_word(text[:1])):
            yield start
        start = after


def _is_word(byte: bytes) -> bool:
    return byte.isalnum() or byte == b"_"


class Code(NamedTuple):
    """A node of a file's syntax tree."""

    file: File
    node: Node

    @property
    def grammar(self) -> Grammar:
        return self.file.grammar

    @property
    def type(self) -> str:
        return self.node.type

    @property
    def start(self) -> int:
        return self.node.start_byte

    @property
    def source(self) -> bytes:
        return self.file.content[self.node.start_byte : self.node.end_byte]

    @property
    def text(self) -> str:
        return self.source.decode(errors="replace")

    @property
    def line(self) -> int:
        return self.file.content.count(b"\n", 0, self.start) + 1

    @property
    def is_identifier(self) -> bool:
        return "identifier" in self.type and self.node.named_child_count == 0

    @property
    def is_string(self) -> bool:
        return self.type in self.grammar.strings

    @property
    def is_function(self) -> bool:
        return self.type in self.grammar.functions

    @property
    def parent(self) -> Code | None:
        return self._wrap(self.node.parent)

    @property
    def next_sibling(self) -> Code | None:
        return self._wrap(self.node.next_named_sibling)

    @property
    def children(self) -> list[Code]:
        """Its named children, without comments."""
        return [Code(self.file, node) for node in self.node.named_children if not node.is_extra]

    def field(self, name: str) -> Code | None:
        return self._wrap(self.node.child_by_field_name(name))

    def _wrap(self, node: Node | None) -> Code | None:
        return None if node is None else Code(self.file, node)

    def contains(self, other: Code) -> bool:
        start, end = self.node.byte_range
        return self.file is other.file and start <= other.start and other.node.end_byte <= end

    def walk_up(self, max_depth: int = MAX_DEPTH) -> Iterator[Code]:
        """Yield the nodes that contain it, innermost first."""
        node = self.node
        for _ in range(max_depth):
            if (parent := node.parent) is None:
                return
            node = parent
            yield Code(self.file, node)

    def find_string(self) -> Code | None:
        """Return the literal that this is, or is the text of."""
        return next((code for code in (self, *self.walk_up(1)) if code.is_string), None)

    def find_word(self, word: str) -> list[Code]:
        """Return the identifiers inside it that are a certain word."""
        text = word.encode()
        offsets = find_offsets(self.file.content, text, *self.node.byte_range)
        found = (self.file.find_identifier(at, text) for at in islice(offsets, _MAX_IDENTIFIERS))
        return list(filter(None, found))

    def find_identifiers(self, is_wanted: Callable[[str], bool]) -> list[Code]:
        """Return the identifiers inside it whose text is wanted."""
        words = set(_IDENTIFIER.findall(self.file.content, *self.node.byte_range))
        wanted = sorted(filter(is_wanted, map(bytes.decode, words)))[:_MAX_IDENTIFIERS]
        return sorted(
            (code for word in wanted for code in self.find_word(word)), key=lambda code: code.start
        )

    def split_member(self) -> tuple[Code | None, Code]:
        """Return `a` and `b` for `a.b`, and None and the node itself for anything else."""
        code = self.children[0] if self.type in self.grammar.generics and self.children else self
        if code.type not in self.grammar.members:
            return None, code
        receiver, name = map(code.field, self.grammar.members[code.type])
        return receiver, name or code

    @property
    def last_name(self) -> str:
        """The `b` of `b` or `a.b`; "" for an expression without a name."""
        _, name = self.split_member()
        return "" if name.node.named_child_count else name.text

    @property
    def qualifier(self) -> Code | None:
        """For the `b` of `a.b`, that `a`."""
        receiver, name = (self.parent or self).split_member()
        return receiver if name == self else None

    @property
    def target(self) -> Code | None:
        """For a node that gives a name a value, the part that has the name."""
        field = self.grammar.bindings.get(self.type)
        return self.field(field) if field else None

    def list_names(self, max_depth: int = _MAX_TARGET_DEPTH) -> list[Code]:
        """Return the identifiers that get a value in a target such as `a, b` or `self.a`."""
        _, code = self.split_member()
        if code.is_identifier:
            return [code]
        parts = code.children if max_depth else []
        if code.source.endswith(b"]") and not code.source.startswith(b"["):
            parts = parts[:1]  # in `locks[id] = lock`, the table gets the value
        return [name for part in parts for name in part.list_names(max_depth - 1)]

    def find_binding(self) -> Code | None:
        """Return the node that gives this identifier a value; None if it is only used here."""
        for code in self.walk_up(_MAX_TARGET_DEPTH):
            if target := code.target:
                return code if target.contains(self) and self in target.list_names() else None
        return None

    def find_owner(self) -> str:
        """Return the name of the type that it belongs to; "" if there is none."""
        for code in (self, *self.walk_up()):
            if (field := self.grammar.owners.get(code.type)) and (name := code.field(field)):
                # Go names a method's type in its receiver, such as `(q *Queue[T])`.
                words = re.findall(r"\w+", re.split(r"[<\[]", name.text)[0])
                return words[-1] if words else ""
        return ""
