"""`scan --source`: what the stacks and the source say together, and what they never blame."""

import re

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodeUndecided, LeakingCode, StillRunning
from lockdoctor.core.evidence.leads import CodeLead
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, SessionCreator, SessionState
from lockdoctor.core.model.verdict import Confidence
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.evidence import find_leaking_code
from lockdoctor.source.by_lint.source_map import map_source_sessions
from lockdoctor.source.by_lint.trace import CodeAnswer
from tests.support.factories.past_holds import a_record
from tests.support.factories.processes import a_process, goroutine_counts
from tests.support.factories.report_examples import a_healthy_lock, a_leak, leaked_sessions
from tests.support.factories.reports import a_report, a_session
from tests.support.lint.go_source import HEAD
from tests.support.source import add_evidence

LOCK = a_leak(b"/jobs/a")
LOCK = replace(LOCK, verdicts=(replace(LOCK.verdict, confidence=Confidence.POSSIBLE),))
HELD = LOCK.lock.holder.lease_id
KEYLESS = leaked_sessions().leases

OPEN = "s, err := concurrency.NewSession(c)\n\tcheck(err)"
TAKE = "m := concurrency.NewMutex(s, name)\n\tif err := m.Lock(ctx); err != nil { panic(err) }"
BODIES = {
    "leak": f"{OPEN}\n\t{TAKE}\n\twork()",
    "leakToo": f"{OPEN}\n\t{TAKE}\n\twork()",
    "leakOther": f'{OPEN}\n\tconcurrency.NewMutex(s, "/other/"+name).Lock(ctx)\n\twork()',
    "job": f"{OPEN}\n\tdefer s.Close()\n\t{TAKE}\n\twork()",
    "partly": f"{OPEN}\n\t{TAKE}\n\tif work() != nil {{ return nil }}\n\ts.Close()",
    "unlocks": f"{OPEN}\n\t{TAKE}\n\tdefer m.Unlock(ctx)\n\twork()",
    "parks": f"{OPEN}\n\t{TAKE}\n\twork()\n\tselect {{}}",
    "leads": f"{OPEN}\n\t{TAKE}\n\tfor {{\n\t\twork()\n\t}}",
    "ignored": f"// lockdoctor: ignore[session-not-closed] ok\n\t{OPEN}\n\t{TAKE}\n\twork()",
    "toWorker": f"{OPEN}\n\t{TAKE}\n\tgo func() {{ work(); s.Close() }}()",
    "toChannel": f"{OPEN}\n\tsessions <- s",
    "toGlobal": f"{OPEN}\n\tglobal = s",
    "toContext": f"s, _ := concurrency.NewSession(c, concurrency.WithContext(ctx))\n\t{TAKE}",
    "Wrapper": f"{OPEN}\n\treturn s",
    "fromClosure": f"open := func() any {{\n\t{OPEN}\n\treturn s\n}}\n\treturn open()",
    "returnsLock": f"{OPEN}\n\t{TAKE}\n\treturn m",
    "returnsUnlock": f"{OPEN}\n\t{TAKE}\n\treturn m.Unlock",
    "returnsKey": f"{OPEN}\n\t{TAKE}\n\treturn m.Key()",
    "lockToWorker": f"{OPEN}\n\t{TAKE}\n\tgo func() {{ work(); m.Unlock(ctx) }}()",
    "helper": f"{OPEN}\n\treturn s",
    "viaHelper": f"s := helper(ctx, name)\n\t{TAKE}\n\twork()",
    "routes": f'http.HandleFunc("/", func() {{\n\t{OPEN}\n\t{TAKE}\n\twork()\n}})',
    "onShared": f"s := global\n\t{TAKE}\n\twork()",
}


class Program:
    """A main package with some of the functions in BODIES, and a `main` that parks."""

    def __init__(self, *names, path="app/main.go"):
        """Write the program."""
        functions = (
            f"func {name}(ctx context.Context, name string) any {{\n\t{BODIES[name]}\n}}\n"
            for name in names
        )
        text = f"{HEAD}{''.join(functions)}func main() {{\n\tselect {{}}\n}}\n"
        self.source = Source(path, text.replace("package app", "package main").encode())
        self._lines = self.source.text.decode().split("\n")

    def frame(self, function, text="work()"):
        """Return the frame of a function at its first line with this text."""
        start = next(
            n for n, line in enumerate(self._lines) if line.startswith(f"func {function}(")
        )
        line = next(n for n, line in enumerate(self._lines[start:], start + 1) if text in line)
        return Frame(f"main.{function}", f"main.go:{line}", "/build/app")

    def functions(self, _pid):
        """Return what the program's executable would list."""
        names = re.findall(r"^func (\w+)", self.source.text.decode(), re.MULTILINE)
        return [self.frame(name, "func") for name in names]

    def inside(self, *functions, **fields):
        stack = tuple(map(self.frame, functions))
        return SessionCreator("app", 1, False, stack, stack=stack, later_sessions=0)._replace(
            **fields
        )

    def trace(self, creators, *, sources=None, lock=LOCK, state=None):
        """Add the source to a report on this program. Without creators, only --local saw it."""
        keyless = [lease for lease in KEYLESS if creators and lease in creators]
        counts = goroutine_counts(
            argument_values=frozenset(creators or ()),
            waiting_frames=frozenset({self.frame("main", "select")}),
        )
        local = LocalProcess(pid=1, program="app", user="app", leases=frozenset({HELD}))
        local = replace(local, sessions={HELD: state} if state else {})
        report = a_report(
            lock,
            a_healthy_lock(),
            sessions=tuple(map(a_session, keyless)),
            session_verdicts=(leaked_sessions(),) if keyless else (),
            processes=(a_process(name="app", counts=counts),) if creators else (),
            local_processes=None if creators and not state else (local,),
            creators=creators or {},
        )
        source = map_source_sessions(sources or [self.source])
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr("lockdoctor.source.by_lint.owners.read_go_functions", self.functions)
            traced = add_evidence(report, source)
        assert traced.all_locks[1] == a_healthy_lock()
        return traced

    def answer(self, creator, **options):
        """Return the answer for the lock, whose session `creator` created."""
        report = self.trace(creator and {HELD: creator}, **options)
        facts = report.all_locks[0].verdict.evidence
        return summarize(next(fact for fact in facts if isinstance(fact, CodeAnswer)))


def summarize(answer):
    if isinstance(answer, CodeUndecided):
        return (answer.why.value, *(place.function for place in answer.candidates))
    if isinstance(answer, StillRunning):
        return ("running", answer.function)
    assert isinstance(answer, LeakingCode)
    return (f"leak, {answer.creator.value}", answer.function)


def exited(number=1, **fields):
    return SessionCreator("app", number, True, (), later_sessions=0)._replace(**fields)


@pytest.mark.parametrize("function", ["job", "partly", "unlocks", "leads", "ignored"])
def test_function_that_can_release_or_means_to_keep_its_lock_is_still_running(function):
    program = Program("leak", function)

    assert program.answer(program.inside(function)) == ("running", function)


@pytest.mark.parametrize(
    ("function", "subject"), [("leak", "leak"), ("routes", "a function literal in routes")]
)
def test_return_of_a_literal_is_not_that_of_the_function_around_it(function, subject):
    report = Program(function).trace({HELD: exited()})

    assert f": {subject} has returned" in report.all_locks[0].verdict.evidence[-1].describe()


@pytest.mark.parametrize(
    ("state", "answer"),
    [(SessionState.DROPPED, "leak, returned"), (SessionState.KEPT, "session-kept")],
)
def test_function_that_has_returned_proves_no_leak_if_its_session_is_kept(state, answer):
    assert Program("leak").answer(exited(), state=state) == (answer, "leak")


def test_function_in_an_empty_loop_has_no_line_but_is_still_running():
    program = Program("leak", "job")
    spinning = program.inside(stack=(Frame("main.job", "main.go:1", "/build/app"),))

    assert program.answer(spinning) == ("running", "job")


def test_function_that_never_closes_is_named_while_it_runs_or_parks():
    program = Program("leak", "job", "parks")

    assert program.answer(program.inside("leak")) == ("leak, inside", "leak")
    parked = program.inside("parks", parked_in="select {}")
    assert program.answer(parked) == ("leak, parked", "parks")


def test_creator_that_left_every_function_is_traced_to_the_only_call_that_fits():
    program = Program("leak", "job", "parks", "leakOther")
    parked = program.inside(stack=(program.frame("main", "select"),), parked_in="select {}")

    assert program.answer(parked) == program.answer(exited()) == ("leak, returned", "leak")


def test_helper_that_only_returns_the_session_passes_the_blame_to_its_caller():
    assert Program("helper", "viaHelper").answer(exited()) == ("leak, returned", "viaHelper")


def test_several_calls_are_listed_unless_a_dump_saw_the_creator_in_one():
    program = Program("leak", "leakToo", "toGlobal")
    seen = (program.frame("leakToo"),)
    origin = (program.frame("leakToo", "NewSession"),)

    assert Program("leak", "leakToo").answer(exited()) == ("several-calls", "leak", "leakToo")
    assert program.answer(exited(frames=seen)) == ("leak, returned", "leakToo")
    assert program.answer(exited(frames=seen, sessions=2)) == ("handed-on",)
    assert program.answer(exited(origin=origin, sessions=2)) == ("leak, returned", "leakToo")


@pytest.mark.parametrize(
    "function",
    [
        *("toWorker", "toChannel", "toGlobal", "toContext"),
        *("Wrapper", "fromClosure", "returnsLock", "lockToWorker", "ignored"),
        *("returnsUnlock", "returnsKey"),
    ],
)
def test_nothing_is_blamed_while_other_code_may_hold_the_lock(function):
    program = Program("leak", function)

    assert program.answer(exited()) == ("handed-on",)
    assert program.answer(None)[0] == "no-stack"


@pytest.mark.parametrize(
    ("later", "expected"),
    [(0, ("running", "job")), (1, ("leak, returned", "leak")), (None, ("earlier-call", "leak"))],
)
def test_only_the_newest_session_of_a_goroutine_belongs_to_its_running_call(later, expected):
    program = Program("leak", "job")

    assert program.answer(program.inside("job", sessions=2, later_sessions=later)) == expected


def test_lock_on_a_shared_session_is_not_explained_by_the_function_that_keeps_it_open():
    program = Program("toGlobal", "onShared")

    assert program.answer(exited()) == ("handed-on", "onShared")


def test_without_stacks_a_call_is_named_only_if_no_other_could_hold_the_lock():
    assert Program("leak", "leakOther").answer(None) == ("leak, unknown", "leak")
    assert Program("leak", "job").answer(None) == ("no-stack", "leak")
    assert Program("partly").answer(None) == ("no-stack", "partly")
    assert Program("leak", "leakToo").answer(None) == ("no-stack", "leak", "leakToo")


@pytest.mark.parametrize("creator", [None, exited()], ids=["executable", "dump"])
def test_only_the_source_of_the_running_program_is_used(creator):
    program, other = Program("leak"), Program("leakToo", "toGlobal", path="other/main.go")
    edited = replace(program.source, text=b"\n" + program.source.text)

    assert program.answer(creator, sources=[other.source, program.source])[1] == "leak"
    assert program.answer(creator, sources=[other.source]) == ("other-source",)
    assert program.answer(creator, sources=[edited]) == ("other-source",)


def test_library_that_no_stack_shows_is_not_taken_for_the_running_code():
    program = Program("leak")
    text = program.source.text.replace(b"package main", b"package locks")

    assert program.answer(exited(), sources=[Source("locks/a.go", text)]) == ("not-compared",)


def test_lease_of_another_process_gets_only_a_lead():
    report = Program("leak").trace({KEYLESS[0]: exited()})

    *facts, lead = report.all_locks[0].verdict.evidence
    assert (tuple(facts), type(lead)) == (LOCK.verdict.evidence, CodeLead)


def confidence(program, holder, others, lock=LOCK):
    creators = {HELD: holder, **dict(zip(KEYLESS, others, strict=False))}
    return program.trace(creators, lock=lock).all_locks[0].verdict.confidence


def test_leak_is_likely_only_if_the_same_call_has_leaked_other_sessions():
    program, several = Program("leak"), Program("leak", "leakOther")
    elsewhere = (several.frame("leakOther"),)
    others = [exited(2), exited(3)]

    assert confidence(program, exited(), others) is Confidence.LIKELY
    assert confidence(program, exited(), others[:1]) is Confidence.POSSIBLE
    assert confidence(program, program.inside("leak"), others) is Confidence.POSSIBLE
    others = [other._replace(frames=elsewhere) for other in others]
    assert confidence(several, exited(), others) is Confidence.POSSIBLE


def test_leader_that_leaked_its_failed_attempts_is_not_called_leaked():
    attempts = [exited()] * 3

    assert confidence(Program("leak"), exited(), attempts) is Confidence.POSSIBLE
    assert confidence(Program("partly"), exited(), attempts) is Confidence.LIKELY


@pytest.mark.parametrize(("releases", "is_likely"), [(2, False), (3, True)])
def test_leak_is_likely_if_the_lock_was_regularly_released_before(releases, is_likely):
    lock = replace(LOCK, record=a_record(released=releases))

    assert (confidence(Program("leak"), exited(), [], lock) is Confidence.LIKELY) is is_likely


def test_session_leak_lists_its_calls_by_their_number_of_sessions():
    program = Program("leak", "unlocks")
    seen = ["leak", "unlocks", "unlocks"]
    creators = {
        lease: exited(frames=(program.frame(function),))
        for lease, function in zip(KEYLESS, seen, strict=False)
    }

    (verdict,) = program.trace(creators).session_verdicts

    calls = [fact for fact in verdict.evidence if isinstance(fact, LeakingCode)]
    assert [(call.function, call.sessions) for call in calls] == [("unlocks", 2), ("leak", 1)]


def test_keyless_session_of_a_goroutine_with_several_is_only_probably_from_where_it_was_seen():
    program = Program("leak", "unlocks")
    creator = exited(frames=(program.frame("unlocks"),), sessions=2)

    (verdict,) = program.trace({KEYLESS[0]: creator}).session_verdicts

    assert summarize(verdict.evidence[-1]) == ("leak, unknown", "unlocks")


def test_leftover_of_a_python_command_is_traced_to_its_only_leak():
    code = b"import etcd3\ndef job(c):\n  lock = c.lock('a')\n  if lock.acquire():\n    work()\n"

    (leak,) = find_leaking_code([(None, None)], map_source_sessions([Source("a.py", code)]))

    assert (leak.function, leak.line) == ("job", 4)


def test_leftover_of_a_command_is_traced_by_its_stack_or_to_the_only_leak():
    one, two = Program("leak", "job"), Program("leak", "leakToo")

    def blamed(program, creator):
        source = map_source_sessions([program.source])
        return [code.function for code in find_leaking_code([(creator, None)], source)]

    assert blamed(one, None) == ["leak"]
    assert blamed(two, None) == []
    assert blamed(two, two.inside("leakToo")) == ["leakToo"]


def namesake_methods(*bodies):
    """Return a program in which each body is the method `run` of a type of its own."""
    program = Program(*bodies)
    text = re.sub(rb"func (\w+)\(ctx", rb"func (\1) run(ctx", program.source.text)
    program.source = Source(program.source.path, text)
    return program


@pytest.mark.parametrize(
    ("bodies", "blamed"),
    [
        (("job", "leak"), "leak"),
        (("job", "onShared"), "onShared"),
        (("leak", "leakToo"), None),
        (("leak", "onShared"), None),
    ],
)
def test_leftover_is_traced_to_a_method_only_if_no_namesake_leaks_too(bodies, blamed):
    def trace(program):
        source = map_source_sessions([program.source])
        return {code.line: code.function for code in find_leaking_code([(None, None)], source)}

    with_own_names = trace(Program(*bodies))

    assert list(with_own_names.values()) == ([blamed] if blamed else [])
    assert trace(namesake_methods(*bodies)) == dict.fromkeys(with_own_names, "run")


def test_leftover_is_traced_to_neither_of_two_leaking_python_namesakes():
    method = " def run(self, c):\n  lock = c.lock('a')\n  if lock.acquire(): work()\n"
    code = f"import etcd3\nclass A:\n{method}class B:\n{method}"
    source = map_source_sessions([Source("a.py", code.encode())])

    assert len(source.leaks) == 2
    assert find_leaking_code([(None, None)], source) == []


@pytest.mark.parametrize(
    ("other", "confidence"), [("leak", Confidence.LIKELY), ("leakToo", Confidence.POSSIBLE)]
)
def test_sessions_that_a_namesake_method_leaked_do_not_make_a_leak_likely(other, confidence):
    program = namesake_methods("leak", "leakToo")

    def created_in(receiver, goroutine):
        place = program.frame(receiver, "NewSession").place
        return exited(goroutine, origin=(Frame(f"main.{receiver}.run", place, "/build/app"),))

    creators = {lease: created_in(other, number) for number, lease in enumerate(KEYLESS, 2)}
    report = program.trace({HELD: created_in("leak", 1), **creators})

    assert report.all_locks[0].verdict.confidence is confidence
