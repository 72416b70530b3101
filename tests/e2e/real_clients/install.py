"""Installs each client library from its registry, cached by a hash of the files that pin it."""

import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.support.go_programs import CACHE, build
from tests.support.paths import ROOT

SERVICES = Path(__file__).with_name("services")
COPY_JARS = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
QUIET_JAVA = "-Dslf4j.internal.verbosity=ERROR"


def install_go(source: Path) -> list[str]:
    """Build the service, and return its command, as the other installers do."""
    return [str(build("billing", source.parent))]


def install_shell(source: Path) -> list[str]:
    _require("etcdctl")
    return ["bash", str(source)]


def install_python(source: Path, python: str = sys.executable) -> list[str]:
    version = subprocess.check_output([python, "--version"], text=True).split()[1]
    directory = _install(
        f"python{version}",
        [SERVICES / "requirements.txt"],
        [python, "-m", "venv", "."],
        ["bin/pip", "install", "--quiet", "--disable-pip-version-check", "-r", "requirements.txt"],
    )
    return [str(directory / "bin" / "python"), str(source)]


def install_dependencies() -> Path:
    """Return a virtual environment with lockdoctor's own libraries, for another account to copy."""
    # The real file, because a link may lead through /root, which no other account can enter.
    python = os.path.realpath(sys.executable)
    pip = ["bin/pip", "install", "--quiet", "--disable-pip-version-check", "--require-hashes"]
    files = [ROOT / "requirements" / "base.txt"]
    return _install("lockdoctor", files, [python, "-m", "venv", "."], [*pip, "-r", "base.txt"])


def install_node(source: Path) -> list[str]:
    _require("node", "npm")
    install = ["npm", "ci", "--engine-strict", "--ignore-scripts", "--no-audit", "--no-fund"]
    directory = _install("node", sorted(source.parent.iterdir()), install)
    return ["node", str(directory / source.name)]


def install_java(source: Path) -> list[str]:
    _require("java", "javac", "mvn")
    directory = _install(
        "java",
        sorted(source.parent.iterdir()),
        ["mvn", "--batch-mode", "--quiet", COPY_JARS, "-DoutputDirectory=lib"],
        ["javac", "--release", "25", "-cp", "lib/*", source.name],
    )
    # A small heap and no optimizing compiler, since all services share two cores.
    frugal = ["-Xmx128m", "-XX:TieredStopAtLevel=1"]
    return ["java", *frugal, QUIET_JAVA, "-cp", f"{directory}:{directory}/lib/*", source.stem]


def _require(*programs: str) -> None:
    for program in programs:
        if shutil.which(program) is None:
            sys.exit(f"{program} is not in PATH. docs/development/testing.md lists what CI needs.")


def _install(name: str, files: Sequence[Path], *commands: Sequence[str]) -> Path:
    """Run the commands in a directory with copies of the files, unless that was done before."""
    digest = hashlib.sha256(b"\0".join(file.read_bytes() for file in files)).hexdigest()[:16]
    directory = CACHE / f"{name}-{digest}"
    finished = directory / "finished"
    if not finished.exists():
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        for file in files:
            shutil.copy(file, directory)
        for command in commands:
            subprocess.run(command, cwd=directory, check=True)
        finished.touch()
    return directory
