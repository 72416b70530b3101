"""The scan that checks a `revoke`, when the lock is used only now and then."""

import re
from functools import partial

import pytest

from tests.support.commands.incident import revoke_steps, unwrapped

UNUSED = "It is free, and was not used during this scan."


def revoke_orders(incident, *other_locks):
    for name in ("/jobs/orders", *other_locks):
        incident.lock(name)
    incident.run("scan /jobs/")
    incident.run("revoke /jobs/orders", typed="/jobs/orders\n")


@pytest.mark.parametrize("jobs", [[], ["/jobs/backfill"]], ids=["alone", "beside a job"])
def test_first_step_waits_for_the_next_use_and_another_suspect_keeps_its_step(incident, jobs):
    revoke_orders(incident, *jobs)
    cluster = incident.cluster
    cluster.at(cluster.now + 90, partial(incident.job, "/jobs/orders", cluster.session(15)))

    screen = incident.run("scan /jobs/")
    later = incident.run(re.search("lockdoctor .*", screen)[0])

    assert UNUSED in unwrapped(screen)
    assert re.findall(r"If it has leaked: +lockdoctor revoke (\S+)", screen) == jobs
    assert "1 hold was seen released" in unwrapped(later)


def test_lock_that_blocks_others_is_more_urgent_than_the_next_use(incident):
    revoke_orders(incident, "/jobs/stock", "/jobs/stock")

    screen = incident.run("scan /jobs/")

    assert revoke_steps(screen) == ["lockdoctor revoke /jobs/stock"]
    assert "next use" not in screen


def test_lock_that_is_held_again_is_not_called_free(incident):
    revoke_orders(incident)
    incident.lock("/jobs/orders")

    assert UNUSED not in unwrapped(incident.run("scan /jobs/ --max-hold 1h"))
