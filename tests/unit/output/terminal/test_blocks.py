"""Each lock's holder, code and fix stand together, in every output."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import StillRunning
from lockdoctor.core.evidence.leads import CodeLead, Fit
from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.page import render_lock_article
from lockdoctor.output.messages.groups import group_locks
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.messages.situations import Situation
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from tests.golden.approved import incidents
from tests.support.factories.processes import with_code_lists


def a_lead(file, fit=Fit.NAME):
    fix = "Add `defer lock.Release()` after line 37, and remove line 52."
    problem = "can return without Release"
    return CodeLead(
        file=file,
        line=44,
        function="Refund",
        fit=fit,
        rule="lock-not-released",
        problem=problem,
        fix=fix,
    )


def shop(cluster):
    """Two locks that block others, and a job that nobody waits for."""
    for name, keys in ((b"wallet/1042", 3), (b"invoice/acme", 2), (b"settlement", 1)):
        for _ in range(keys):
            incidents.take(cluster, b"/shop/" + name)


def traced(*answers):
    """Return the shop's report with a process, and an answer from the source, for each lock."""
    report = incidents.sampled(shop, b"/shop/")
    locks = tuple(
        replace(lock, verdicts=(lock.verdict.with_evidence(answer),))
        for lock, answer in zip(report.lock_groups, answers, strict=True)
    )
    processes = tuple(
        LocalProcess(
            pid=pid, program="app", user="app", leases=frozenset({lock.lock.holder.lease_id})
        )
        for pid, lock in enumerate(locks, 1)
    )
    report = with_code_lists(replace(report, lock_groups=locks))
    return add_local_evidence(report, ProcessData(local=processes))


INCIDENT = a_lead("refund.go"), a_lead("run.go"), StillRunning("job.go", 9, "settle")


def commands(report):
    return [step.command for step in next_steps(report)]


def test_lines_that_can_leak_choose_no_lock():
    assert commands(traced(*INCIDENT)) == [
        "lockdoctor revoke --prefix /shop/",
        "lockdoctor init /shop/",
    ]


@pytest.mark.parametrize("fit", [Fit.NAME, Fit.POSSIBLE_NAME])
def test_line_that_can_leak_ends_no_doubt(fit):
    (group,) = group_locks(traced(INCIDENT[0], a_lead("run.go", fit), INCIDENT[2]))

    assert group.situation is Situation.LONG_HOLD


def test_page_of_a_lock_names_its_own_holder_and_code():
    report = traced(*INCIDENT)
    article = render_lock_article(report.lock_groups[1], report)

    assert [text in article for text in ("pid 2,", "run.go", "pid 1,", "refund.go")] == [
        True,
        True,
        False,
        False,
    ]


@pytest.mark.parametrize(
    ("user_flags", "is_offered"),
    [
        (UserFlags(is_in_project=True), True),
        (UserFlags(), False),
        (UserFlags(is_in_project=True).for_other_machine(), False),
    ],
)
def test_source_is_offered_only_to_someone_in_a_project(user_flags, is_offered):
    report = replace(incidents.sampled(shop, b"/shop/"), user_flags=user_flags)

    assert commands(report)[0].endswith("--source .") is is_offered
