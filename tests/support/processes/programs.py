"""Builds the programs that --local and --source inspect. Run this module to build them early."""

import shutil
import tempfile
from pathlib import Path

from tests.support.go_programs import SOURCES, STRIPPED, build


def current():
    """The Go in PATH (Swiss-table maps) with client 3.7, stripped."""
    return build("holder")


def older():
    """Go 1.22 (bucket maps) with client 3.5.1, with symbols."""
    return build("holder", toolchain="go1.22.12", flags=("-modfile=../profiled/go.mod",))


def library():
    """The same program as a shared library, which takes a C compiler."""
    return build("holder", flags=(*STRIPPED, "-buildmode=c-shared", "-tags=library"))


def sessions():
    """The program that keeps and drops sessions, and holds locks in many ways."""
    return build("sessions")


def styles(client):
    """The program that holds locks as services do, with client "3.7" or "3.4"."""
    if client == "3.7":
        return build("styles")
    with tempfile.TemporaryDirectory() as directory:
        folder = shutil.copytree(SOURCES / "styles", Path(directory, "styles"))
        for source in folder.glob("*.go"):  # client 3.5 changed the import paths
            source.write_text(source.read_text().replace("etcd/client/v3", "etcd/clientv3"))
        return build("styles34", folder, flags=(*STRIPPED, "-modfile=client34.mod"))


if __name__ == "__main__":
    current()
    older()
    library()
    sessions()
    styles("3.7")
    styles("3.4")
    build("reference")
    build("tenants")
    build("handles")
    build("warehouse")
    build("jobs")
    build("bakery")
