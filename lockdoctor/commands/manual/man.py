"""Show, print and install the man pages."""

import os
import shutil
import subprocess
import sys
import tempfile
from operator import methodcaller
from pathlib import Path

import typer

from lockdoctor.commands.manual.man_pages import PAGE_HEADER, ManPage, build_man_pages, render_roff
from lockdoctor.errors import ConfigError, OutputError
from lockdoctor.files.safe_writes import FileKind, can_write_in, home_directory, write_file
from lockdoctor.options.parsers import did_you_mean
from lockdoctor.runtime.exit_status import ExitStatus
from lockdoctor.runtime.signals import DeferredSignals
from lockdoctor.runtime.terminal import write_output

_MAN_PAGE_FILE = FileKind(
    name="manual page",
    option="--install",
    is_ours=lambda _, head: head.startswith(PAGE_HEADER.encode()),
)


def show(context: typer.Context, words: list[str]) -> int:
    """Show a page with `man`, or print its source if stdout is not a terminal."""
    page = _find_page(context, words)
    if not sys.stdout.isatty():
        write_output("the page", lambda out: out.write(render_roff(page)))
        return ExitStatus.NOTHING_FOUND
    help_command = " ".join(("lockdoctor help", *page.words))
    if not shutil.which("man"):
        raise OutputError(
            f"Cannot show the man page: `man` is not installed. Use `{help_command}`."
        )
    with tempfile.TemporaryDirectory(prefix="lockdoctor-") as directory:
        file = Path(directory) / f"{page.name}.1"
        file.write_text(render_roff(page), encoding="utf-8")
        with DeferredSignals():  # Ctrl-C is for the pager
            result = subprocess.run(["man", str(file)], check=False)
    if result.returncode:
        raise OutputError(f"`man` exited with {result.returncode}. Use `{help_command}`.")
    return ExitStatus.NOTHING_FOUND


def install(context: typer.Context) -> int:
    """Write all man pages to a directory that `man` searches."""
    directory = _man_directory()
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise _unwritable_error(directory, error.strerror) from error
    if not can_write_in(directory):
        raise _unwritable_error(directory, "permission denied")
    pages = list(build_man_pages(context.find_root()))
    for page in pages:
        write = methodcaller("write", render_roff(page))
        write_file(directory / f"{page.name}.1", _MAN_PAGE_FILE, write)
    message = (
        f"{len(pages)} man pages installed in {directory}. To read one: `man lockdoctor-scan`\n"
    )
    write_output("the result", lambda out: out.write(message))
    return ExitStatus.NOTHING_FOUND


def _unwritable_error(directory: Path, reason: str | None) -> OutputError:
    return OutputError(
        f"Cannot write to {directory}: {reason}. Run this as the user who installed it."
    )


def _man_directory() -> Path:
    """
    Return the man1 directory that belongs to the installed program, or else the user's own.

    For each directory in PATH, `man` searches the share/man beside it. Source: manpath(1) of
    man-db.
    """
    program = shutil.which("lockdoctor")
    home = home_directory(os.environ)
    install_prefix = Path(program).absolute().parent.parent if program else home / ".local"
    return install_prefix / "share" / "man" / "man1"


def _find_page(context: typer.Context, words: list[str]) -> ManPage:
    """Return the man page for a command or topic, or raise ConfigError with a suggestion."""
    pages = {page.words: page for page in build_man_pages(context.find_root())}
    if tuple(words) in pages:
        return pages[tuple(words)]
    requested = " ".join(words)
    hint = did_you_mean(requested, [" ".join(known) for known in pages]) or "See `lockdoctor help`."
    raise ConfigError(f"Unknown command or topic {requested!r}. {hint}")
