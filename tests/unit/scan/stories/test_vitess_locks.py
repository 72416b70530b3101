"""Vitess's locks, under the names and with the values that Vitess writes."""

import json

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped

NAMED = "/vitess/global/internal/named_locks"
VALUE = {
    "Action": "PlannedReparentShard(zone1-0000000101)",
    "HostName": "vtctld-0",
    "UserName": "vitess",
    "Time": "2025-11-24T09:30:00Z",
    "Options": {},
    "Status": "Running",
}
SHARD = "/vitess/global/keyspaces/shop/shards/0"
DAY_S = 86400


def hold(incident, name, ttl_s=30):
    lease = incident.cluster.session(ttl_s)
    key = f"{name}/locks/{lease}".encode()
    incident.cluster.put(key, json.dumps(VALUE, indent=2).encode(), lease)
    return lease


@pytest.mark.parametrize("dead_s", [0, DAY_S // 2])
def test_lock_of_a_workflow_is_judged_like_any_named_lock(incident, dead_s):
    for name in ("backup", "shop/move_orders"):
        lease = hold(incident, f"{NAMED}/{name}", DAY_S)
        if dead_s:
            incident.cluster.stop_renewing(lease)
    incident.cluster.clock.advance(dead_s)

    report = incident.json("scan /vitess/")

    named, workflow = report["locks"]
    assert (workflow["name"], workflow["verdict"]) == (
        f"{NAMED}/shop/move_orders",
        named["verdict"],
    )
    assert "long-ttl" not in [finding["verdict"] for finding in report["findings"]]


@pytest.mark.parametrize(("waiters", "cell"), [(0, "?"), (2, "2")])
def test_nothing_is_claimed_about_callers_that_write_no_key(incident, waiters, cell):
    for _ in range(1 + waiters):
        hold(incident, SHARD)

    screen = incident.run("scan /vitess/")
    outputs = unwrapped(screen + incident.run("check /vitess/").partition("|")[0])

    assert screen.partition("WAITERS\n")[2].splitlines()[0].split()[-1] == cell
    assert [
        claim for claim in ("no waiters", "0 waiters", "none gave up") if claim in outputs
    ] == []


def test_only_show_prints_the_action_and_its_time(incident):
    hold(incident, SHARD)

    shown, scanned = unwrapped(incident.run(f"show {SHARD}")), incident.run("scan /vitess/")

    assert all(VALUE[field] in shown for field in ("Action", "Time", "HostName"))
    assert VALUE["Action"] not in scanned


def test_no_step_deposes_an_election_with_a_slash_in_its_name(incident):
    hold(incident, "/vitess/global/elections/shop/scheduler")

    screen = incident.run("scan /vitess/")

    assert ("lockdoctor init" in screen, revoke_steps(screen)) == (True, [])
