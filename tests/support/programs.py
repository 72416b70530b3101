"""The programs of others that tests run."""

from __future__ import annotations

import os
import shutil

import pytest


def installed(name: str, package: str) -> str:
    """Return the path of a program; without it the test is skipped, in CI it fails."""
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if found is None:
        missing = f"no {name}; on Debian: apt-get install {package}"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(missing)
    return found
