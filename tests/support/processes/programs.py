"""Builds the programs that --local and --source inspect. Run this module to build them early."""

from tests.support.go_programs import STRIPPED, build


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


if __name__ == "__main__":
    current()
    older()
    library()
    sessions()
    build("reference")
    build("tenants")
    build("handles")
    build("warehouse")
    build("jobs")
    build("bakery")
