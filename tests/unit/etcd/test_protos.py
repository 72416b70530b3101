"""Loading etcd3's message definitions on a current protobuf runtime."""

import importlib
import os
import subprocess
import sys
from collections.abc import Callable
from typing import Any, NamedTuple

from google.protobuf.internal import api_implementation

from lockdoctor.etcd.protos import build_stub, kv, rpc


def test_messages_round_trip() -> None:
    sent = rpc.RangeResponse(
        header=rpc.ResponseHeader(revision=7), kvs=[kv.KeyValue(key=b"\xff\x00", lease=-1)]
    )

    got = rpc.RangeResponse.FromString(sent.SerializeToString())

    assert (got.header.revision, got.kvs[0].key, got.kvs[0].lease) == (7, b"\xff\x00", -1)


def test_native_protobuf_runtime_is_used() -> None:
    """The pure-Python runtime is many times slower."""
    assert api_implementation.Type() != "python"


class Recorder:
    """A channel that records the methods that a stub registers."""

    def __init__(self) -> None:
        """Start with no methods."""
        self.methods: dict[str, MethodInfo] = {}

    def __getattr__(self, kind: str) -> Callable[..., str]:
        """Return the factory for one kind of call, such as unary_unary."""

        def make(path: str, response_deserializer: Any, **_: Any) -> str:
            self.methods[path] = MethodInfo(
                kind, response_deserializer.__self__.DESCRIPTOR.full_name
            )
            return path

        return make


class MethodInfo(NamedTuple):
    """A method's streaming kind and response type."""

    kind: str
    answer: str


def test_stubs_match_the_generated_ones() -> None:
    generated = importlib.import_module("etcd3.etcdrpc.rpc_pb2_grpc")
    names = [name for name in vars(generated) if name.endswith("Stub")]
    assert {"KVStub", "LeaseStub", "WatchStub", "AuthStub", "MaintenanceStub"} <= set(names)
    for name in names:
        ours, theirs = Recorder(), Recorder()
        stub, other = build_stub(name.removesuffix("Stub"), ours), getattr(generated, name)(theirs)
        assert ours.methods == theirs.methods
        assert vars(stub) == vars(other)


def test_importing_protos_does_not_import_etcd3() -> None:
    """The import would add a tenth to the startup time of a check."""
    code = "import lockdoctor.etcd.protos, sys; assert 'etcd3' not in sys.modules"
    subprocess.run([sys.executable, "-c", code], check=True)


def test_stubs_are_built_on_the_runtime_that_etcd3s_import_error_recommends() -> None:
    code = (
        "from unittest.mock import Mock; from lockdoctor.etcd.protos import build_stub;"
        "channel = Mock(); build_stub('Watch', channel);"
        "assert channel.stream_stream.call_args.args == ('/etcdserverpb.Watch/Watch',)"
    )
    environ = os.environ | {"PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": "python"}

    subprocess.run([sys.executable, "-c", code], env=environ, check=True)


def test_etcd3_can_be_imported_after_protos() -> None:
    code = "import lockdoctor.etcd.protos, etcd3; etcd3.client"

    result = subprocess.run(
        [sys.executable, "-W", "ignore", "-c", code], capture_output=True, text=True, check=False
    )

    assert result.returncode == 0, result.stderr
