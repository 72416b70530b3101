"""Which values identify a single process."""

import json
import uuid

import pytest

from lockdoctor.core.locks.recipes.process_names import MAX_NAME_BYTES, identifies_process

UUID = "0e4ff2cc-6d3c-4f2b-8d1c-0123456789ab"


@pytest.mark.parametrize(
    "value",
    [
        uuid.UUID(UUID).bytes,
        UUID,
        f"host-1_{UUID}",
        "10.0.0.7:80",
        "[fd00::7]:2379",
        "http://10.0.0.7:2379",
        "https://etcd-0.example:2379/",
        "host-1:8080",
        "4711@host-1",
        "host-1@4711",
        "host-1:1a2b3c4d",
        "host-1:proc:4711",
        "orders-7f9c4d5b6f-x2x7k",
        json.dumps({"hostname": "host-1", "pid": 4711}),
        json.dumps({"Host": "10.0.0.7", "Port": 80}),
        json.dumps({"instance_id": UUID, "model": "llama"}),
        json.dumps({"addr": "10.0.0.7:80"}),
    ],
)
def test_unique_identifiers_name_a_process(value: str | bytes) -> None:
    assert identifies_process(value if isinstance(value, bytes) else value.encode())


@pytest.mark.parametrize(
    "value",
    [
        "",
        "up",
        "host-1",
        "10.0.0.7",
        "scheduler",
        "orders-0",
        "v1:2",
        "a" * 16,
        "\x00\xff",
        f"{'a' * MAX_NAME_BYTES}:8080",
        json.dumps({"model": "llama", "shard": 1}),
        json.dumps({"database": "10.0.0.7:5432"}),
        json.dumps({"host": "host-1"}),
        json.dumps({"id": "orders", "url": 7}),
        "[]",
    ],
)
def test_shared_names_do_not_name_a_process(value: str) -> None:
    """Many clients can write the same service, host or database name."""
    assert not identifies_process(value.encode())
