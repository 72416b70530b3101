"""One message of each kind: evidence, headlines, refusals, reasons and suggested commands."""

from collections.abc import Callable, Iterable, Iterator

from lockdoctor.core.locks.locks import LockId
from lockdoctor.core.model.verdict import Advice, WatchLonger
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import NO_USER_FLAGS
from lockdoctor.core.write_policy.reasons import TreatSkip
from lockdoctor.output.messages.finding_steps import release_step
from lockdoctor.output.messages.findings import finding_headline
from lockdoctor.output.messages.process_details import describe_counters, process_lines
from lockdoctor.output.messages.reasons import explain_verdict
from lockdoctor.output.messages.remedies import RELEASE_ADVICE, remedy_text
from lockdoctor.output.messages.repairs import list_repairs
from lockdoctor.output.messages.suggested_commands import role_commands
from lockdoctor.output.status import STATUS_KINDS, verdict_status
from lockdoctor.remediation.cautions import list_effects
from lockdoctor.remediation.messages import (
    describe_action_result,
    describe_new_holder,
    describe_reacquired_lock,
    describe_unattended,
    summarize_unattended,
)
from lockdoctor.remediation.plan.messages import (
    format_refusal_reasons,
)
from lockdoctor.remediation.plan.model import RestoreSkipReason
from tests.support.factories import commands
from tests.support.factories.evidence import EVIDENCE
from tests.support.factories.headlines import HEADLINES
from tests.support.factories.plans import full_plan, full_remediation_report
from tests.support.factories.processes import a_member, a_process, a_server, goroutine_counts
from tests.support.factories.remediation_examples import OUTCOMES, REASONS, UNATTENDED
from tests.support.factories.reports import a_report
from tests.support.factories.rule_examples import EXAMPLES, apply_rule


def evidence() -> Iterator[str]:
    for item in EVIDENCE:
        yield f"{type(item).__name__}: {item.sentence()}"
        clause = item.clause()
        if clause is not None:
            yield f"    in a headline: {clause}"


def headlines() -> Iterator[str]:
    for title, report in HEADLINES.items():
        if report.located_findings:
            yield f"{title}: {finding_headline(report.located_findings[0], report)}"


def reasons() -> Iterator[str]:
    for rule, contexts in EXAMPLES.items():
        yield rule.__name__
        for verdict, lock in (apply_rule(rule, context) for context in contexts):
            word = verdict_status(verdict, lock.lock.kind)
            clause = explain_verdict(verdict, lock, a_report())
            yield f"  {type(verdict.reason).__name__}: {word}: {clause}"


def statuses() -> Iterator[str]:
    for word, kinds in STATUS_KINDS.items():
        yield f"{word}: {', '.join(kind.value for kind in kinds)}"


def suggested(findings: Iterable[tuple[str, Finding]]) -> Iterator[str]:
    for title, finding in findings:
        yield title
        steps = *list_repairs(finding, NO_USER_FLAGS), release_step(finding, a_report())
        yield from (f"  {step.label}: {step.command}" for step in steps if step)


def treated() -> Iterator[str]:
    for result in OUTCOMES:
        yield (
            f"{type(result.target).__name__} {result.result.value}:"
            f" {describe_action_result(result)}"
        )
    report = full_remediation_report()
    for done in report.results:
        yield from (f"QueueState: {describe_new_holder(q, done.target)}" for q in done.queues)
    yield from (f"Reacquired: {describe_reacquired_lock(relapse)}" for relapse in report.relapses)
    for target in full_plan().targets:
        yield f"{target.action.value}: {' '.join(list_effects([target], full_plan()))}"


def unattended() -> Iterator[str]:
    for run in UNATTENDED:
        yield "; ".join(summarize_unattended(run)) or "(no summary)"
        yield from (f"  {line}" for line in describe_unattended(run))


def remedies() -> Iterator[str]:
    for advice in Advice:
        yield f"{advice.name}: {remedy_text(advice)}"
    for recipe in RELEASE_ADVICE:
        lock = LockId(b"/my-lock/orders", recipe)
        yield f"{recipe.value}: {remedy_text(Advice.FREE_AND_FIX, lock)}"
    yield f"WatchLonger: {remedy_text(WatchLonger(602))}"


def processes() -> Iterator[str]:
    truncated = goroutine_counts(
        sessions=1,
        keepalives=3,
        lock_waiters=0,
        named_keepalives=0,
        oldest_keepalive_s=None,
        callers=(),
        is_whole=False,
        argument_values=frozenset(),
    )
    hidden = goroutine_counts(named_keepalives=5_000)
    yield from process_lines(a_process())
    yield from process_lines(
        a_process(
            counts=truncated,
            is_saved=True,
            sessions_before=None,
            keyless_kept=None,
            locks_held=None,
        )
    )
    yield next(process_lines(a_process(counts=hidden, keyless_kept=None)))
    yield describe_counters(a_server())
    yield describe_counters(
        a_server(a_member(renewed=None, expired=None, leader_changes=1, revoked=4))
    )
    restarted = a_member(
        was_restarted=True,
        granted=None,
        revoked=None,
        expired=None,
        renewed=None,
        keepalive_streams=1,
    )
    yield describe_counters(a_server(restarted))


def _page(lines: Callable[[], Iterable[str]]) -> Callable[[], str]:
    return lambda: "".join(f"{line}\n" for line in lines())


PAGES = {
    "sentences/evidence": _page(evidence),
    "sentences/headlines": _page(headlines),
    "sentences/reasons": _page(reasons),
    "sentences/statuses": _page(statuses),
    "sentences/refusals": _page(
        lambda: (
            f"{type(reason).__name__}: {format_refusal_reasons([reason])}" for reason in REASONS
        )
    ),
    "sentences/skipped": _page(
        lambda: (
            f"{why.name}: {text}"
            for why, text in [
                *((why, why.value) for why in TreatSkip),
                *((why, why.value) for why in RestoreSkipReason),
            ]
        )
    ),
    "sentences/outcomes": _page(treated),
    "sentences/unattended": _page(unattended),
    "sentences/remedies": _page(remedies),
    "sentences/commands": _page(lambda: suggested(commands.findings())),
    "sentences/role": _page(lambda: role_commands([b"/my-lock/", b"", b"a\0b", b"c\xff"])),
    "sentences/processes": _page(processes),
}
