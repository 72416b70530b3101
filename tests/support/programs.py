"""Locates third-party programs that tests run."""

import os
import shutil

import pytest


def installed(name: str, package: str) -> str:
    """Return a program's path. If it is missing, skip the test, or fail it in CI."""
    executable = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    if executable is None:
        missing = f"no {name}; on Debian: apt-get install {package}"
        (pytest.fail if os.environ.get("CI") else pytest.skip)(missing)
    return executable
