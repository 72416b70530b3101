"""Which tables make a lock the mere neighbor of the one that a [[prefix]] was added for."""

import pytest

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import ConfigTable, Scope, TreatSettings
from lockdoctor.remediation.plan.lock_prefixes import find_neighbors
from tests.support.factories.reports import a_lock, a_report
from tests.support.remediation.lock_reports import report_on

EU, WEST = b"n/eu", b"n/eu-west"
LIMIT, KIND, TOP = {"max_hold_s": 3.0}, {"kind": Kind.LOCK}, {"pile_up": 50}
TREAT = TreatSettings(how=Action.RELEASE, min_held_s=3.0)


def lock(name: bytes, limits=KIND) -> ConfigTable:
    return ConfigTable(name, limits, scope=Scope.NAME)


BARE = [ConfigTable(EU, {}), lock(EU)]
CASES = {
    "bare prefix": (BARE, True),
    "file-wide setting": ([lock(EU), ConfigTable(EU, TOP), ConfigTable(b"", TOP)], True),
    "neighbor with only a kind": ([*BARE, lock(WEST)], True),
    "neighbor with its own limit": ([*BARE, lock(WEST, LIMIT)], False),
    "prefix with a setting": ([ConfigTable(EU, LIMIT), lock(EU)], False),
    "prefix with treat": ([ConfigTable(EU, {}, TREAT), lock(EU)], False),
    "no lock of that name": ([ConfigTable(EU, {})], False),
    "directory": ([ConfigTable(b"n/", {}), lock(b"n/")], False),
    "wider prefix": ([*BARE, ConfigTable(b"n/", {})], False),
    "prefix of one of its keys": ([*BARE, ConfigTable(WEST + b"/a", {})], False),
}


@pytest.mark.parametrize(("tables", "is_neighbor"), CASES.values(), ids=CASES)
def test_lock_is_a_neighbor_only_if_nothing_else_selects_it(tables, is_neighbor):
    report = a_report(*(report_on(a_lock(name, waiters=1)) for name in (EU, WEST, b"n/us")))

    assert find_neighbors(report, tables) == ({WEST: EU} if is_neighbor else {})
