"""Reading the layouts and the functions of a Go program from a synthetic binary."""

import contextlib
import struct
from itertools import accumulate

import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.local.go.functions import list_functions
from lockdoctor.processes.local.go.layouts import find_map_value_offset
from lockdoctor.processes.local.go.program import GoProgram

ARM64 = 183
LOAD_ADDRESS, TEXT = 0x40_0000, 0x80_0000
FUNCTION_BYTES = 4096
SESSION = {"client": 0, "opts": 8, "id": 16, "ctx": 24, "cancel": 40, "donec": 48}
OPTIONS = {"ttl": 0, "leaseID": 8, "ctx": 16}
MODULE = (
    "pcHeader funcnametab pclntable text gofunc types etypes data edata bss ebss noptrbss enoptrbss"
    " noptrdata enoptrdata"
)
RUNTIME = (
    MODULE,
    "startAddr npages freeindex nelems allocBits sweepgen allocCount spanclass state elemsize",
    (
        "goid parentGoid atomicstatus startpc trackingSeq waitsince _defer syscallpc syscallsp"
        " sched sched_pc stack timer waiting"
    ),
    "sp pc g ctxt lr bp",
    "heap fn link",
    "qcount recvq sendq",
    "when period seq",
    "c waitlink isSelect",
)
"""The fields of the runtime's structs. Each takes a word here."""
FUNCTIONS = ("runtime.deferreturn", "main.work")


def encode_values(runs):
    """Return a table of values by address, from each value and how many bytes of code have it."""

    def varint(number):
        return (
            bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)
        )

    changes = (
        value - before
        for (value, _), before in zip(runs, [-1, *(run[0] for run in runs)], strict=False)
    )
    pairs = zip(changes, (length for _, length in runs), strict=True)
    return b"".join(varint(n << 1 ^ n >> 63) + varint(length) for n, length in pairs) + b"\0"


def make_function_table(functions, lines):
    """Return a table in which each function has a frame of 64 bytes, in orders/main.go."""
    tables = [b"\0", *map(encode_values, ([(64, FUNCTION_BYTES)], [(0, FUNCTION_BYTES)], lines))]
    offsets = list(accumulate(map(len, tables)))[:3]
    names, index, records = b"go:buildid\0", b"", b""
    for number, name in enumerate(functions):
        index += struct.pack("<II", number * FUNCTION_BYTES, 8 * len(functions) + 4 + len(records))
        kind = 23 if name == "runtime.deferreturn" or "gowrap" in name else 0
        records += struct.pack(
            "<Ii8x3I8xiB3x", number * FUNCTION_BYTES, len(names), *offsets, 7, kind
        )
        names += name.encode() + b"\0"
    index += struct.pack("<I", len(functions) * FUNCTION_BYTES)
    parts = [names, bytes(4), b"orders/main.go\0", b"".join(tables), index + records]
    starts = list(accumulate(map(len, parts), initial=72))[:5]
    return (
        b"\xf1\xff\xff\xff\0\0\x01\x08"
        + struct.pack("<Q16x5Q", len(functions), *starts)
        + b"".join(parts)
    )


def make_binary(
    version="go1.27.5",
    machine=62,
    structs=(SESSION, OPTIONS),
    runtime=RUNTIME,
    functions=FUNCTIONS,
    lines=((7, FUNCTION_BYTES),),
):
    """Return an ELF file with Go's build information, types, function table and moduledata."""
    data = bytearray(struct.pack("<4s14xH12xQ16xH6x", b"\x7fELF", machine, 64, 1))
    data += struct.pack("<I4xQQ8xQ16x", 1, 0, LOAD_ADDRESS, 1 << 20)
    data += b"\xff Go buildinf:\x08\x02" + bytes(16) + bytes([len(version)]) + version.encode()
    data += b"\nmod\torders\t(devel)\t\n"
    word_type = LOAD_ADDRESS + len(data)
    data += struct.pack("<Q", 8)
    structs = [*structs, *({name: 8 * n for n, name in enumerate(s.split())} for s in runtime)]
    addresses = {}
    for name in sorted({name for fields in structs for name in fields}):
        addresses[name] = LOAD_ADDRESS + len(data)
        data += bytes([0, len(name)]) + name.encode()
    for address in addresses.values():  # the relocations of a PIE: place, kind and value
        data += struct.pack("<3Q", word_type, 8, address)
    for fields in structs:
        data += b"\xff" * 24
        for name, offset in fields.items():
            data += struct.pack("<3Q", addresses[name], word_type, offset)
    data += b"\xff" * 24
    table = LOAD_ADDRESS + len(data)
    data += make_function_table(functions, lines)
    module = (table, table + 72, table, TEXT, table, word_type, table, *[table] * 8)
    return bytes(data + struct.pack("<15Q", *module))


@pytest.fixture
def read(tmp_path):
    def read_binary(function, data):
        (tmp_path / "app").unlink(missing_ok=True)  # an earlier one may still be mapped
        (tmp_path / "app").write_bytes(data)
        with (tmp_path / "app").open("rb") as file:
            return function(file)

    return read_binary


@pytest.mark.parametrize(
    ("version", "arena_spans"),
    [
        ("go1.21.13", 0x104000),
        ("go1.25rc1", 0),
        ("go1.27.5", 0),
        ("go1.25.1 X:nodwarf5", 0),
        ("go1.24.4 X:nocoverageredesign", 0),
    ],
)
def test_tested_release_has_the_offsets_of_its_type_descriptors(read, version, arena_spans):
    program = read(GoProgram, make_binary(version))

    assert (program.arena_spans, program.channel_receivers, program.session_done) == (
        arena_spans,
        8,
        48,
    )
    assert program.has_session_context


def test_session_of_an_older_client_is_smaller(read):
    session = {"client": 0, "opts": 8, "id": 16, "cancel": 24, "donec": 32}

    program = read(GoProgram, make_binary(structs=(OPTIONS, session)))

    assert (program.session_done, program.has_session_context) == (32, False)


@pytest.mark.parametrize(
    ("change", "cause"),
    [
        ({"version": "go1.20.14"}, "Go 1.20,"),
        ({"version": "go1.28rc1"}, "Go 1.28,"),
        ({"version": "go1.270"}, "Go 1.270,"),
        ({"version": "unknown"}, "an unknown Go"),
        ({"version": "go1.25.1 X:nodwarf5,arenas"}, "GOEXPERIMENT=arenas$"),
        ({"version": "go1.22.9 X:noallocheaders"}, "GOEXPERIMENT=noallocheaders$"),
        ({"version": "go1.27.5-X:runtimefreegc"}, "GOEXPERIMENT=runtimefreegc$"),
        ({"machine": ARM64}, "amd64"),
        ({"runtime": RUNTIME[1:]}, "usual tables"),
        ({"runtime": RUNTIME[:-1]}, "usual tables"),
    ],
)
def test_untested_build_is_refused_with_the_cause(read, change, cause):
    with pytest.raises(ProcessReadError, match=cause):
        read(GoProgram, make_binary(**change))


@pytest.mark.parametrize(
    "structs",
    [
        (OPTIONS,),
        (SESSION,),
        (SESSION | {"id": 20}, OPTIONS),
        (SESSION, OPTIONS | {"leaseID": 12}),
        (SESSION, SESSION | {"donec": 56}, OPTIONS),
    ],
)
def test_unknown_client_has_no_session(read, structs):
    assert read(GoProgram, make_binary(structs=structs)).session_done is None


@pytest.mark.parametrize(
    ("function", "is_plumbing", "is_application"),
    [
        ("main.work", False, True),
        ("orders/internal/stock.Take", False, True),
        ("orders.Take", False, True),
        ("example.com/standby.Poll", False, True),
        ("go.etcd.io/etcd/etcdctl/v3/ctlv3/command.lockUntilSignal", False, True),
        ("database/sql.(*DB).conn", False, False),
        ("slices.Sort[example.com/standby.ID]", False, False),
        ("runtime.gopark", True, False),
        ("internal/poll.(*FD).Read", True, False),
        ("google.golang.org/grpc/internal/transport.(*Stream).Read", True, False),
        ("go.etcd.io/etcd/client/v3/concurrency.waitDelete", True, False),
        ("orders/vendor/go.etcd.io/etcd/clientv3.(*kv).Do", True, False),
    ],
)
def test_function_is_the_applications_unless_it_is_gos_or_the_clients(
    read, function, is_plumbing, is_application
):
    program = read(GoProgram, make_binary(functions=(*FUNCTIONS, function)))

    call = program.describe_call(TEXT + 2 * FUNCTION_BYTES + 1)

    assert (call.is_plumbing, call.is_application) == (is_plumbing, is_application)


@settings(suppress_health_check=[HealthCheck.function_scoped_fixture])
@given(
    st.lists(
        st.tuples(st.integers(0, 100_000), st.integers(1, 300)),
        min_size=1,
        max_size=10,
        unique_by=lambda run: run[0],
    ),
    st.integers(0, FUNCTION_BYTES - 1),
)
def test_call_has_the_line_of_the_instruction_before_its_return_address(read, runs, offset):
    program = read(GoProgram, make_binary(lines=runs))
    lines = [line for line, length in runs for _ in range(length)]

    call = program.describe_call(TEXT + FUNCTION_BYTES + offset + 1)

    expected = [Frame("main.work", f"main.go:{line}", "orders") for line in lines[offset:][:1]]
    assert list(call.frames if call else ()) == expected


def test_wrapper_and_address_outside_the_code_have_no_frame(read):
    program = read(GoProgram, make_binary(functions=(*FUNCTIONS, "main.main.gowrap1")))

    assert program.describe_call(TEXT + 2 * FUNCTION_BYTES + 1).frames == ()
    assert program.describe_call(TEXT) is None
    assert program.describe_call(TEXT + 3 * FUNCTION_BYTES + 1) is None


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

    with contextlib.suppress(ProcessReadError):
        program = read(GoProgram, data)
        program.describe_call(TEXT + FUNCTION_BYTES + 1)
        program.find_pointers(TEXT + FUNCTION_BYTES + 1)
    assert isinstance(read(list_functions, data), list)
    assert read(find_map_value_offset, data) in (8, 64)
