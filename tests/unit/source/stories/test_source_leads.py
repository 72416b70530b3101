"""`scan --source` on a module with a lock helper: from the lock's name, then with a process."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodeUndecided, CreatorState, LeakingCode, StillRunning
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState
from lockdoctor.core.evidence.leads import CodeCallers, CodeLead, Fit, SharedSession
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, SessionCreator
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import Confidence
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.source_map import map_source_sessions
from tests.support.factories.processes import a_process, goroutine_counts
from tests.support.factories.report_examples import a_healthy_lock, a_leak, leaked_sessions
from tests.support.factories.reports import a_report
from tests.support.lint.lock_module import HEAD, HELPERS, map_module
from tests.support.output.screen import code_lines
from tests.support.source import add_evidence

FORGETS = "if err := work(); err != nil {\n\t\treturn err // forgets\n\t}\n\tlk.Release()"
DEFERS = "defer lk.Release()\n\twork()"


def caller(function, name, rest):
    return f"""func {function}(ctx context.Context, s *server, id string) error {{
	lk, err := dlock.Acquire(ctx, {name}) // {function}
	if err != nil {{
		return err
	}}
	{rest}
	return nil
}}
"""


def on_shared(function, rest):
    code = caller(function, '"stock/"+id', rest).replace("dlock.Acquire", "dlock.Shared")
    return code.replace("Release()", "Unlock(context.Background())")


RESERVE = caller("reserve", '"stock/"+id', FORGETS)
RESTOCK = caller("restock", '"stock/"+id', DEFERS)
INVOICE = caller("invoice", '"invoices/"+id', FORGETS)
ANY = caller("anything", "id", FORGETS)
STORES = caller("stores", '"stock/"+id', "held[id] = lk")


def line_of(code, text):
    return next(n for n, line in enumerate(code.split("\n"), 1) if text in line)


def frame(code, function, text=None):
    line = line_of(HEAD + code, text or f"// {function}")
    return Frame(f"main.{function}", f"main.go:{line}", "/build/shop/cmd")


def origin(code, function, helpers=HELPERS):
    """Return the stack on which a function has created its session."""
    inside = [("acquire", "session, err := concurrency"), ("Acquire", "return acquire(ctx, prefix")]
    return (
        *(
            Frame(f"x/dlock.{name}", f"dlock.go:{line_of(helpers, text)}", "/build/shop/dlock")
            for name, text in inside
        ),
        frame(code, function),
    )


def exited(**fields):
    return SessionCreator("app", 1, True, (), later_sessions=0)._replace(**fields)


def scan(code, name=b"/locks/stock/7", *, creator=None, helpers=HELPERS, main=None, **fields):
    lock = a_leak(name)
    lock = replace(lock, verdicts=(replace(lock.verdict, confidence=Confidence.POSSIBLE),))
    lock = replace(lock, lock=replace(lock.lock, **fields))
    report = a_report(lock)
    if creator:
        lease, waiting = lock.lock.holder.lease_id, main or frame(code, "main", "select {}")
        counts = goroutine_counts(argument_values={lease}, waiting_frames=frozenset({waiting}))
        dump = a_process(name="app", counts=counts)
        report = replace(report, processes=(dump,), creators={lease: creator})
    return add_evidence(report, map_module(code, helpers))


def fact(report, kind):
    return next((e for e in report.all_locks[0].verdict.evidence if isinstance(e, kind)), None)


def screen(report):
    return " ".join(f"{line.label}: {line.text}" for line in code_lines(report))


def test_name_selects_the_caller_that_forgets_and_changes_no_verdict():
    code = RESTOCK + INVOICE + RESERVE
    report = scan(code)

    lead = fact(report, CodeLead)
    assert (lead.function, lead.line) == ("reserve", frame(code, "reserve").line)
    assert (lead.fit, lead.releasing_count, lead.candidates) == (Fit.NAME, 1, ())
    assert f"line {lead.line + 5} without Release" in lead.problem
    assert f"`defer lk.Release()` after line {lead.line + 3}" in screen(report)
    verdict = report.all_locks[0].verdict
    assert replace(verdict, evidence=verdict.evidence[:-1]) == replace(
        a_leak(b"/locks/stock/7").verdict, confidence=Confidence.POSSIBLE
    )
    assert fact(report, SharedSession) is None


def test_healthy_lock_gets_no_lead():
    report = a_report(a_healthy_lock())

    assert add_evidence(report, map_module(ANY)).all_locks == report.all_locks


def test_lease_that_the_client_itself_has_abandoned_gets_no_lead():
    lock = a_leak(b"/locks/stock/7")
    leases = frozenset({lock.lock.holder.lease_id})
    local = LocalProcess(pid=1, program="app", user="app", leases=leases, abandoned_leases=leases)
    report = a_report(lock, local_processes=(local,))

    assert add_evidence(report, map_module(RESERVE)).all_locks == report.all_locks


def test_leak_under_another_name_is_no_lead():
    report = scan(RESTOCK + INVOICE)

    callers = fact(report, CodeCallers)
    assert ([place.function for place in callers.callers], callers.is_certain) == (
        ["restock"],
        True,
    )
    assert "Fix:" not in screen(report)


@pytest.mark.parametrize(
    "lock", [{"name": b"/other/7"}, {"recipe": Recipe.PYTHON_ETCD3}], ids=["name", "library"]
)
def test_lock_of_another_program_fits_no_call(lock):
    assert fact(scan(RESERVE + ANY, **lock), CodeCallers | CodeLead) is None


def test_call_that_spells_out_less_of_the_name_only_may_acquire_it():
    assert fact(scan(RESTOCK + ANY), CodeLead).fit is Fit.POSSIBLE_NAME
    lead = fact(scan(ANY + RESERVE), CodeLead)
    assert [lead.function, *(place.function for place in lead.candidates)] == [
        "reserve",
        "anything",
    ]


def test_call_with_several_names_only_may_acquire_each():
    key = 'func key(id string) string {\nif id == "" { return "all" }\nreturn "stock/" + id\n}\n'

    assert fact(scan(caller("f", "key(id)", FORGETS) + key), CodeLead).fit is Fit.POSSIBLE_NAME


def test_election_is_no_lead_for_a_lock():
    campaign = """func lead(ctx context.Context, name string) error {
        session, _ := concurrency.NewSession(client)
        election := concurrency.NewElection(session, name)
        election.Campaign(ctx, "me")
        return work()
    }"""

    assert fact(scan("", helpers=HELPERS + campaign + "\n"), CodeLead) is None


@pytest.mark.parametrize(
    ("body", "is_shared"), [("lead(ctx)", False), ("for { lead(ctx) }", True)], ids=["once", "loop"]
)
def test_session_is_shared_only_if_it_is_locked_on_repeatedly(body, is_shared):
    code = f"""package main
        import "go.etcd.io/etcd/client/v3/concurrency"
        func lead(ctx context.Context) {{
            mutex := concurrency.NewMutex(session, "/a")
            mutex.Lock(ctx)
            defer mutex.Unlock(ctx)
            work()
        }}
        func main() {{ {body} }}"""

    (site,) = map_source_sessions([Source("main.go", code.encode())]).callers

    assert site.shares_session is is_shared


def test_python_leak_is_a_lead_for_a_lock_of_its_library():
    code = b"import etcd3\ndef job(c):\n  lock = c.lock(c.name)\n  if lock.acquire():\n    work()\n"
    lock = a_leak()
    report = a_report(replace(lock, lock=replace(lock.lock, recipe=Recipe.PYTHON_ETCD3)))

    lead = fact(add_evidence(report, map_source_sessions([Source("a.py", code)])), CodeLead)

    assert (lead.function, lead.fit) == ("job", Fit.POSSIBLE_NAME)


def test_name_under_a_namespace_only_may_be_the_same():
    assert fact(scan(RESERVE, b"/prod/locks/stock/7"), CodeLead).fit is Fit.POSSIBLE_NAME


def test_interface_with_another_back_end_only_may_acquire_the_lock():
    code = RESERVE.replace("dlock.Acquire", "s.locks.Obtain")
    other = (
        "type redis struct{}\nfunc (redis) Obtain(c context.Context, n string) (*Held, error) {}"
    )

    assert fact(scan(code), CodeLead).fit is Fit.NAME
    assert fact(scan(code, helpers=HELPERS + other), CodeLead).fit is Fit.POSSIBLE_NAME


def test_caller_that_hands_the_lock_on_is_not_said_to_release_it():
    assert fact(scan(STORES), CodeCallers).handed_on[0].function == "stores"
    assert fact(scan(STORES + RESERVE), CodeLead).releasing_count == 0


def test_ignored_finding_is_no_lead():
    comment = "// lockdoctor: ignore[lock-not-released] the next run takes over\n\tlk, err"

    assert fact(scan(RESERVE.replace("lk, err", comment)), CodeLead) is None


def test_release_that_can_fail_is_a_lead_in_the_helper():
    release = "if err := h.mutex.Unlock(context.Background()); err != nil {\n\t\treturn\n\t}"
    helpers = HELPERS.replace("h.mutex.Unlock(context.Background())", release)

    lead = fact(scan(RESTOCK, helpers=helpers), CodeLead)

    assert (lead.function, lead.helper[0].function) == ("restock", "Release")


def test_shared_session_is_a_fact_and_is_never_to_be_closed():
    report = scan(on_shared("reserve", FORGETS))

    assert fact(report, SharedSession).function == "reserve"
    assert "Unlock" in fact(report, CodeLead).fix
    assert "Close()" not in screen(report)
    assert fact(scan(on_shared("other", DEFERS) + RESERVE), SharedSession).function == "other"


def test_shared_session_that_is_already_known_is_listed_once():
    code = on_shared("reserve", FORGETS)

    report = add_evidence(scan(code), map_module(code, HELPERS))

    kinds = list(map(type, report.all_locks[0].verdict.evidence))
    assert kinds.count(SharedSession) == 1


def test_session_leak_leads_to_the_call_that_leaves_sessions_open():
    helpers = HELPERS.replace("\t\tsession.Close()\n", "")
    report = a_report(session_verdicts=(leaked_sessions(),))

    traced = add_evidence(report, map_module(RESERVE, helpers))

    lead = traced.session_verdicts[0].evidence[-1]
    assert (lead.function, lead.fit) == ("acquire", Fit.SESSION)
    assert "`defer session.Close()`" not in lead.fix
    assert add_evidence(report, map_module(RESERVE)) == report


@pytest.mark.parametrize("has_origin", [True, False])
def test_profile_confirms_the_caller_and_keeps_all_that_the_lead_said(has_origin):
    code = RESTOCK + INVOICE + RESERVE
    # Without the stack, a shared session in the program could be the holder's.
    helpers = HELPERS if has_origin else HELPERS.partition("var shared")[0]
    creator = exited(origin=origin(code, "reserve") if has_origin else ())
    report = scan(code, creator=creator, helpers=helpers)

    leak, lead = fact(report, LeakingCode), fact(scan(code), CodeLead)
    assert (leak.line, leak.creator, leak.fix) == (lead.line, CreatorState.RETURNED, lead.fix)
    assert f"without calling Release (see line {lead.line + 5})" in screen(report)


def test_profile_traces_keyless_sessions_to_the_helper_although_a_caller_leaks_its_lock():
    helpers = HELPERS.partition("var shared")[0].replace("\t\tsession.Close()\n", "")
    creators = dict.fromkeys(leaked_sessions().leases, exited())
    waiting = frozenset({frame(RESERVE, "main", "select {}")})
    counts = goroutine_counts(argument_values=set(creators), waiting_frames=waiting)
    dumps = (a_process(name="app", counts=counts),)
    report = a_report(session_verdicts=(leaked_sessions(),), processes=dumps, creators=creators)

    leak = add_evidence(report, map_module(RESERVE, helpers)).session_verdicts[0].evidence[-1]

    assert (type(leak), leak.function) == (LeakingCode, "acquire")
    assert leak.creator is CreatorState.RETURNED
    assert "`defer session.Close()`" not in leak.fix


def test_profile_that_shows_a_running_caller_overrules_the_lead():
    code = RESTOCK + RESERVE
    stack = (frame(code, "restock", "\twork()"),)
    report = scan(code, creator=exited(has_ended=False, stack=stack))

    assert fact(report, StillRunning).function == "restock"
    assert "Fix:" not in screen(report)


def test_profile_that_cannot_decide_keeps_the_lead():
    report = scan(STORES + RESERVE, creator=exited())

    assert fact(report, CodeUndecided).handed_on[0].function == "stores"
    assert screen(report).startswith(screen(scan(STORES + RESERVE)).partition(" Fix:")[0])
    assert "Not confirmed" in screen(report)


def test_holder_with_a_known_stack_gets_no_doubt_and_no_fix_for_another_function():
    report = scan(STORES + RESERVE, creator=exited())
    state = HolderState(fact=HolderFact.RAN, stack=(Frame("main.merge", "orders.go:81"),))
    report = replace(report, lock_groups=(replace(report.lock_groups[0], holder_state=state),))

    assert "Not confirmed" not in screen(report)
    assert "Fix:" not in screen(report)


def test_stack_through_another_caller_drops_the_lead():
    code = STORES + RESERVE
    report = scan(code, creator=exited(origin=origin(code, "stores")))

    assert fact(report, CodeUndecided).handed_on[0].function == "stores"
    assert "reserve" not in screen(report)


def test_stack_through_a_caller_without_a_leak_blames_no_other():
    code, helpers = RESTOCK + RESERVE, HELPERS.partition("var shared")[0]
    report = scan(code, creator=exited(origin=origin(code, "restock")), helpers=helpers)

    assert "restock" in screen(report)
    assert "reserve" not in screen(report)


def test_caller_that_lint_cannot_follow_is_named_by_its_frame():
    code = "func dynamic() {\n\tplugins.Find()(nil, name) // dynamic\n}\n" + RESERVE
    report = scan(code, creator=exited(origin=origin(code, "dynamic")))

    assert fact(report, CodeUndecided).handed_to[0].line == frame(code, "dynamic").line
    assert "reserve" not in screen(report)


def test_creator_of_a_shared_session_does_not_displace_the_lead():
    code = on_shared("reserve", FORGETS)

    assert screen(scan(code, creator=exited())).startswith(screen(scan(code)).partition(" Fix:")[0])


def test_source_of_another_version_keeps_its_places_but_gives_no_lead():
    report = scan(RESERVE, creator=exited(), main=Frame("main.main", "main.go:900", "/build/cmd"))

    assert "does not match the running program" in screen(report)
    assert ("reserve" in screen(report), "Fix:" in screen(report)) == (True, False)
    assert fact(report, CodeLead) is None


@pytest.mark.parametrize(
    "rest",
    [
        "work()",
        "if g() {\nreturn hand(lk)\n}\nlk.Release()",
        "select {\ncase <-lk.Lost():\nreturn nil\ndefault:\n}\nlk.Release()",
        "x = 1 2\nlk.Release()",
    ],
    ids=["kept", "handed on", "signal", "syntax error"],
)
def test_call_that_was_not_followed_is_not_cleared(rest):
    callers = fact(scan(RESTOCK + caller("keeps", '"stock/7"', rest)), CodeCallers)

    assert [place.function for place in callers.handed_on] == ["keeps"]
    assert "could not follow" in callers.describe()


def test_mutex_without_a_variable_leads_to_the_leak_of_its_session():
    chained = """func Run(ctx context.Context) error {
	s, _ := concurrency.NewSession(client)
	if err := concurrency.NewMutex(s, "/locks/stock/7").Lock(ctx); err != nil {
		return err
	}
	return work()
}"""

    lead = fact(scan("", helpers=HELPERS + chained), CodeLead)

    assert (lead.function, lead.rule) == ("Run", "session-not-closed")


@pytest.mark.parametrize(("code", "is_shared"), [(on_shared("f", DEFERS), True), (RESTOCK, False)])
def test_calls_without_a_leak_are_listed_without_a_theory(code, is_shared):
    callers = fact(scan(code), CodeCallers)

    assert callers.describe().endswith(f"acquired in {callers.callers[0].describe()}.")
    assert callers.shares_session is is_shared
