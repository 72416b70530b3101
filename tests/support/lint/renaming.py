"""Renames the variables in Go source, which must not change what lint finds."""

import re

from lockdoctor.lint.go.scopes import GoFile
from lockdoctor.lint.go.syntax import get_field, list_children

MISLEADING_NAMES = [
    *("err", "errBusy", "ErrLocked", "ctx", "reqContext", "cancel", "stop", "done", "ok"),
    *("lock", "lockTimeout", "unlock", "release", "mu", "m", "s", "session", "lease", "leader"),
    *("lost", "expired", "cli", "client", "conn", "t", "b", "f", "logger", "log", "status"),
    *("errors", "zap", "json", "path", "panicked", "returned", "isBusy", "detach", "Canceled"),
]
"""Names that suggest a role, or that a well-known package has."""


def rename_variables(source, names):
    """
    Give the variables, parameters and receivers of each function the first free ones of `names`.

    Returns:
        The new source, and the old names of each function by the new ones, under each of its lines.
    """
    file = GoFile("", source)
    edits, old_names = [], {}
    for declaration in list_children(file.root):
        nodes = list(_find_identifiers(declaration))
        variables = [node for node in nodes if _is_variable(node, file)]
        taken = {node.text.decode() for node in set(nodes) - set(variables)} | {*file.imports}
        free = (name for name in [*names, *(f"v{n}" for n in range(999))] if name not in taken)
        new_names = dict(zip(dict.fromkeys(node.text for node in variables), free, strict=False))
        edits += [(node, new_names[node.text]) for node in variables]
        for row in range(declaration.start_point[0], declaration.end_point[0] + 1):
            old_names[row + 1] = {new: old.decode() for old, new in new_names.items()}
    for node, name in reversed(edits):
        source = source[: node.start_byte] + name.encode() + source[node.end_byte :]
    return source, old_names


def restore_names(text, old_names):
    """Undo a renaming in the code that a text quotes."""

    def restore(code):
        return re.sub(r"(?<![\w.])\w+", lambda word: old_names.get(word[0], word[0]), code[0])

    return re.sub(r"`.*?`", restore, text)


def _find_identifiers(node):
    if node.type in ("identifier", "type_identifier", "package_identifier"):
        yield node
    for child in node.named_children:
        yield from _find_identifiers(child)


def _is_variable(node, file):
    is_field_name = get_field(node.parent.parent, "key") == node.parent
    if node.type != "identifier" or node.text == b"_" or is_field_name:
        return False
    return file.find_declaration(node) is not None
