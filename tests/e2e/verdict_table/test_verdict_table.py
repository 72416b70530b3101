"""
Leaks and their healthy look-alikes, as real Go programs, against the table in expected.txt.

A change that removes false alarms must not hide leaks, and the reverse. The cases mostly wait for
keepalives, so a dozen run at once, and the tests only compare their results.
"""

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.verdict_table.cases import CASES, SLOW, TABLE
from tests.e2e.verdict_table.harness import (
    CHECKS_MIN,
    STAGGER_S,
    observe_fix,
    open_bench,
    scan_continuously,
)
from tests.e2e.verdict_table.printed import table_statuses

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(400)]

MAX_CASES_AT_ONCE = 12
"""With more, two cores are saturated, and commands fall behind their watches and time out."""
NAGIOS_CODES = {"OK": 0, "WARNING": 1, "CRITICAL": 2}
SESSION_LEAKS = {"leaked-session", "session-pile-up"}
FIXES = {"per-request": "fixed-handler", "stuck-queue": "busy"}


def rows_with(column):
    return [
        pytest.param(name, marks=[pytest.mark.slow] if name in SLOW else [])
        for name, row in TABLE.items()
        if column in row
    ]


def commands_of(name):
    case = CASES[name]
    scan, revoke = ("scan", "--prefix", case.name), ("revoke", "--prefix", case.name, "--dry-run")
    by_column = {
        "scan": {"scan": (*scan, *case.scan_flags)},
        "show": {"show": ("show", case.show or case.name)},
        "revoke": {"revoke": revoke, "revoke unattended": (*revoke, "-o", "json")},
        "findings": {"findings": (*scan, "-o", "json")},
    }
    if TABLE[name].get("revoke") == "nothing":  # what is not even offered is not planned either
        del by_column["revoke"]["revoke unattended"]
    wanted = (commands for column, commands in by_column.items() if column in TABLE[name])
    return {key: args for commands in wanted for key, args in commands.items()}


@pytest.fixture(scope="module")
def results(request, etcd_binary, tmp_path_factory):
    """Run the cases that the selected tests need, and return a future for each."""
    selected = [item for item in request.session.items if item.path == request.path]
    params = [item.callspec.params for item in selected if hasattr(item, "callspec")]
    futures = {}
    with (
        open_bench(etcd_binary, tmp_path_factory.mktemp("verdict_table")) as bench,
        ThreadPoolExecutor(MAX_CASES_AT_ONCE) as pool,
    ):
        for name in dict.fromkeys(param["case"] for param in params if "case" in param):
            futures[name] = pool.submit(scan_continuously, bench, CASES[name], commands_of(name))
            time.sleep(STAGGER_S)
        for name in dict.fromkeys(param["leak"] for param in params if "leak" in param):
            futures[name, "fixed"] = pool.submit(observe_fix, bench, name, FIXES[name])
    return futures


def test_table_covers_every_case_with_enough_leaks_and_healthy_programs():
    assert TABLE.keys() == CASES.keys()
    leaks = [row for row in TABLE.values() if row["section"] == "leaks"]
    healthy = [row for row in TABLE.values() if row["section"] == "healthy"]

    for side in (leaks, healthy):
        assert sum(row["case"] not in SLOW for row in side) >= 12
    assert all(row["scan"].endswith("/1") and row.get("65m") != "OK" for row in leaks)
    assert all(row["scan"].endswith("/0") and row["65m"] == "OK" for row in healthy)
    assert all(row["revoke"] == "nothing" for row in healthy)


@pytest.mark.parametrize("case", rows_with("scan"))
def test_scan_status_matches_the_table(case, results):
    scan = results[case].result()["scan"]

    status = ",".join(table_statuses(scan.stdout)) or "none"

    assert f"{status}/{scan.code}" == TABLE[case]["scan"], str(scan)


@pytest.mark.parametrize("case", rows_with("findings"))
def test_scan_reports_the_expected_finding_once(case, results):
    scan = results[case].result()["findings"]

    verdicts = [finding["verdict"] for finding in json.loads(scan.stdout)["findings"]]
    verdicts = ["session-leak" if verdict in SESSION_LEAKS else verdict for verdict in verdicts]

    assert verdicts.count(TABLE[case]["findings"]) == 1, verdicts


@pytest.mark.parametrize("case", rows_with("show"))
def test_show_status_matches_the_table(case, results):
    show = results[case].result()["show"]

    status = ",".join(re.findall(r"^Status: +([\w-]+)", show.stdout, re.MULTILINE)) or "none"

    assert f"{status}/{show.code}" == TABLE[case]["show"], str(show)


@pytest.mark.parametrize("case", rows_with("65m"))
def test_check_states_over_time_match_the_table(case, results):
    checks = {f"{minutes}m": results[case].result()[f"{minutes}m"] for minutes in CHECKS_MIN}
    expected = {at: TABLE[case][at] for at in checks if at in TABLE[case]}
    if TABLE[case]["section"] != "leaks":
        expected["0m"] = "OK"
    transcript = "\n".join(map(str, checks.values()))

    for at, cell in expected.items():
        word = checks[at].stdout.split()[1]
        assert word in (("WARNING", "CRITICAL") if cell == "WARNING+" else (cell,)), transcript
        assert checks[at].code == NAGIOS_CODES[word], transcript


@pytest.mark.parametrize("case", rows_with("revoke"))
def test_revoke_plan_matches_the_table(case, results):
    runs = results[case].result()
    expected = TABLE[case]["revoke"]
    status = TABLE[case]["scan"].partition("/")[0]

    listed = table_statuses(runs["revoke"].stdout)

    assert listed == ([] if expected == "nothing" else [status]), str(runs["revoke"])
    assert runs["revoke"].code == 0, str(runs["revoke"])
    if expected != "nothing":
        targets = json.loads(runs["revoke unattended"].stdout)["plan"]["targets"]
        assert len(targets) == (expected == "planned"), str(runs["revoke unattended"])


@pytest.mark.parametrize(
    "leak", ["per-request", pytest.param("stuck-queue", marks=pytest.mark.slow)]
)
def test_restart_with_the_fix_resolves_the_leak(leak, results):
    """The dead process's leases outlive it by up to a TTL, and must not count as kept alive."""
    runs = results[leak, "fixed"].result()
    transcript = "\n".join(map(str, runs.values()))
    codes = {name: run.code for name, run in runs.items()}

    assert codes.pop("check before") in {NAGIOS_CODES["WARNING"], NAGIOS_CODES["CRITICAL"]}
    assert codes == {
        "scan before": 1,
        "scan after": 0,
        "check after": NAGIOS_CODES["OK"],
        "check later": NAGIOS_CODES["OK"],
    }, transcript
    assert "seen released" in " ".join(runs["scan after"].stdout.split()), transcript
