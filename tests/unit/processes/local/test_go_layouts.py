"""Choosing the layouts of a Go program from a synthetic binary."""

import struct

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from lockdoctor.processes.local.go_layouts import RUNTIME_LAYOUTS, find_map_value_offset
from lockdoctor.processes.local.go_sessions import SessionLayout, find_session_layout

ARM64 = 183
LOAD_ADDRESS = 0x40_0000
SESSION = {"client": 0, "opts": 8, "id": 16, "ctx": 24, "cancel": 40, "donec": 48}
OPTIONS = {"ttl": 0, "leaseID": 8, "ctx": 16}
NEW_SESSION = "go.etcd.io/etcd/client/v3/concurrency.NewSession"
FUNCTIONS = ("runtime.goexit1", "runtime.goexit", NEW_SESSION, f"{NEW_SESSION}.func1")
FUNCTION_BYTES = 32


def make_binary(version="go1.27.5", machine=62, structs=(SESSION, OPTIONS), functions=FUNCTIONS):
    """Return an ELF file with Go's build information, struct fields and function table."""
    data = bytearray(struct.pack("<4s14xH12xQ16xH6x", b"\x7fELF", machine, 64, 1))
    data += struct.pack("<I4xQQ8xQ16x", 1, 0, LOAD_ADDRESS, 1 << 20)
    data += b"\xff Go buildinf:\x08\x02" + bytes(16) + bytes([len(version)]) + version.encode()
    addresses = {}
    for name in sorted({name for fields in structs for name in fields}):
        addresses[name] = LOAD_ADDRESS + len(data)
        data += bytes([0, len(name)]) + name.encode()
    for fields in structs:
        for name, offset in fields.items():
            data += struct.pack("<3Q", addresses[name], LOAD_ADDRESS, offset)
        data += b"\xff" * 72

    names, index, records = b"go:buildid\0", b"", b""
    for number, name in enumerate(functions):
        index += struct.pack("<II", number * FUNCTION_BYTES, 8 * len(functions) + len(records))
        records += struct.pack("<4xi36x", len(names))
        names += name.encode() + b"\0"
    offsets = (72, *range(72 + len(names), 76 + len(names)))
    data += b"\xf1\xff\xff\xff\0\0\x01\x08" + struct.pack("<Q16x5Q", len(functions), *offsets)
    return bytes(data + names + bytes(3) + index + records)


@pytest.fixture
def read(tmp_path):
    def read_binary(function, data):
        (tmp_path / "app").write_bytes(data)
        with (tmp_path / "app").open("rb") as file:
            return function(file)

    return read_binary


@pytest.mark.parametrize(
    ("version", "minor"),
    [
        ("go1.21.13", 21),
        ("go1.25rc1", 25),
        ("go1.27.5", 27),
    ],
)
def test_tested_release_has_its_own_layout(read, version, minor):
    layout = read(find_session_layout, make_binary(version))

    assert layout == SessionLayout(RUNTIME_LAYOUTS[minor], 48, 2 * FUNCTION_BYTES)


def test_session_of_an_older_client_is_smaller(read):
    session = {"client": 0, "opts": 8, "id": 16, "cancel": 24, "donec": 32}

    layout = read(find_session_layout, make_binary(structs=(OPTIONS, session)))

    assert (layout.done_offset, layout.slot_bytes) == (32, 48)


@pytest.mark.parametrize(
    "change",
    [
        {"version": "go1.20.14"},
        {"version": "go1.28rc1"},
        {"version": "go1.270"},
        {"version": "unknown"},
        {"version": "go1.25.1 X:greenteagc"},
        {"version": "go1.27.5-X:nogreenteagc,runtimefreegc"},
        {"machine": ARM64},
        {"structs": (OPTIONS,)},
        {"structs": (SESSION,)},
        {"structs": (SESSION | {"id": 24}, OPTIONS)},
        {"structs": (SESSION, OPTIONS | {"leaseID": 16})},
        {"structs": (SESSION, SESSION | {"donec": 56}, OPTIONS)},
        {"functions": FUNCTIONS[:-1]},
        {"functions": (*FUNCTIONS, "example.com/fork/concurrency.NewSession.func1")},
    ],
)
def test_untested_build_or_unknown_client_has_no_layout(read, change):
    assert read(find_session_layout, make_binary(**change)) is None


@pytest.mark.parametrize(
    ("version", "has_buckets", "offset"),
    [
        ("", True, 64),
        ("go1.23.12", True, 64),
        ("go1.24.1 X:noswissmap", True, 64),
        ("go1.24.1", False, 8),
        ("go1.27.5", False, 8),
        ("go1.27.5-X:mapsplitgroup", False, 64),
        ("go1.28rc1", False, 64),
        ("go1.28.0-X:nomapsplitgroup", False, 8),
    ],
)
def test_map_value_offset_is_that_of_the_programs_go(read, version, has_buckets, offset):
    functions = ["runtime.evacuate_fast64"] if has_buckets else FUNCTIONS

    assert read(find_map_value_offset, make_binary(version, functions=functions)) == offset


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(st.integers(1, len(make_binary())), st.binary(max_size=16), st.booleans())
def test_damaged_binary_raises_nothing(read, position, junk, is_cut):
    whole = make_binary()
    data = whole[:position] + junk + (b"" if is_cut else whole[position + len(junk) :])

    assert isinstance(read(find_session_layout, data), SessionLayout | None)
    assert read(find_map_value_offset, data) in (8, 64)
