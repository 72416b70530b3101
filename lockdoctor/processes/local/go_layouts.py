"""Where each Go release keeps the fields of its runtime that lockdoctor reads."""

import struct
from typing import BinaryIO, NamedTuple

from lockdoctor.processes.local import go_binary


class RuntimeLayout(NamedTuple):
    """The byte offsets of fields in the runtime's structs, on amd64."""

    arena_spans: int
    """heapArena.spans, in runtime/mheap.go."""
    span: struct.Struct
    """The fields of go_heap's _Span within an mspan, in runtime/mheap.go."""
    channel_receivers: int
    """hchan.recvq, in runtime/chan.go."""
    goroutine_start: int
    """g.startpc, in runtime/runtime2.go."""


_SPAN_1_21 = struct.Struct("<24xQQ8xQQ8xQ16xI4xHBB4xQ")
_SPAN_1_22 = struct.Struct("<24xQQ8xHH4x8xQ16xI4xHBB4xQ")

# Add a release only after tests/e2e/test_local_sessions.py has passed with it. A program from any
# other release has no layout, so the state of its sessions is not known.
RUNTIME_LAYOUTS = frozendict(
    {
        21: RuntimeLayout(0x104000, _SPAN_1_21, 56, 296),
        22: RuntimeLayout(0, _SPAN_1_22, 56, 296),
        23: RuntimeLayout(0, _SPAN_1_22, 64, 304),
        24: RuntimeLayout(0, _SPAN_1_22, 64, 304),
        25: RuntimeLayout(0, _SPAN_1_22, 64, 296),
        26: RuntimeLayout(0, _SPAN_1_22, 64, 304),
        27: RuntimeLayout(0, _SPAN_1_22, 64, 304),
    }
)
"""The layouts by minor version: 27 is Go 1.27."""

_FIRST_WITH_SPLIT_GROUPS = 28


def find_runtime_layout(file: BinaryIO) -> RuntimeLayout | None:
    """Return the layout of a 64-bit Go binary's runtime; None unless such a build was tested."""
    build = go_binary.read_build(file)
    # A GOEXPERIMENT may change the layout or the collector.
    is_tested = build.is_amd64 and not build.experiments
    return RUNTIME_LAYOUTS.get(build.minor_version) if is_tested else None


def find_map_value_offset(file: BinaryIO) -> int:
    """
    Return the distance from a key to its value in a Go binary's maps, if both have 8 bytes.

    A map stores its entries in groups of eight. From Go 1.24 to 1.27, each value follows its key.
    Before and after, the eight keys come first. The wrong offset can lead to another key's value.
    """
    build = go_binary.read_build(file)
    has_split_groups = "mapsplitgroup" in build.experiments or (
        build.minor_version >= _FIRST_WITH_SPLIT_GROUPS
        and "nomapsplitgroup" not in build.experiments
    )
    return 64 if has_split_groups or go_binary.has_function(file, go_binary.BUCKET_MAP) else 8
