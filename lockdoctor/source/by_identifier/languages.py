"""
The node types that the identifier search reads in each grammar, and what else differs by language.

A tree-sitter grammar's `src/node-types.json` lists its types and their fields. All of ours call a
declaration's parts `name`, `parameters` and `body`, and a call's `arguments`, and the type of every
identifier ends in `identifier`.

The tables load without the `lint` extra. A grammar is imported when its first file is parsed.
"""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from functools import cached_property
from importlib import import_module
from importlib.util import find_spec

lazy from tree_sitter import Language, Parser  # an extra

from lockdoctor.lint.go.parser import hide_new_syntax
from lockdoctor.source.by_identifier.new_syntax import hide_qualified_patterns, hide_unpacking

UNPARSED_SUFFIXES = (
    *(".kt", ".scala", ".groovy", ".clj"),
    *(".c", ".cc", ".cpp", ".cxx", ".h", ".hh", ".hpp", ".cs", ".rb", ".php", ".lua", ".sh"),
)
"""Programs that can have an etcd client, and that the identifier search cannot read."""

_METHOD = rb"(?:<[^()]{0,80}>)?\s*\([^;]{0,400}?\)[^;()\n]{0,80}\s*\{"
"""Matches parameters and the start of a body."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Grammar:
    """One language's node types, by what they mean for a value."""

    language: str
    """Files of one language can use each other. It is named as in `language_of_file`."""
    suffixes: Collection[str]
    package: str
    loader: str = "language"
    """The function in that package that returns the grammar."""
    hide_new_syntax: Callable[[bytes], bytes] = bytes
    """Blanks what the grammar does not know yet. Every offset stays the same."""
    clients: tuple[bytes, ...]
    """What a file contains if it imports an etcd client."""
    index_files: Collection[str] = ()
    """Names of files that other code imports by their directory, without the suffix."""
    keywords: tuple[bytes, ...]
    """What can come just before the name of a function or a type."""
    bare_header: re.Pattern[bytes] | None = None
    """What follows the name of a function that has no keyword."""
    strings: Collection[str]
    joins: Collection[str]
    """Nodes that can put strings together."""
    functions: Collection[str]
    owners: Mapping[str, str]
    """Nodes that contain methods or constants, each with the field that names it."""
    calls: Mapping[str, str]
    """Each with the field that has the callee."""
    members: Mapping[str, tuple[str, str]]
    """Nodes such as `a.b`, each with the fields that have `a` and `b`."""
    declarations: Mapping[str, str]
    """Nodes that give a value to a new variable or constant, each with the field that names it."""
    assignments: Mapping[str, str] = field(default_factory=dict)
    """Like `declarations`, for a variable or a field that exists."""
    keys: Mapping[str, str] = field(default_factory=dict)
    """Like `declarations`, for a part of a larger value, such as `name: value` in an object."""
    returns: Collection[str]
    blocks: Collection[str]
    """Nodes whose children pass them no value."""
    throws: Collection[str] = ()
    generics: Collection[str] = ()
    """Nodes that add type arguments to their first child."""
    decorators: Collection[str] = ()
    scopes: Collection[str] = ()
    """Nodes that release their value when a block ends, as in Python's `with`."""
    mutex_types: Collection[str] = ()
    """Types that protect a value in memory. `Mutex::new(name)` does not lock that name."""
    declares_mutex: bytes = b""
    """A pattern for the declaration of a mutex in memory, with `%s` for the variable's name."""
    returns_last_expression: bool = False
    has_optional_arguments: bool = False
    capitalizes_functions: bool = False
    """Whether a function's name can begin with a capital, which otherwise marks a type."""
    imports_directories: bool = False
    """Whether other code names a file's directory, and not the file, to use it."""

    @cached_property
    def parser(self) -> Parser:
        return Parser(Language(getattr(import_module(self.package), self.loader)()))

    @cached_property
    def bindings(self) -> Mapping[str, str]:
        """All the nodes that give a name a value."""
        return {**self.declarations, **self.assignments, **self.keys}


GO = Grammar(
    language="Go",
    suffixes=("go",),
    package="tree_sitter_go",
    hide_new_syntax=hide_new_syntax,
    clients=(b"go.etcd.io", b"coreos/etcd"),
    keywords=(b"func ", b") "),
    strings={"interpreted_string_literal", "raw_string_literal"},
    joins={"binary_expression"},
    functions={"function_declaration", "method_declaration", "func_literal"},
    owners={"method_declaration": "receiver"},
    calls={"call_expression": "function"},
    members={"selector_expression": ("operand", "field")},
    declarations={
        "const_spec": "name",
        "var_spec": "name",
        "short_var_declaration": "left",
        "range_clause": "left",
    },
    assignments={"assignment_statement": "left"},
    keys={"keyed_element": "key"},
    returns={"return_statement"},
    blocks={"block", "statement_list"},
    declares_mutex=rb"\b%s,? +(?::?= )?(?:[*&]|new\()?sync\.(?:RW)?Mutex\b",
    capitalizes_functions=True,
    imports_directories=True,
)

PYTHON = Grammar(
    language="Python",
    suffixes=("py",),
    package="tree_sitter_python",
    hide_new_syntax=hide_unpacking,
    clients=(b"etcd3", b"etcd_client import"),
    index_files={"__init__"},
    keywords=(b"def ", b"class "),
    strings={"string"},
    joins={"binary_operator", "concatenated_string"},
    functions={"function_definition", "lambda"},
    owners={"class_definition": "name"},
    calls={"call": "function"},
    members={"attribute": ("object", "attribute")},
    declarations={
        "assignment": "left",
        "named_expression": "name",
        "for_statement": "left",
        "default_parameter": "name",
        "typed_default_parameter": "name",
    },
    assignments={"augmented_assignment": "left"},
    keys={"keyword_argument": "name"},
    returns={"return_statement", "yield"},
    blocks={"block", "comparison_operator"},
    throws={"raise_statement"},
    decorators={"decorator"},
    scopes={"with_item"},
    has_optional_arguments=True,
)

JAVA = Grammar(
    language="Java",
    suffixes=("java",),
    package="tree_sitter_java",
    hide_new_syntax=hide_qualified_patterns,
    clients=(b"jetcd",),
    keywords=(b"class ",),
    bare_header=re.compile(_METHOD),
    strings={"string_literal"},
    joins={"binary_expression"},
    functions={"method_declaration", "constructor_declaration", "lambda_expression"},
    owners=dict.fromkeys(
        ("class_declaration", "enum_declaration", "interface_declaration", "record_declaration"),
        "name",
    ),
    calls={"method_invocation": "name", "object_creation_expression": "type"},
    members={"field_access": ("object", "field"), "method_invocation": ("object", "name")},
    declarations={
        "variable_declarator": "name",
        "enum_constant": "name",
        "enhanced_for_statement": "name",
        "resource": "name",
    },
    assignments={"assignment_expression": "left"},
    returns={"return_statement"},
    blocks={"block", "constructor_body", "class_body", "modifiers"},
    throws={"throw_statement"},
    generics={"generic_type"},
    scopes={"resource"},
)

JAVASCRIPT = Grammar(
    language="JavaScript",
    suffixes=("js", "cjs", "mjs", "jsx"),
    package="tree_sitter_javascript",
    clients=(b"etcd3",),
    index_files={"index"},
    keywords=(b"class ", b"function "),
    bare_header=re.compile(_METHOD + rb"|\s*[=:]\s*(?:async|function|\(|\w+ =>)"),
    strings={"string", "template_string"},
    joins={"binary_expression"},
    functions={
        "function_declaration",
        "function_expression",
        "generator_function",
        "generator_function_declaration",
        "arrow_function",
        "method_definition",
    },
    owners=dict.fromkeys(
        ("class", "class_declaration", "abstract_class_declaration", "enum_declaration"), "name"
    ),
    calls={"call_expression": "function", "new_expression": "constructor"},
    members={"member_expression": ("object", "property")},
    declarations={
        "variable_declarator": "name",
        "for_in_statement": "left",
        "assignment_pattern": "left",
        "field_definition": "property",
        # The rest are TypeScript's.
        "public_field_definition": "name",
        "required_parameter": "pattern",
        "enum_assignment": "name",
    },
    assignments={"assignment_expression": "left", "augmented_assignment_expression": "left"},
    keys={"pair": "key"},
    returns={"return_statement", "yield_expression"},
    blocks={"statement_block", "class_body", "enum_body", "import_statement"},
    throws={"throw_statement"},
    decorators={"decorator"},
    has_optional_arguments=True,
)

TYPESCRIPT = replace(
    JAVASCRIPT,
    suffixes=("ts", "cts", "mts"),
    package="tree_sitter_typescript",
    loader="language_typescript",
)
TSX = replace(TYPESCRIPT, suffixes=("tsx",), loader="language_tsx")

RUST = Grammar(
    language="Rust",
    suffixes=("rs",),
    package="tree_sitter_rust",
    clients=(b"etcd_client::",),
    index_files={"mod", "lib"},
    keywords=(b"fn ", b"impl ", b"for "),
    strings={"string_literal", "raw_string_literal"},
    joins={"binary_expression", "token_tree"},
    functions={"function_item", "closure_expression"},
    owners={"impl_item": "type", "trait_item": "name", "mod_item": "name"},
    calls={"call_expression": "function"},
    members={"field_expression": ("value", "field"), "scoped_identifier": ("path", "name")},
    declarations={
        "const_item": "name",
        "static_item": "name",
        "let_declaration": "pattern",
        "let_condition": "pattern",
        "for_expression": "pattern",
    },
    assignments={"assignment_expression": "left"},
    keys={"field_initializer": "field", "match_arm": "pattern"},
    returns={"return_expression"},
    blocks={"block", "declaration_list", "match_pattern"},
    generics={"generic_function"},
    mutex_types={"Mutex", "RwLock"},
    returns_last_expression=True,
)

_BY_SUFFIX = {
    suffix: grammar
    for grammar in (GO, PYTHON, JAVA, JAVASCRIPT, TYPESCRIPT, TSX, RUST)
    for suffix in grammar.suffixes
}


def find_grammar(path: str) -> Grammar | None:
    return _BY_SUFFIX.get(path.rpartition(".")[2])


def has_parsers() -> bool:
    """Return whether the `lint` extra is installed, with every grammar."""
    return all(
        map(find_spec, {"tree_sitter", *(grammar.package for grammar in _BY_SUFFIX.values())})
    )
