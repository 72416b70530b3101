"""Find a command that starts this lockdoctor from cron or sudo, where it may not be in PATH."""

import shlex
import shutil
import sys
from pathlib import Path

PROGRAM = "lockdoctor"
"""The first word of a suggested command."""


def name_program() -> str:
    """Return how to start lockdoctor from this shell: by name, or by path if it is not in PATH."""
    started = Path(sys.argv[0])
    # `python -m lockdoctor` starts lockdoctor/__main__.py. Anything else has imported lockdoctor.
    is_own_process = started.name.startswith(PROGRAM) or started.parent.name == PROGRAM
    if shutil.which(PROGRAM) or not is_own_process:
        return PROGRAM
    return shlex.join(find_program())


def find_program() -> list[str]:
    """Return the command, as a list of words, that starts this lockdoctor without using PATH."""
    script = shutil.which(sys.argv[0]) if Path(sys.argv[0]).name.startswith("lockdoctor") else None
    if script is None:
        return [*find_python(), "-m", "lockdoctor"]
    # The .pyz build looks up Python in PATH, so name the interpreter explicitly. Symlinks are not
    # resolved, because an upgrade may change their target.
    path = str(Path(script).absolute())
    return [*find_python(), path] if script.endswith(".pyz") else [path]


def find_python() -> list[str]:
    """
    Return the command that starts this Python, with the options that limit what it imports.

    Without them, another process could import files from the user's project that this one ignores.
    """
    options = {
        "-E": sys.flags.ignore_environment,
        "-s": sys.flags.no_user_site,
        "-P": sys.flags.safe_path,
    }
    if sys.flags.isolated:
        options = {"-I": True}  # it implies those three
    options["-S"] = sys.flags.no_site
    return [sys.executable, *(option for option, is_set in options.items() if is_set)]
