"""Builds tests/support/clients/holder twice. Run this module to build both ahead of the tests."""

from tests.support.go_programs import build


def current():
    """The Go in PATH (Swiss-table maps) with client 3.6, stripped."""
    return build("holder")


def older():
    """Go 1.22 (bucket maps) with client 3.5.1, with symbols."""
    return build("holder", toolchain="go1.22.12", flags=("-modfile=../profiled/go.mod",))


if __name__ == "__main__":
    current()
    older()
