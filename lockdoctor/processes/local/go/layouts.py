"""Which builds of Go lockdoctor reads, and the layouts that their binaries do not describe."""

import re
from typing import BinaryIO

from lockdoctor.core.formatting import safe
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go import binary

# Add a release only after tests/e2e/test_local_{sessions,goroutines}.py have passed with it.
TESTED_VERSIONS = range(21, 28)
"""The minor versions: 27 is Go 1.27."""

_UNREADABLE = re.compile(r"(no)?(allocheaders|arenas|regabi\w*|runtimefreegc|staticlockranking)")
"""
The experiments of those versions that change the heap or the frames in ways that we cannot read.

Builds by Bazel, Fedora and FIPS vendors have others. Source: internal/goexperiment/flags.go.
"""

LAST_WITH_LISTED_DEFERS = _LAST_WITH_ARENA_BITMAP = 21
_FIRST_WITH_SPLIT_GROUPS = 28


def require_tested(build: binary.GoBuild) -> None:
    """Raise a ProcessReadError that names the cause, unless such a build was tested."""
    if not build.is_amd64:
        raise ProcessReadError("only programs for amd64 can be read")
    if build.minor_version not in TESTED_VERSIONS:
        version = f"Go 1.{build.minor_version}" if build.minor_version else "an unknown Go"
        tested = f"1.{TESTED_VERSIONS[0]} to 1.{TESTED_VERSIONS[-1]}"
        raise ProcessReadError(f"it was built with {version}, and only {tested} can be read")
    if unknown := sorted(filter(_UNREADABLE.fullmatch, build.experiments)):
        raise ProcessReadError(f"it was built with GOEXPERIMENT={safe(','.join(unknown))}")


def find_arena_spans_offset(build: binary.GoBuild) -> int:
    """Return the offset of heapArena.spans in runtime/mheap.go, which has no type descriptor."""
    return 0x104000 if build.minor_version <= _LAST_WITH_ARENA_BITMAP else 0


def find_map_value_offset(file: BinaryIO) -> int:
    """
    Return the distance from a key to its value in a Go binary's maps, if both have 8 bytes.

    A map stores its entries in groups of eight. From Go 1.24 to 1.27, each value follows its key.
    Before and after, the eight keys come first. The wrong offset can lead to another key's value.
    """
    build = binary.read_build(file)
    has_split_groups = "mapsplitgroup" in build.experiments or (
        build.minor_version >= _FIRST_WITH_SPLIT_GROUPS
        and "nomapsplitgroup" not in build.experiments
    )
    return 64 if has_split_groups or binary.has_function(file, binary.BUCKET_MAP) else 8
