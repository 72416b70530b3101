"""
The programs of the verdict table beside each other, from cron, and under a truthful config.

A neighbor changes no status and no advice, a setting hides no fact, and what a report prints is
safe to paste. The programs mostly wait for keepalives, so the tests only compare their results.
"""

import json
import re
from functools import partial

import pytest

from tests.e2e.verdict_table.cases import TABLE
from tests.e2e.verdict_table.harness import CHECKS_MIN, open_bench
from tests.e2e.verdict_table.printed import list_commands, next_steps, table_statuses
from tests.e2e.verdict_table.wide import (
    PROGRAMS,
    observe_alone,
    observe_together,
    row_of,
    run_in_turns,
)

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow, pytest.mark.timeout(600)]

HEALTHY = {row for row in PROGRAMS if TABLE[row]["section"] != "leaks"}
"""Including those that lockdoctor cannot tell from a leak."""
OFFERED = {row for row in PROGRAMS.keys() - HEALTHY if TABLE[row].get("revoke") == "offered"}
LEAKED_LOCKS = OFFERED - {"deadlock"}
KEEP_GIVING_UP = ("per-request", "failing-requests")
GAVE_UP_ONCE = ("gave-up-earlier", "gave-up-between-checks")
"""
Their few give-ups are found in a sample of old revisions, which a busy neighbor dilutes. They are
then `suspect` instead of `blocking`, and `check` warns after an hour.
"""
TRACE_SESSIONS = re.compile(r" Trace the sessions: lockdoctor scan \S+ --local \([^)]*\)$")
"""The step for a neighbor's session leak, which belongs to no prefix. It follows a lock's steps."""


@pytest.fixture(scope="module")
def bench(etcd_binary, tmp_path_factory):
    with open_bench(etcd_binary, tmp_path_factory.mktemp("wide_table")) as opened:
        yield opened


@pytest.fixture(scope="module")
def alone(bench):
    """Return a future for each program on its own etcd."""
    return run_in_turns(partial(observe_alone, bench))


@pytest.fixture(scope="module")
def together(bench):
    return observe_together(bench)


def flagged(check):
    """Return the worst severity of each program's findings in a check's JSON."""
    findings = reversed(json.loads(check.stdout)["findings"])
    return {row_of(found["key"]): found["severity"] for found in findings if found["key"]}


def gave_up(check):
    """Return the programs for which a check's JSON reports waiters that gave up."""
    return {
        row_of(lock["name"])
        for lock in json.loads(check.stdout)["locks"]
        for verdict in lock["verdicts"]
        if any(fact["kind"] == "gave-up-earlier" for fact in verdict["evidence"])
    }


def assert_safe(run):
    """Assert that a pasted command worked, and that it plans no healthy lock without a doubt."""
    assert run.code in {0, 1}, str(run)
    is_planned = run.args[0] == "revoke" and table_statuses(run.stdout)
    # A prefix names no lock, but its plan does.
    names = (*run.args, *re.findall(r"^\S+/\S*", run.stdout, re.MULTILINE))
    if is_planned and HEALTHY & set(map(row_of, names)):
        assert re.search(r"may\s+be\s+a\s+(healthy|long)", run.stdout), str(run)


@pytest.mark.parametrize("row", PROGRAMS)
def test_neighbors_change_neither_status_nor_steps(row, alone, together):
    by_itself, in_company = alone[row].result().scan, together.scans[row]
    transcript = f"{by_itself}\n{in_company}"
    expected = TABLE[row]["scan"].partition("/")[0]

    assert (",".join(table_statuses(by_itself.stdout)) or "none") == expected, transcript
    status = ",".join(table_statuses(in_company.stdout)) or "none"
    assert status == expected or (row in GAVE_UP_ONCE and status == "suspect"), transcript
    if by_itself.code and expected != "none" and "session leak." in in_company.stdout:
        # Beside a neighbor's session leak, the steps are for the prefix, or lead to `show`.
        is_offered = "lockdoctor revoke" in next_steps(by_itself.stdout)
        is_asked = "lockdoctor revoke" in next_steps(in_company.stdout)
        has_pointer = "What to do: lockdoctor show" in in_company.stdout
        assert is_asked == is_offered or (is_offered and has_pointer), transcript
    elif by_itself.code and expected != "none":
        with_neighbors, without = (
            TRACE_SESSIONS.sub("", next_steps(scan.stdout)) for scan in (in_company, by_itself)
        )
        assert with_neighbors == without, transcript
    else:  # the steps are for the cluster's session leak
        assert "revoke" not in next_steps(in_company.stdout), transcript


@pytest.mark.parametrize("row", PROGRAMS)
def test_truthful_config_hides_no_give_up_and_accuses_no_healthy_program(row, alone):
    scan, configured, _ = alone[row].result()
    transcript = f"{scan}\n{configured}"
    gives_up = re.compile(r"\d\+? (waiters? )?gave\s+up")

    assert gives_up.search(configured.stdout) or not gives_up.search(scan.stdout), transcript
    if row in HEALTHY:
        assert configured.code == 0, transcript
    elif table_statuses(scan.stdout) == ["blocking"]:
        assert (table_statuses(configured.stdout), configured.code) == (["blocking"], 1), transcript


@pytest.mark.parametrize("row", PROGRAMS)
def test_commands_that_a_scan_prints_are_safe_to_paste(row, alone):
    scan, _, pasted = alone[row].result()

    assert pasted or not scan.code, str(scan)
    assert any(run.args[0] == "revoke" for run in pasted) or row not in OFFERED, str(scan)
    for run in pasted:
        assert_safe(run)


@pytest.mark.parametrize("entry", ["plain", "flag", "config"])
def test_commands_in_a_mail_are_safe_to_paste(entry, together):
    cron = together.crons[entry]

    assert any(list_commands(mail.stdout) for mail in cron.mails.values())
    for run in cron.pasted:
        assert_safe(run)


@pytest.mark.parametrize("minutes", CHECKS_MIN[1:])
def test_cron_line_flags_each_program_as_if_it_were_alone(minutes, together):
    cron = together.crons["plain"]
    found = flagged(cron.documents[minutes])

    for row in PROGRAMS:
        cell = TABLE[row].get(f"{minutes}m")
        has_no_lock = TABLE[row]["scan"].startswith("none")
        if cell and not has_no_lock and not (row in GAVE_UP_ONCE and minutes < CHECKS_MIN[-1]):
            assert found.get(row, "ok").upper() == cell.removesuffix("+"), row
    assert cron.mails[minutes].code == 2  # CRITICAL, for the deadlock


def test_limit_flag_keeps_real_leaks_ahead_of_a_leader_that_it_accuses(together):
    cron = together.crons["flag"]
    findings = json.loads(cron.documents[16].stdout)["findings"]
    order = [row_of(found["key"]) for found in findings if found["verdict"] == "leaked-lock"]

    assert set(order) >= LEAKED_LOCKS
    assert max(map(order.index, KEEP_GIVING_UP)) < order.index("undeclared-leader")
    targets = json.loads(cron.plan.stdout)["plan"]["targets"]
    for hold in (hold for target in targets for hold in target["holds"]):
        if row_of(hold["lock"]) in {"undeclared-leader", "first-long-job"}:
            assert "leader" in hold["doubts"]


@pytest.mark.parametrize("entry", ["flag", "config"])
@pytest.mark.parametrize("minutes", CHECKS_MIN[1:])
def test_limits_hide_no_give_up_from_cron(entry, minutes, together):
    check = together.crons[entry].documents[minutes]

    assert gave_up(check) >= set(KEEP_GIVING_UP)
    if minutes > 10:
        assert {flagged(check)[row] for row in KEEP_GIVING_UP} == {"critical"}


def test_truthful_config_finds_every_leak_and_spares_every_healthy_lock(together):
    cron = together.crons["config"]
    targets = json.loads(cron.plan.stdout)["plan"]["targets"]
    planned = {row_of(hold["lock"]) for target in targets for hold in target["holds"]}

    assert flagged(cron.documents[16]).keys() >= LEAKED_LOCKS
    assert not any(HEALTHY & flagged(check).keys() for check in cron.documents.values())
    assert LEAKED_LOCKS - planned == {"plain-key", "txn-leak"}  # a name alone allows no --yes
    assert not planned & HEALTHY
