"""
Finds the script, module, jar or main class in the command line of Python, Java or Node.

Any other argument may be a secret. So where it is unclear whether a word is the script or the value
of an option, there is no answer.
"""

import re
from collections.abc import Callable, Iterator, Sequence
from pathlib import PurePosixPath

_INTERPRETER = re.compile(r"(python|pypy|java|node)(?:js|[\d.]+[a-z]?)?")
_LANGUAGES = {"python": "Python", "pypy": "Python", "java": "Java", "node": "JavaScript"}
_PLAIN_NAME = re.compile(r"\w[\w./+-]{0,199}")
_COMMON_STEMS = frozenset({"__main__", "app", "index", "main", "run", "server"})
"""Many services have a script of such a name, and only its directory tells them apart."""

_PYTHON_OPTIONS = re.compile(r"-(?=.)[bBdEiIOPqRsSuvx]*(?:([mWX])(.*))?")
"""Options that run no code, as in `-u` or `-uWignore`. Only the last can have a value."""

_JAVA_VALUE_OPTIONS = frozenset(
    {
        *("-cp", "-classpath", "--class-path", "-p", "--module-path", "--upgrade-module-path"),
        *("--add-exports", "--add-modules", "--add-opens", "--add-reads", "--limit-modules"),
        *("--enable-native-access", "--patch-module", "--source"),
    }
)
_NODE_VALUE_OPTIONS = frozenset(
    {"-r", "--require", "--import", "--loader", "--experimental-loader", "--env-file"}
)
_NODE_INLINE_CODE = frozenset({"-", "-e", "--eval", "-p", "--print", "-pe"})
_NODE_SUFFIXES = (".js", ".cjs", ".mjs", ".ts", ".cts", ".mts")


def language_of_program(program: str) -> str:
    """Return the language that an executable such as python3.11 runs; "" for any other program."""
    interpreter = _INTERPRETER.fullmatch(program)
    return _LANGUAGES[interpreter[1]] if interpreter else ""


def find_script_name(command: Sequence[str]) -> str | None:
    """Return the short name of what an interpreter's command line runs; None if that is unclear."""
    words = iter(command)
    # A process that sets its title overwrites its arguments, and the rest then means nothing.
    interpreter = _INTERPRETER.fullmatch(PurePosixPath(next(words, "")).name)
    if interpreter is None:
        return None
    name = _FINDERS[interpreter[1]](words)
    return name if _PLAIN_NAME.fullmatch(name) else None


def _find_python_script(words: Iterator[str]) -> str:
    for word in words:
        if not word.startswith("-"):
            return _shorten_path(word)
        options = _PYTHON_OPTIONS.fullmatch(word)
        if options is None:
            break
        if options[1]:
            value = options[2] or next(words, "")
            if options[1] == "m":
                return value
    return ""


def _find_java_main(words: Iterator[str]) -> str:
    for word in words:
        if word.startswith("@"):  # a file of arguments, which may have named the class already
            break
        if word in {"-m", "--module"} or word.startswith("--module="):
            return (word.partition("=")[2] or next(words, "")).partition("/")[0]
        if word in _JAVA_VALUE_OPTIONS:
            next(words, "")
        elif word.startswith("--") and "=" not in word and word != "--enable-preview":
            break
        elif not word.startswith("-"):
            return _shorten_path(word)
    return ""


def _find_node_script(words: Iterator[str]) -> str:
    may_be_value = False
    for word in words:
        if word.partition("=")[0] in _NODE_INLINE_CODE:
            break
        if not word.startswith("-"):
            return "" if may_be_value and not word.endswith(_NODE_SUFFIXES) else _shorten_path(word)
        if word in _NODE_VALUE_OPTIONS:
            next(words, "")
        # Node and V8 have hundreds of options, and each release adds some.
        may_be_value = "=" not in word and word not in _NODE_VALUE_OPTIONS
    return ""


def _shorten_path(word: str) -> str:
    path = PurePosixPath(word)
    if path.stem in _COMMON_STEMS and _PLAIN_NAME.fullmatch(path.parent.name):
        return f"{path.parent.name}/{path.name}"
    return path.name


_FINDERS: dict[str, Callable[[Iterator[str]], str]] = {
    "python": _find_python_script,
    "pypy": _find_python_script,
    "java": _find_java_main,
    "node": _find_node_script,
}
