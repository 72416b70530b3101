"""Read the names that Go gives to functions, and to the directories that they were built in."""

import re

DEPENDENCY = re.compile(r"@v\d+\.\d+\.\d|/vendor/[^/]+\.[^/]+/")
"""A module's version, or a vendored import path. Jenkins builds the user's own code in `shop@2`."""

TYPE_ARGUMENTS = re.compile(r"\[.*?\](?=\)?[.-]\w|$)")
"""One list, which can contain brackets. Since Go 1.27, a type and its method can each have one."""

_INLINED_CLOSURE = re.compile(r"(?<!^init)\.(\d+)\b")
"""
The `.1` of `Blend.1`: a closure that is nested, or whose function was inlined into a closure.

Go 1.26 puts the callers' names first, and 1.27 does not. Source: closureName in Go's
cmd/compile/internal/ir/func.go. `init.0` is a package's first `init`, and no closure.
"""


def simplify_name(function: str) -> str:
    """Simplify `example.com/api.(*Server[int]).handle.1` to `(*Server).handle.func1`."""
    plain = TYPE_ARGUMENTS.sub("", function).rpartition("/")[2].partition(".")[2]
    return _INLINED_CLOSURE.sub(r".func\1", plain)


def strip_qualifiers(function: str) -> str:
    """Shorten `example.com/api.(*Server).handle.func1` to `handle.func1`."""
    # An inlined closure is also named after its callers, as in `main.gowrap1.(*Server).handle.1`.
    return simplify_name(function).rpartition(").")[2]
