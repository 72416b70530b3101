"""Tests the reports and plans on random worlds against the ground truth."""

import pytest

from tests.simulation.batch import check_batch
from tests.simulation.draw import smallest, world
from tests.simulation.judge import check_worlds
from tests.simulation.world import FAULTS, World

WORLDS = 20
"""Enough to catch an obvious regression. `python -m tests.simulation` runs more."""

RARE_WORLDS = {
    7310667: "leak no longer than earlier unreported leaks",
    7310960: "hold of just over three times its family's longest",
    7311060: "batch of long jobs with new names",
    20000306: "outer lock whose only key is gone",
    20005508: "etcd election during an earlier scan",
    20001475: "longest earlier hold began before the history",
    20001602: "holder moves to another lease during a scan",
    20001932: "client deletes its key after etcd failed to revoke its lease",
    20002118: "Patroni loses only its leader key",
    20002192: "overwritten keys leave their sessions open",
    20002430: "release just after a deadline that an election had moved",
    20002732: "empty cluster re-created with another etcd leader",
    20003404: "ongoing alert whose only waiter is new",
    20003506: "resolved finding on a foreign key",
    20008062: "expired lease outlasts its released key",
    20008750: "services start with keyless sessions",
    20009860: "pool grows while unrenewed leases expire",
    30000604: "unlock just after a late keepalive, without a list of leases",
    30001550: "idle session although the list of leases is denied",
    30002340: "watch stops just after etcd was rebuilt",
    30003300: "watch stops just after a compaction",
    30004470: "unlock near the deadline during a continuous scan",
    270030050: "crash loop whose dead leases were each renewed once",
    270080156: "keepalive just after an election, hidden by rounding",
    270091340: "crashed holder's lease is revoked just before it would expire",
    915151430: "election during a hold, and a later hold that expires",
}


@pytest.mark.slow
def test_random_worlds_have_no_false_statement_or_unsafe_target() -> None:
    tally = check_worlds(range(WORLDS))

    assert tally.first_false == []
    assert tally.worlds == WORLDS


@pytest.mark.slow
@pytest.mark.parametrize("seed", RARE_WORLDS, ids=RARE_WORLDS.values())
def test_world_with_a_rare_case_passes(seed: int) -> None:
    assert check_batch(range(seed, seed + 1)).first_false == []


def test_failing_world_shrinks_to_one_client_fault_and_run() -> None:

    def has_lost_lease(candidate: World) -> bool:
        return any(fault.what == "lost-lease" for fault in candidate.faults)

    failing = next(filter(has_lost_lease, map(world, range(1000))))
    shrunk = smallest(failing, has_lost_lease)

    assert (len(shrunk.clients), len(shrunk.faults), len(shrunk.looks)) == (1, 1, 1)
    assert shrunk.faults[0].what in FAULTS
