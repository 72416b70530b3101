"""Benchmark `check` with a fleet's history in PostgreSQL against a new history."""

from __future__ import annotations

import os
import tempfile
from pathlib import Path

from rich.console import Console

from tests.benchmarks.figures import Spread
from tests.benchmarks.scans import EXAMINED, LOCKDOCTOR, PREFIX
from tests.benchmarks.usage import Usage, measured
from tests.benchmarks.writes import take_locks
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import DATA
from tests.support.postgres_server import PASSWORD, PostgresServer, find_postgres

LOCKS, CLUSTERS, DAYS, REPEATS = 1_000, 20, 30, 5
TTL_S = 7_200
MONTH = DATA / "history" / "month.sql"


def main() -> None:
    """Fill one of two histories, alternate checks between them, and print the ratio of times."""
    programs = find_postgres()
    if programs is None:
        raise SystemExit("no PostgreSQL; on Debian: apt-get install postgresql")
    os.environ["PGPASSWORD"] = PASSWORD
    postgres = PostgresServer(programs)
    try:
        postgres.start()
        with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as etcd:
            take_locks(etcd.address, PREFIX, LOCKS, TTL_S)
            young, old = str(postgres.new_history()), str(postgres.new_history())
            _check(etcd, young)
            _check(etcd, old)
            fill = MONTH.read_text().replace(":clusters", f"{CLUSTERS}").replace(":days", f"{DAYS}")
            postgres.ask(fill, old.rpartition("/")[2])
            pairs = [(_check(etcd, young), _check(etcd, old)) for _ in range(REPEATS)]
    finally:
        postgres.close()
    ratio = Spread.of(late.seconds / early.seconds for early, late in pairs)
    Console().print(
        f"A check of {LOCKS:,} locks with the history of {CLUSTERS} clusters over {DAYS} days takes"
        f" {ratio:.2f} times as long as with a new one",
        highlight=False,
    )


def _check(etcd: EtcdServer, history: str) -> Usage:
    command = [LOCKDOCTOR, "check", "--endpoints", etcd.endpoint, "--prefix", PREFIX.decode()]
    limits = ("--max-ttl", f"{TTL_S}s", "--max-hold", f"{TTL_S}s")
    return measured([*command, *limits, "--history", history], statuses=EXAMINED)


if __name__ == "__main__":
    main()
