"""What is known about calls into libraries, by import path and never by a variable's name."""

import re

from tree_sitter import Node

from lockdoctor.lint.go.scopes import GoFile
from lockdoctor.lint.go.syntax import called_name, get_field, list_arguments, node_text

_INERT_FUNCTION = re.compile(
    r"(errors|strings|strconv|path|log|log/slog|encoding/json)\.\w+|fmt\.(Errorf|Sprint|Print)\w*"
    r"|time\.(Now|Since|Duration)|net/http\.Error|google\.golang\.org/grpc/status\.\w+"
    r"|(github\.com/((pkg|cockroachdb|pingcap|juju)/errors|sirupsen/logrus|golang/glog)"
    r"|go\.uber\.org/(zap|multierr)|k8s\.io/klog(/v2)?)\.\w+"
    r"|len|string|int\d*|new|make|append"
)
_LOG_METHOD = re.compile(r"(Print|Trace|Debug|Info|Warn|Warning|Error|Log|Msg)(f|ln|w|Context)?")
_FINITE_RESULT = re.compile(r"(runtime|strings|slices|maps)\.\w+|len|cap|min|max|int\d*")


def qualify_call(call: Node, file: GoFile) -> str:
    """Return the function that a call invokes, as in `net/http.Error`; empty for a method."""
    called = get_field(call, "function")
    root = get_field(called, "operand") or called
    if root is None or root.type != "identifier" or file.find_declaration(root) is not None:
        return ""
    if root == called:
        return node_text(called)
    path = file.imports.get(node_text(root))
    return f"{path}.{called_name(call)}" if path else ""


def is_inert(call: Node, file: GoFile) -> bool:
    """Return whether a call is known to need no lock: it logs, formats, or builds an error."""
    if called_name(call) in ("Error", "Err") and not list_arguments(call):
        # These are the methods of `error` and `context.Context`. An Error method whose result is
        # returned is another one: `return future.Error()` waits for a write to finish.
        is_result = call.parent is not None and call.parent.type == "expression_list"
        return called_name(call) == "Err" or not is_result
    return _INERT_FUNCTION.fullmatch(qualify_call(call, file)) is not None


def may_return_channel(value: Node | None, file: GoFile) -> bool:
    """Return whether an expression is a call that is not known to give a number or a collection."""
    if value is None or value.type != "call_expression":
        return False
    return _FINITE_RESULT.fullmatch(qualify_call(value, file)) is None


def seems_inert(call: Node, file: GoFile) -> bool:
    """
    Return whether a call is inert, or is named like a logger's method.

    `store.Info(id)` may need the lock, so this is no reason to release one any earlier.
    """
    return is_inert(call, file) or _LOG_METHOD.fullmatch(called_name(call)) is not None
