"""Earlier releases of lockdoctor, from the repository's history."""

import subprocess
from pathlib import Path

from tests.support.paths import ROOT

COMMITS = {
    "0.4.0": "b6ceaa25",
    "0.6.0": "e12c5a1c",
    "0.7.0": "087901f5",
    "0.8.0": "b4f33474",
    "0.9.0": "84783b13",
    "0.10.0": "7288b80a",
    "0.11.0": "b89c7dae",
    "0.12.0": "56fbfffd",
    "0.13.0": "f2de818a",
    "0.14.0": "316f3049",
    "1.0.0": "975295ab",
    "1.1.0": "f8039b82",
    "1.2.0": "9f1b815d",
    "1.3.0": "a50f85f4",
    "1.4.0": "ea76ee17",
    "2.0.0": "38a55dc7",
}
"""The commits of releases, oldest first."""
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
