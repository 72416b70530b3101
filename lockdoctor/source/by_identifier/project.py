"""Finds strings, uses and definitions in a program's files, and parses only those that have one."""

import os
import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from functools import lru_cache
from itertools import islice, takewhile

from lockdoctor.lint.lookups import cached_method, group_by
from lockdoctor.source.by_identifier.functions import (
    CACHE_SIZE,
    Call,
    Function,
    find_function,
    is_local,
)
from lockdoctor.source.by_identifier.spelling import (
    LITERAL,
    MAX_NAME_BYTES,
    Name,
    Part,
    could_name_a_lock,
    find_first_word,
)
from lockdoctor.source.by_identifier.syntax import Code, File, find_offsets
from lockdoctor.source.by_identifier.vocabulary import (
    MENTIONS_LOCK,
    SELF,
    says_acquire,
    split_words,
)

FEW_FILES = 12
"""A word that is in more files than this probably has several meanings."""

MAX_SEARCHED_FILES = 200
"""A word that is in more files than this is followed only in its own directory."""

MAX_OCCURRENCES = 40
"""How many occurrences of one word or literal are followed."""

_MAX_RARE_FILES = 3
"""A literal that is in more files than this is a common word."""

_MAX_FILTER_WORDS = 40
"""Up to this many words are faster to look for one by one than all of a file's strings."""

_NEAR_BYTES = 200
_NEAR_WORDS = (b"lock", b"mutex", b"acquire")

_MODULE_NAME = re.compile(rb"\w+(?:-\w+)*")
_GO_PACKAGE = re.compile(rb"^package (\w+)", re.MULTILINE)


class Project:
    """The files of one language. Without types or imports, identifiers are matched by name."""

    def __init__(self, files: Iterable[File], words: Collection[bytes]) -> None:
        """
        Index the files.

        Args:
            words: Those of all the locks' names. A string that begins with another is not indexed.
        """
        self._files = list(files)
        self._by_literal: dict[bytes, list[File]] = defaultdict(list)
        self._by_module = group_by(self._files, lambda file: os.fsencode(file.module))
        for file in self._files:
            if len(words) > _MAX_FILTER_WORDS or any(word in file.content for word in words):
                for literal in set(LITERAL.findall(file.content)):
                    if _may_be_name(literal) and find_first_word(literal) in words:
                        self._by_literal[literal].append(file)
        self._by_first_word = group_by(self._by_literal, find_first_word)
        self._lock_files = [
            file for file in self._files if file.mentions_etcd or _has_lock_path(file)
        ]

    def list_literals(self, name: Name) -> dict[bytes, Part]:
        """Return the literals that spell a part of a name, each with that part."""
        literals = sorted(
            literal for word in name.words for literal in self._by_first_word.get(word, ())
        )
        parts = {literal: name.find_part(literal) for literal in literals}
        return {
            literal: part for literal, part in parts.items() if part and could_name_a_lock(literal)
        }

    def is_common(self, literal: bytes) -> bool:
        return len(self._by_literal[literal]) > _MAX_RARE_FILES

    # Thousands of locks can have the same few strings and functions.
    @cached_method
    def find_strings(self, literal: bytes) -> list[Code]:
        """Return the places where a literal is one, and is not quoted in a comment."""
        places = _select_places(self._by_literal[literal], literal)
        nodes = (file.find_node(offset, offset + len(literal)) for file, offset in places)
        return list(filter(None, map(Code.find_string, nodes)))

    @cached_method
    def find_members(self, word: str) -> list[Code]:
        """Return each `Kind.Word`, in which the word may be an enum's member."""
        uses = _find_identifiers(self._list_mentioning(word), word)
        return [use for use in uses if use.qualifier and not use.find_binding()]

    @cached_method
    def find_uses(self, definition: Code) -> list[Code]:
        """Return the identifiers that may refer to a constant, a field or a function."""
        word, home, owner = definition.text, definition.file, definition.find_owner()
        files = self._list_mentioning(word)
        # `namespace` or `LOCK_KEY` means something else in most files, but `REFUND_LOCK` does not.
        is_rare = len(files) <= FEW_FILES and len(split_words(word)) > 1
        if len(files) > MAX_SEARCHED_FILES:  # such as `name`, which few files can mean
            files = [
                file for file in files if file.directory == home.directory or says_acquire(word)
            ]
        if not is_rare or any(_defines(file, word) for file in files if file is not home):
            files = [file for file in files if _can_see(file, home, owner)]
        return [
            use for use in _find_identifiers(files, word) if _may_refer_to(use, definition, owner)
        ]

    def list_etcd_files(self) -> list[File]:
        """Return a few files that may use etcd, first those whose path mentions locks."""
        files = [file for file in self._lock_files if file.mentions_etcd]
        files.sort(key=lambda file: (not _has_lock_path(file), not file.imports_client))
        return files[:FEW_FILES]

    def find_callers(self, function: Function) -> list[Call]:
        uses = self.find_uses(function.identifier) if function.identifier else []
        return [call for call in map(Call.of, uses) if call and function.accepts(call)]

    def find_creations(self, method: Function) -> list[Call]:
        """Return the calls that create an object of a method's type: `Gate()`, or `NewGate()`."""
        words = method.owner, f"New{method.owner}"
        firsts = (use for word in words for use in method.file.root.find_word(word)[:1])
        calls = (Call.of(use) for first in firsts for use in self.find_uses(first))
        return [call for call in calls if call and call.creates_object]

    @cached_method
    def find_definitions(self, call: Call) -> list[Function]:
        """Return the functions that a call may run, likeliest first. A type has all its methods."""
        caller, name = find_function(call.code), call.name
        found = [
            function
            for function in self._list_functions(caller.file, name)
            if function.name != name or (function != caller and function.accepts(call))
            if not _names_other_package(call.receiver, function.file)
        ]
        siblings = [
            function
            for function in found
            if (function.file, function.owner) == (caller.file, caller.owner)
        ]
        if caller.is_self(call.receiver) or call.receiver_name == caller.owner:
            return siblings or found
        # `self.client.lock()` calls another type's method, and `metaDriver` is a `MetaDriver`.
        receiver = {word for word in split_words(call.receiver_name) if not says_acquire(word)}
        likeness = {
            function: len(receiver & split_words(function.owner))
            for function in found
            if function not in siblings
        }
        return [function for function in likeness if likeness[function] == max(likeness.values())]

    @cached_method
    def _list_functions(self, caller: File, name: str) -> list[Function]:
        """Return the functions of a name that a file can call, and the methods of such a type."""
        imported = self._list_imported(caller)
        files = _sort_by_distance((file for file in imported if _may_define(file, name)), caller)
        # A call through an interface or a base class names no module. But in a file that has the
        # client, such a call goes to the client.
        if not caller.imports_client:
            files += _sort_by_distance(self._list_defining(name) - imported, caller)
        uses = (use for file in files[:FEW_FILES] for use in file.root.find_word(name))
        return [function for use in uses for function in _list_named_by(use)]

    @cached_method
    def _list_defining(self, name: str) -> set[File]:
        """Return the files that may define a name. `get` only matters in those about locks."""
        files = self._list_mentioning(name) if says_acquire(name) else self._lock_files
        return {file for file in files if _may_define(file, name)}

    @cached_method
    def _list_imported(self, file: File) -> set[File]:
        """Return a file and the modules that it names."""
        words = self._by_module.keys() & _MODULE_NAME.findall(file.lowercase)
        if file.grammar.imports_directories:
            words.add(os.fsencode(file.module))
        return {file}.union(*(self._by_module.get(word, ()) for word in words))

    @cached_method
    def _list_mentioning(self, word: str) -> list[File]:
        text = word.encode()
        return [
            file for file in self._files if text in file.content and _has_word(file.content, text)
        ]


def count_shared_directories(path: str, other: str) -> int:
    """Return how many directories two paths begin with alike. More suggests the same program."""
    pairs = zip(path.split("/")[:-1], other.split("/")[:-1], strict=False)
    return len(list(takewhile(lambda pair: pair[0] == pair[1], pairs)))


def _sort_by_distance(files: Iterable[File], home: File) -> list[File]:
    def rank(file: File) -> tuple[bool, int, str]:
        return file is not home, -count_shared_directories(file.path, home.path), file.path

    return sorted(files, key=rank)


def _has_lock_path(file: File) -> bool:
    return MENTIONS_LOCK.search(os.fsencode(file.path)) is not None


def _has_word(content: bytes, word: bytes) -> bool:
    return next(find_offsets(content, word), None) is not None


def _find_identifiers(files: Iterable[File], word: str) -> list[Code]:
    text = word.encode()
    places = _select_places(files, text)
    return list(filter(None, (file.find_identifier(offset, text) for file, offset in places)))


def _select_places(files: Iterable[File], text: bytes) -> list[tuple[File, int]]:
    """Return the offsets of a text in some files. Of too many, those near a lock are kept."""

    def is_near_lock(file: File, offset: int) -> bool:
        near = file.content[max(0, offset - _NEAR_BYTES) : offset + _NEAR_BYTES].lower()
        return any(word in near for word in _NEAR_WORDS)

    places = [
        (file, offset)
        for file in files
        for offset in islice(find_offsets(file.content, text), MAX_OCCURRENCES)
    ]
    near = [place for place in places if is_near_lock(*place)][:MAX_OCCURRENCES]
    return list(dict.fromkeys([*near, *places[:FEW_FILES]]))


@lru_cache(CACHE_SIZE)
def _may_define(file: File, name: str) -> bool:
    """Return whether a file has what looks like a definition of a name. This only saves parsing."""
    content, word, grammar = file.content, name.encode(), file.grammar
    for start in find_offsets(content, word):
        if content.endswith(grammar.keywords, 0, start):
            return True
        if grammar.bare_header and grammar.bare_header.match(content, start + len(word)):
            return True
    return False


def _list_named_by(identifier: Code) -> Iterator[Function]:
    """Yield the function that an identifier names, or the methods of the type that it names."""
    parent = identifier.parent or identifier
    owner_field = identifier.grammar.owners.get(parent.type)
    if owner_field and parent.field(owner_field) == identifier and (body := parent.field("body")):
        members = (member.field("definition") or member for member in body.children)  # decorated
        yield from (Function.read(member) for member in members if member.is_function)
    elif (function := Function.named_by(identifier)) and function.name != function.owner:
        yield function


@lru_cache(CACHE_SIZE)
def _defines(file: File, word: str) -> bool:
    """Return whether a file has its own constant or function of a name, and does not import it."""
    return any(map(_is_definition, file.root.find_word(word)))


def _is_definition(identifier: Code) -> bool:
    parent = identifier.parent or identifier
    if function := Function.named_by(identifier):
        return not function.owner
    if parent.target != identifier or parent.type not in identifier.grammar.declarations:
        return False
    # `const NAME = keys.NAME` is an import.
    return len(parent.find_word(identifier.text)) == 1 and find_function(identifier).is_top_level


def _can_see(file: File, home: File, owner: str) -> bool:
    """Return whether a file names another's module or type, or needs no import to use it."""
    if file is home or (home.grammar.imports_directories and file.directory == home.directory):
        return True
    names = filter(None, [home.module, owner.lower()])
    return any(_has_word(file.lowercase, os.fsencode(name)) for name in names)


def _may_refer_to(use: Code, definition: Code, owner: str) -> bool:
    """Return whether an identifier can mean a definition with the same name."""
    word, file, home = definition.text, use.file, definition.file
    if use.find_binding() or Function.named_by(use):
        return False
    if qualifier := use.qualifier:
        if _names_other_package(qualifier, home):
            return False
        # `Permission.EXPORT` is no use of `Jobs.EXPORT`, but `jobs.EXPORT` may be.
        name = qualifier.last_name
        is_other_type = name[:1].isupper() and not name.isupper() and name not in {owner, *SELF}
        return not (is_other_type and owner and not file.grammar.capitalizes_functions)
    if home.grammar.imports_directories and file.directory != home.directory:
        return False
    return not (is_local(word, find_function(use)) or (file is not home and _defines(file, word)))


def _names_other_package(qualifier: Code | None, home: File) -> bool:
    """Return whether a qualifier is a Go package that a file is not in, as in `errors.New`."""
    if qualifier is None or qualifier.text not in qualifier.file.go_imports:
        return False
    if is_local(qualifier.text, find_function(qualifier)):  # a variable hides the import
        return False
    if qualifier.file.directory == home.directory:  # no package imports itself
        return True
    imported = qualifier.file.go_imports[qualifier.text].lower()
    if home.module in imported.split("/"):
        return False
    # At the top of a module, the path does not name the directory. It may spell the package's name,
    # as `go-dlock` and `order-lock` do. If not, goimports adds that name as an alias.
    declared = _GO_PACKAGE.search(home.content)
    package = declared[1].decode() if declared else ""
    return package != qualifier.text and _squeeze(package) not in _squeeze(imported)


def _squeeze(name: str) -> str:
    return re.sub(r"[-_./]", "", name.lower())


def _may_be_name(literal: bytes) -> bool:
    """Return False for most messages, which are most literals. A placeholder can have spaces."""
    return len(literal) <= MAX_NAME_BYTES and (b" " not in literal or b"{" in literal)
