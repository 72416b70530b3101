"""Parses Python source, and lists its imports."""

import ast
import warnings
from collections.abc import Iterator

UNPARSABLE = (SyntaxError, ValueError, RecursionError, MemoryError)
"""`ast` raises ValueError for a number of over 4,300 digits, and the last two for deep nesting."""


def parse_python(source: bytes) -> ast.Module:
    """Parse a file that has been read as UTF-8, whatever its `coding` comment says."""
    # Python would print a warning for each invalid escape in the user's strings.
    with warnings.catch_warnings(action="ignore"):
        return ast.parse(source.decode(errors="replace"))


def list_imports(tree: ast.Module) -> Iterator[str]:
    """Yield the dotted name of all that a file imports. A relative one starts with a dot."""
    for node in ast.walk(tree):
        match node:
            case ast.Import(names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module, names, level):
                yield from (f"{'.' * level}{module or ''}.{alias.name}" for alias in names)
