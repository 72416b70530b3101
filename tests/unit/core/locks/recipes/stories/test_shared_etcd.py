"""Thirteen products on one etcd: commands classify their keys correctly and never delete them."""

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
"""The only lock among the keys, and so the only possible leak."""

PREFIXES = ("/", "by-dev/", "config/", "mooncake-store/", "shop.rpc/", "traefik/", "v1/")
LEAKED = "--verdict leaked-lock --verdict suspected-leak --verdict eternal-lock"


@pytest.fixture
def cluster() -> FakeCluster:
    """Build a cluster on which the products have run for 15 minutes."""
    clock = FakeClock()
    cluster = FakeCluster(clock)
    cluster.latency_s = 0.0
    run_products(cluster)
    clock.advance(900)
    return cluster


@pytest.fixture
def stdout_of(
    cluster: FakeCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> Iterator[Run]:
    """Yield a function that runs a command, returns its stdout and advances the clock by 41s."""

    def stdout_of(line: str) -> str:
        capfd.readouterr()
        main(line.split())
        out, err = capfd.readouterr()
        assert out, err
        cluster.clock.advance(41.3)
        return out

    with machine(tmp_path, cluster.clock, cluster):
        yield stdout_of


def parse_json(text: str) -> Any:
    return json.loads(text)


def kinds(text: str) -> dict[str, str]:
    return {lock["name"]: lock["kind"] for lock in parse_json(text)["locks"]}


def test_every_product_is_healthy_in_every_run(stdout_of: Run) -> None:
    """Clients renew after a third or half of the TTL, or rewrite their keys."""
    stdout_of("scan --all-keys")
    seen = set()
    for line in ("scan --all-keys --window 2s", "check --all-keys", "scan --all-keys") * 4:
        reported = parse_json(stdout_of(f"{line} --format json"))["locks"]
        seen |= {(lock["name"], lock["verdict"]) for lock in reported if lock["name"] != LOCK}

    assert {verdict for _, verdict in seen} == {"healthy"}
    assert len(seen) == 13


@pytest.mark.parametrize("kind", ["lock", "election", "registration"])
def test_kind_flag_does_not_reclassify_product_keys(stdout_of: Run, kind: str) -> None:
    detected = kinds(stdout_of("scan --all-keys --format json"))
    configured = kinds(stdout_of(f"scan --all-keys --kind {kind} --format json"))

    assert {name for name in detected if configured[name] != detected[name]} <= {LOCK}
    assert configured.keys() == detected.keys()


def test_revoke_all_keys_plans_only_the_lock(stdout_of: Run) -> None:
    """Revoking any other key would cut off a live service or lose data."""
    line = f"revoke --dry-run --all-keys --kind lock --max-hold 1s {LEAKED} --format json"
    stdout_of("scan --all-keys --kind lock --max-hold 1s")
    planned = parse_json(stdout_of(line))["plan"]["targets"]

    assert [hold["key"] for target in planned for hold in target["holds"]] == [LOCK]


def test_unattended_remediation_deletes_only_the_lock(
    stdout_of: Run, cluster: FakeCluster, tmp_path: Path
) -> None:
    """The config deliberately declares every prefix a lock with a 1s limit."""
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
        stdout_of("check --treat --all-keys")

    assert before - cluster.key_names == {LOCK.encode()}


@pytest.mark.parametrize("flags", ["", "--kind lock "])
@pytest.mark.parametrize("key", ["/service/shop-db/leader", "/registry/masterleases/127.0.0.1"])
def test_show_and_revoke_classify_named_key_as_scan_does(
    stdout_of: Run, key: str, flags: str
) -> None:
    """Patroni's leader is recognized from its neighbors even when only the leader is named."""
    scanned_kind = kinds(stdout_of("scan --all-keys --format json"))[key]
    plan = parse_json(stdout_of(f"revoke --dry-run {flags}{key} --format json"))["plan"]

    assert kinds(stdout_of(f"show {flags}{key} --format json")) == {key: scanned_kind}
    assert plan["targets"] == []
    assert plan["refused"]


@pytest.mark.parametrize("kind", ["lock", "registration"])
def test_daily_renewal_does_not_suggest_hours_long_window(
    stdout_of: Run, cluster: FakeCluster, kind: str
) -> None:
    cluster.put(b"agents/slow", b"10.0.0.9:80", cluster.session(86_400, renewed_every_s=82_800.0))
    for line in ("scan", "check", "scan --all-keys", "check --all-keys", "show agents/slow"):
        prefix = "" if "/" in line or "--" in line else "agents/"
        output = stdout_of(f"{line} --kind {kind} {prefix}")

        assert "28802" not in output
        assert "28803" not in output
