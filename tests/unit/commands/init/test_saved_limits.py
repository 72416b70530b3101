"""What `init` records about the running holds that it has given a limit."""

import pytest

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.saved_limits import STILL_WARNS, record_saved_limits
from lockdoctor.core.locks.policy import Limits, Scope
from lockdoctor.core.model.notifications import SavedLimit
from tests.support.factories.history import CLUSTER, a_run, load_prior_runs_at, stored
from tests.support.factories.reports import NOON, a_lock_report

HELD = a_lock_report()
LIMIT = Limits(max_hold_s=90.0)


def a_table(limits=LIMIT, scope=Scope.NAME):
    return Family(subject=HELD.lock.name, scope=scope, held=(HELD,), table=limits)


@pytest.mark.parametrize(
    ("table", "cluster_id", "is_loaded"),
    [
        (a_table(), CLUSTER, True),
        (a_table(), CLUSTER + 1, False),
        (a_table(scope=Scope.PATTERN), CLUSTER, False),
        (a_table(Limits(suspect_after_s=90.0)), CLUSTER, False),
    ],
    ids=["limit by name", "other cluster", "pattern", "warning"],
)
def test_later_run_loads_the_holds_that_got_a_limit_by_name(
    history_place, table, cluster_id, is_loaded
):
    stored(history_place, a_run())
    holder = HELD.lock.keys[0]

    record_saved_limits(history_place, cluster_id, [table])

    expected = {SavedLimit(holder.hold, holder.lease_id, 90.0)} if is_loaded else set()
    assert load_prior_runs_at(history_place, NOON + 60).saved_limits == expected


def test_history_that_cannot_be_written_is_reported_without_failing_the_run(tmp_path, capsys):
    record_saved_limits(tmp_path / "missing" / "history.sqlite3", CLUSTER, [a_table()])

    assert STILL_WARNS in " ".join(capsys.readouterr().err.split())
