"""The prompts and the next scan, when a person frees several locks one after another."""

import asyncio
import re
from functools import partial
from pathlib import Path

import pytest

from lockdoctor.core.formatting import format_time
from tests.golden.record.machine import machine
from tests.simulation.obedient.terminal import run_command
from tests.support.commands.incident import put, revoke_steps, unwrapped
from tests.support.fakes.cluster import FakeClock, FakeCluster

MANIFEST, SETTLEMENT, UNKNOWN_KEY = "/ship/manifest/1446", "/pay/settlement", "fares/publish"


def acquire(cluster, name):
    lease = cluster.session(15)
    cluster.put(f"{name}/{lease:x}".encode(), b"", lease)
    return lease


def file_manifests(cluster, number=2000):
    """Hold a lock with a new name for 1s, every 2s."""
    lease, now = acquire(cluster, f"/ship/manifest/{number}"), cluster.clock.now()
    cluster.at(now + 1.0, partial(cluster.revoke, lease))
    cluster.at(now + 2.0, partial(file_manifests, cluster, number + 1))


@pytest.fixture
def etcd(tmp_path):
    cluster = FakeCluster(FakeClock())
    acquire(cluster, MANIFEST)
    acquire(cluster, SETTLEMENT)
    cluster.put(UNKNOWN_KEY.encode(), b"", cluster.session(15))
    file_manifests(cluster)
    with machine(tmp_path, cluster.clock, cluster):
        run_command(["scan", "--window", "30s"])
        yield cluster


def free(name, *flags):
    output = run_command(["revoke", name, *flags], lambda _: name)
    assert output.status == 0, output.text
    return output.text


def scan_for_resolved(*flags):
    unwrapped = re.sub(r"\n +", " ", run_command(["scan", *flags]).text)
    return re.findall(r"^RESOLVED +(.*)", unwrapped, re.MULTILINE)


@pytest.mark.usefixtures("etcd")
def test_prompt_gives_the_usual_length_only_if_the_scan_saw_one():
    assert re.search(
        rf"Revoke {MANIFEST} \(suspect, held \w+\+, similar locks 1s\)\?", free(MANIFEST)
    )
    assert "similar locks" not in free(SETTLEMENT)


@pytest.mark.usefixtures("etcd")
def test_dry_run_gives_the_usual_length_that_a_prompt_gives_in_its_question():
    assert f"Hold time of {MANIFEST}: similar locks 1s." in free(MANIFEST, "--dry-run")
    assert "Hold time" not in free(SETTLEMENT, "--dry-run") + free(MANIFEST)


@pytest.mark.parametrize("is_in_config", [False, True])
def test_plain_key_may_be_a_leader_unless_the_config_calls_it_a_lock(incident, is_in_config):
    put(incident, UNKNOWN_KEY)
    if is_in_config:
        Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "fares/"\nkind = "lock"\n')

    shown = incident.run(f"show {UNKNOWN_KEY} --kind lock")
    prompt = incident.run(*revoke_steps(shown), typed="\n")

    assert ["a leader" in unwrapped(shown), "leader" in prompt] == [not is_in_config] * 2


def test_each_freed_lock_is_listed_once_with_its_own_time(etcd):
    minutes = []
    for words in ([MANIFEST], [SETTLEMENT], [UNKNOWN_KEY, "--kind", "lock"]):
        asyncio.run(etcd.clock.sleep(60 - etcd.clock.now() % 60))
        minutes.append(format_time(etcd.clock.now())[:5])
        free(*words)

    first, second, third = scan_for_resolved("--window", "5s")  # long enough to see a manifest

    assert re.fullmatch(rf"{MANIFEST} was freed at {minutes[0]}.* \d+ similar locks?\.", first)
    assert re.fullmatch(rf"{SETTLEMENT} was freed at {minutes[1]}.* not used during .*", second)
    assert re.fullmatch(rf"{UNKNOWN_KEY} was freed at {minutes[2]}:\d\d UTC\.", third)
    assert scan_for_resolved() == []


def test_freed_lock_that_leaked_again_is_not_resolved(etcd):
    free(MANIFEST)
    free(SETTLEMENT)
    acquire(etcd, SETTLEMENT)

    assert [line.split()[0] for line in scan_for_resolved()] == [MANIFEST]


@pytest.mark.usefixtures("etcd")
def test_freed_locks_outside_the_prefix_are_not_listed():
    scan_for_resolved("/pay/")
    free(MANIFEST)
    free(SETTLEMENT)

    assert [line.split()[0] for line in scan_for_resolved("/pay/")] == [SETTLEMENT]


def test_freed_key_of_unknown_kind_that_is_held_again_is_not_resolved(etcd):
    free(MANIFEST)
    free(UNKNOWN_KEY, "--kind", "lock")
    etcd.put(UNKNOWN_KEY.encode(), b"", etcd.session(15))

    assert [line.split()[0] for line in scan_for_resolved()] == [MANIFEST]


def test_job_beside_short_holds_is_not_said_to_be_usually_short(etcd):
    job = "/ship/manifest/backup"
    acquire(etcd, job)
    run_command(["scan"])
    asyncio.run(etcd.clock.sleep(20))

    screen = " ".join(run_command(["scan"]).text.split())

    assert re.search(rf"{job} suspect [^+]*\+ 1s ", screen)
    assert "similar locks 1s)?" in free(job)
