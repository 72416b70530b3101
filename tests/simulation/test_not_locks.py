"""Healthy keys that behave like a stuck lock get no warning from cron for their behavior."""

import pytest

from tests.simulation.clients.not_locks import NOT_LOCKS, NotALock, restarts
from tests.simulation.not_locks import LIMITS_S, observe

pytestmark = pytest.mark.slow

WARNINGS = {
    "restarts: master lock": (set(), {"leaked-lock"}),
    "restarts: leader mutex": ({"suspected-leak"}, {"leaked-lock"}),
    "duplicates: lock name, 2h": ({"long-ttl"}, {"long-ttl"}),
    "duplicates_with_failures: lock name, 2h": ({"long-ttl"}, {"long-ttl"}),
}
"""What a lock's name or layout alone causes, as in 0.8.0: without a limit, and with one."""

SUSPECTED_BY_SCAN = {
    "crash_loop: no hint": {"suspected-leak"},
    "presence: no hint": {"suspected-leak"},
    "duplicates_with_failures: no hint": {"suspected-leak"},
    "duplicates_with_failures: no hint, 2h": {"suspected-leak", "long-ttl"},
    "duplicates_with_failures: lock name": {"suspected-leak"},
    "duplicates_with_failures: lock name, 2h": {"suspected-leak", "long-ttl"},
}
"""These stay after short holds, and nothing in etcd tells them from a leak."""


@pytest.mark.parametrize("limit_s", LIMITS_S)
@pytest.mark.parametrize("name", NOT_LOCKS)
def test_cron_warns_only_of_what_has_the_name_or_layout_of_a_lock(name, limit_s):
    without_limit, with_limit = WARNINGS.get(name, (set(), set()))

    said = observe(NOT_LOCKS[name], limit_s)

    assert said.warnings == (with_limit if limit_s else without_limit)
    notes = [mail for mail in said.mails if mail.startswith("NOTE")]
    assert len(said.mails) - len(notes) == len(said.warnings), said.mails
    # One note is about skipped keys or a long TTL. Another may name a key that could be a lock.
    assert len(notes) <= (2 if "no hint" in name else 1), notes
    assert said.scan_findings == SUSPECTED_BY_SCAN.get(name, without_limit)


def test_lock_that_behaves_the_same_is_reported():
    said = observe(NotALock(restarts, "/l/scheduler/lock", "web-1"), None)

    assert said.warnings == said.scan_findings == {"suspected-leak"}
