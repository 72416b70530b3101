"""Thirteen products on one etcd: what commands say of their keys, and never do to them."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from lockdoctor.cli.main import main
from tests.golden.record.machine import machine
from tests.support.factories.products import run_products
from tests.support.fakes.cluster import FakeClock, FakeCluster

Run = Callable[[str], str]

LOCK = "/tooz/lockscinder-volume-1-delete"
"""The one key that is a lock: it can be a leak."""

PREFIXES = ("/", "by-dev/", "config/", "mooncake-store/", "shop.rpc/", "traefik/", "v1/")
LEAKED = "--verdict leaked-lock --verdict suspected-leak --verdict eternal-lock"


@pytest.fixture
def cluster() -> FakeCluster:
    """An etcd on which the products have run for a while."""
    clock = FakeClock()
    cluster = FakeCluster(clock)
    cluster.latency_s = 0.0
    run_products(cluster)
    clock.advance(900)
    return cluster


@pytest.fixture
def run(cluster: FakeCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Runs a command line, and returns what it printed; 41 s pass between two of them."""

    def run(line: str) -> str:
        capfd.readouterr()
        main(line.split())
        out, err = capfd.readouterr()
        assert out, err
        cluster.clock.advance(41.3)
        return out

    with machine(tmp_path, cluster.clock, cluster):
        yield run


def documents(text: str) -> Any:
    return json.loads(text)


def kinds(text: str) -> dict[str, str]:
    return {lock["name"]: lock["kind"] for lock in documents(text)["locks"]}


def test_each_product_is_healthy_in_every_run(run: Run) -> None:
    """Whenever a run comes: clients renew after a third or a half of the TTL, or write anew."""
    run("scan --all-keys")
    seen = set()
    for line in ("scan --all-keys --window 2s", "check --all-keys", "scan --all-keys") * 4:
        found = documents(run(f"{line} --format json"))["locks"]
        seen |= {(lock["name"], lock["verdict"]) for lock in found if lock["name"] != LOCK}

    assert {verdict for _, verdict in seen} == {"healthy"}
    assert len(seen) == 13


@pytest.mark.parametrize("kind", ["lock", "election", "registration"])
def test_a_flag_changes_the_kind_of_no_product(run: Run, kind: str) -> None:
    """It is for all keys of a run; only of a lock can its users say that a leader holds it."""
    known = kinds(run("scan --all-keys --format json"))
    stated = kinds(run(f"scan --all-keys --kind {kind} --format json"))

    assert {name for name in known if stated[name] != known[name]} <= {LOCK}
    assert stated.keys() == known.keys()


def test_a_plan_for_all_keys_has_only_locks(run: Run) -> None:
    """Each of the others would cut off a live service, or lose data."""
    line = f"revoke --dry-run --all-keys --kind lock --max-hold 1s {LEAKED} --format json"
    run("scan --all-keys --kind lock --max-hold 1s")
    planned = documents(run(line))["plan"]["targets"]

    assert [hold["key"] for target in planned for hold in target["holds"]] == [LOCK]


def test_unattended_treatment_touches_only_locks(
    run: Run, cluster: FakeCluster, tmp_path: Path
) -> None:
    """Though the policy calls everything a lock that may be held for a second."""
    table = """
[[prefix]]
prefix = "{}"
kind = "lock"
max_hold = "1s"
treat = "revoke"
treat_min_held = "1s"
treat_min_runs = 2
treat_max_per_run = 50
treat_max_per_day = 50
"""
    (tmp_path / "lockdoctor.toml").write_text("".join(map(table.format, PREFIXES)))
    before = cluster.key_names
    for _ in range(4):
        run("check --treat --all-keys")

    assert before - cluster.key_names == {LOCK.encode()}


@pytest.mark.parametrize("flags", ["", "--kind lock "])
@pytest.mark.parametrize("key", ["/service/shop-db/leader", "/registry/masterleases/127.0.0.1"])
def test_a_named_key_is_what_a_scan_says(run: Run, key: str, flags: str) -> None:
    """Patroni's members beside the leader show its kind, though only the leader is named."""
    known = kinds(run("scan --all-keys --format json"))[key]
    refused = documents(run(f"revoke --dry-run {flags}{key} --format json"))["plan"]

    assert kinds(run(f"show {flags}{key} --format json")) == {key: known}
    assert refused["targets"] == []
    assert refused["refused"]


@pytest.mark.parametrize("kind", ["lock", "registration"])
def test_a_client_that_renews_each_day_is_no_reason_to_wait(
    run: Run, cluster: FakeCluster, kind: str
) -> None:
    """No page proposes a window of hours, for it or for others."""
    cluster.put(b"agents/slow", b"10.0.0.9:80", cluster.session(86_400, renewed_every_s=82_800.0))
    for line in ("scan", "check", "scan --all-keys", "check --all-keys", "show agents/slow"):
        where = "" if "/" in line or "--" in line else "agents/"
        page = run(f"{line} --kind {kind} {where}")

        assert "28802" not in page
        assert "28803" not in page
