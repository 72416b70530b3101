"""
Builds the single file: lockdoctor and its libraries, for several machines.

The name of a compiled library has its machine, so all of them fit into one folder.
uv installs for a machine that is not this one.
"""

import hashlib
import io
import shutil
import subprocess
import sys
import tempfile
import zipfile
from collections.abc import Iterable
from importlib.metadata import distributions
from pathlib import Path

ROOT = Path(__file__).parents[1]
START = Path(__file__).parent / "single_file"
PYTHON = "3.15"
MACHINES = ("x86_64", "aarch64")
SERVES = f"Linux with glibc, on {' or '.join(MACHINES)}, with Python {PYTHON}"

EXTRAS = "srv"
"""What is small and not compiled."""

DATE = (2020, 2, 2, 0, 0, 0)
"""As in the wheel: the same sources give the same bytes."""

OF_THIS_MACHINE = {"direct_url.json", "uv_cache.json", "INSTALLER", "RECORD", "REQUESTED", ".lock"}
"""What an installation writes about itself."""


def main(wheel: str, folder: Path, target: Path) -> None:
    """Install the wheel with its libraries into a new directory, and pack that into the target."""
    shutil.rmtree(folder, ignore_errors=True)
    _install(folder, MACHINES[0], f"{wheel}[{EXTRAS}]")
    shutil.rmtree(folder / "bin")
    for path in folder.rglob("*"):
        if path.name in OF_THIS_MACHINE or path.suffix == ".so":
            path.unlink()
    compiled = [
        f"{package.name}=={package.version}"
        for package in distributions(path=[str(folder)])
        if "Root-Is-Purelib: false" in (package.read_text("WHEEL") or "")
    ]
    for machine in MACHINES:
        with tempfile.TemporaryDirectory() as place:
            _install(Path(place), machine, "--no-deps", *compiled)
            for library in Path(place).rglob("*.so"):
                name = f"{library.name.split('.')[0]}.{_tag(machine)}.so"
                shutil.copy(library, folder / library.relative_to(place).with_name(name))
    _pack(folder, target)


def _install(folder: Path, machine: str, *what: str) -> None:
    uv = Path(sys.executable).with_name("uv")
    place = ("--python", sys.executable, "--target", folder, "--python-version", PYTHON)
    platform = ("--python-platform", f"{machine}-manylinux2014")
    pins = ("--constraints", ROOT / "requirements" / "constraints.txt")
    subprocess.run([uv, "pip", "install", "--quiet", *place, *platform, *pins, *what], check=True)


def _tag(machine: str) -> str:
    return f"cpython-{PYTHON.replace('.', '')}-{machine}-linux-gnu"


def _pack(folder: Path, target: Path) -> None:
    """Write a small archive that starts quickly, with the libraries as one member."""
    files = (path for path in folder.rglob("*") if path.is_file())
    libraries = _zip((str(path.relative_to(folder)), path.read_bytes()) for path in files)
    digest = hashlib.sha256(libraries).hexdigest()[:16]
    contents = f"DIGEST = {digest!r}\nSERVES = {SERVES!r}\n"
    members = [(path.name, path.read_bytes()) for path in START.glob("*.py")]
    members += [("contents.py", contents.encode()), ("libraries.zip", libraries)]
    target.write_bytes(b"#!/usr/bin/env python3\n" + _zip(members))
    target.chmod(0o755)


def _zip(members: Iterable[tuple[str, bytes]]) -> bytes:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        for name, content in sorted(members):
            info = zipfile.ZipInfo(name, DATE)
            info.external_attr = 0o644 << 16
            kind = zipfile.ZIP_STORED if name.endswith(".zip") else zipfile.ZIP_DEFLATED
            archive.writestr(info, content, kind)
    return out.getvalue()


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]), Path(sys.argv[3]))
