"""
Unpacks the libraries of the single file: Python loads compiled ones from directories only.

The first start fills a directory in the user's cache; each later one uses it.
"""

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
lazy import atexit  # only the first start needs these
lazy import shutil
lazy import tempfile
lazy from zipfile import ZipFile

from contents import DIGEST, SERVES  # release/build_single_file.py writes this module

SUFFIX = EXTENSION_SUFFIXES[0]
"""The end of the name of a library that is compiled for this Python and machine."""


def unpacked(archive: str) -> str:
    """Return the directory with the libraries for this Python; fill it if it does not exist."""
    cache = os.environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache")
    if not os.path.isabs(cache):  # this user has no home
        cache = os.devnull  # no folder can be created in it
    folder = Path(cache, "lockdoctor", DIGEST + SUFFIX.removesuffix(".so"))
    if folder.is_dir() and folder.stat().st_uid == os.geteuid():  # else another user's code
        return str(folder)
    return str(_unpack(Path(archive), folder))


def _unpack(archive: Path, folder: Path) -> Path:
    """Unpack beside the folder, then rename: a start at the same time finds all of it or none."""
    with ZipFile(archive) as outer, outer.open("libraries.zip") as inner, ZipFile(inner) as parts:
        names = [n for n in parts.namelist() if ".cpython-" not in n or n.endswith(SUFFIX)]
        if not any(name.endswith(SUFFIX) for name in names):
            sys.exit(f"This file runs on {SERVES}. Install lockdoctor with pipx or pip instead.")
        try:
            # After `sudo -E`, a ~/.cache that belongs to root would break the user's programs.
            owner = next(path for path in folder.parents if path.exists()).stat().st_uid
            if os.geteuid() == 0 and owner != 0:
                raise PermissionError
            folder.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            new = Path(tempfile.mkdtemp(dir=folder.parent))
        except OSError:  # there is no cache, or it is read-only or another user's
            new = Path(tempfile.mkdtemp(prefix="lockdoctor-"))
        atexit.register(shutil.rmtree, new, ignore_errors=True)  # unless it is renamed
        try:
            parts.extractall(new, names)
        except OSError as error:
            sys.exit(
                f"Cannot unpack lockdoctor into {new}: {error.strerror}."
                " Set XDG_CACHE_HOME to a directory with 100 MB of free space."
            )
    try:
        return new.rename(folder)
    except OSError:  # another start was faster, or the folder belongs to another user
        return new
