"""Earlier releases of lockdoctor, from the repository's history."""

import subprocess
from pathlib import Path

from tests.support.paths import ROOT

COMMITS = {"2.0.0": "38a55dc7", "2.1.0": "6bc651bc", "3.0.0": "51c4e111", "3.1.0": "1789230f2"}
"""The commits of the releases that tests run, oldest first."""
PREVIOUS = list(COMMITS)[-1]


class NoCommitError(Exception):
    """The repository lacks a release's commit, as a shallow clone or an archive does."""


def unpack_release(release: str, directory: Path) -> Path:
    """
    Put the package of a release into `directory`, and return that, for use as PYTHONPATH.

    Args:
        release: A version in COMMITS, or any name that git has for a commit.
    """
    command = ["git", "archive", COMMITS.get(release, release), "lockdoctor", "docs"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True, check=False)
    if archive.returncode:
        raise NoCommitError(f"needs the commit of {release}: run `git fetch --unshallow`")
    directory.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    return directory
