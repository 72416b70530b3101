"""Smoke test for the write latency benchmark."""

from pathlib import Path

import pytest

from tests.benchmarks.load import NO_LOOKUPS, Load, commands, table, turn
from tests.benchmarks.lookups import granted
from tests.support.etcd.servers import EtcdServer

pytestmark = [pytest.mark.etcd, pytest.mark.slow]


def test_puts_are_measured_alongside_every_available_lookup_client(
    etcd: EtcdServer, tmp_path: Path
) -> None:
    leases = granted(etcd, tmp_path / "leases.txt", 60)
    clients, missing = commands(leases, 1.0)
    turns = {name: turn(etcd.address, 0.5, command, 0.0) for name, command in clients.items()}

    assert len(clients) + len(missing) == 4
    for name, result in turns.items():
        assert 0 < result.p50_ms <= result.p99_ms
        assert result.puts_per_s > 0
        assert (result.lookups_per_s > 0) == (name != NO_LOOKUPS)
    assert table({name: Load.of([result]) for name, result in turns.items()}).row_count == len(
        clients
    )
