"""The queries of a check use indexes on a large PostgreSQL history."""

import re

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.run_record import ListedLeases, RunRecord
from lockdoctor.history.sqlite_store import open_history
from tests.support.factories.history import a_clock, a_hold_seen, a_run, by_lease, query_prior_runs
from tests.support.factories.reports import NOON, a_lease_sample
from tests.support.paths import DATA
from tests.support.postgres_server import PostgresServer

MONTH = DATA / "history" / "month.sql"
LOCKS = range(1, 101)
HOLDS = [Hold(b"/my-lock/%d/1" % number, number) for number in LOCKS]


def a_check(at: float) -> RunRecord:
    leases = frozenset(map(LeaseId, LOCKS))
    return a_run(
        at,
        holds=[a_hold_seen(at, hold, lease_id=hold.create_revision) for hold in HOLDS],
        samples=by_lease(*(a_lease_sample(at=at, lease_id=lease) for lease in LOCKS)),
        listed=ListedLeases(lease_ids=leases, sessions=()),
    )


def test_check_does_no_sequential_scan_of_a_large_table(postgres: PostgresServer) -> None:
    """The plans come from auto_explain, for a run that loads, records and prunes."""
    place = postgres.new_history()
    name = place.full_url.rpartition("/")[2]
    with open_history(place, a_clock()) as history:
        history.record(a_check(NOON))
    fill = MONTH.read_text().replace(":clusters", "20").replace(":days", "2")
    postgres.ask(fill, name)
    postgres.ask(
        f"ALTER DATABASE {name} SET session_preload_libraries = 'auto_explain';"
        f"ALTER DATABASE {name} SET auto_explain.log_min_duration = 0;"
        f"ALTER DATABASE {name} SET auto_explain.log_nested_statements = on"
    )
    before = len(postgres.log())

    with open_history(place, a_clock(NOON + 300)) as history:
        prior_runs = query_prior_runs(history, HOLDS, lease_ids=tuple(map(LeaseId, LOCKS)))
        history.record(a_check(NOON + 300))
        history.prune()

    plans = postgres.log()[before:]
    assert prior_runs.runs > 500
    assert "hold_pkey" in plans
    assert not re.findall(r"Seq Scan on (?:run|hold|stretch|mark|listed_lease)\b.*", plans)
