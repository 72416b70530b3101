"""
Runs the portable tests on the supported Pythons that are found here, with the newest libraries.

The interpreters are those of PATH, of pyenv and of uv.
"""

import os
import subprocess
import sys
from pathlib import Path

from release.build_single_file import PYTHONS, ROOT

PLACE = ROOT / "build" / "pythons"
UV = Path(sys.executable).with_name("uv")
PYTEST = ("python", "-m", "pytest", "-q", "--part", "portable")
PARALLEL = ("-n", "4", "--dist", "loadscope")


def main(*pythons: str) -> int:
    """Test these versions, or all; return 1 where a test failed, or no Python was found."""
    pyenv = Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv")
    installed = sorted(str(path) for path in pyenv.glob("versions/*/bin"))
    os.environ["PATH"] = os.pathsep.join([*installed, os.environ["PATH"]])
    passed = [_test(python) for python in pythons or PYTHONS if _install(python)]
    return 0 if passed and all(passed) else 1


def _install(python: str) -> bool:
    """Make an environment with lockdoctor; return whether this Python was found."""
    place = PLACE / python
    make = (UV, "venv", "--quiet", "--clear", "--no-python-downloads", "--python", python, place)
    if subprocess.run(make, check=False).returncode:
        return False
    install = (UV, "pip", "install", "--quiet", "--python", place, "--group", "dev")
    subprocess.run([*install, "--editable", ".[all]"], check=True, cwd=ROOT)
    return True


def _test(python: str) -> bool:
    """Print the versions in use, run the tests, and return whether they passed."""
    place = PLACE / python
    environ = {**os.environ, "PATH": f"{place}/bin:{os.environ['PATH']}"}
    command = [*PYTEST, *PARALLEL, "-o", f"cache_dir={place}/cache"]
    subprocess.run(["lockdoctor", "version"], env=environ, check=True)
    return subprocess.run(command, cwd=ROOT, env=environ, check=False).returncode == 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
