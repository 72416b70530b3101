"""The `Code` list: which places it has, in what order, and what it says of each."""

import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodeDoubt, CodeUndecided, DumpUse
from lockdoctor.core.evidence.leads import CodeMentions
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, SessionCreator
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.core.report.code_list import MAX_SCAN_PLACES, split_places
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.page import render_lock_article
from lockdoctor.output.json.evidence import evidence_json
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.support.factories.output import page
from tests.support.factories.processes import a_process, goroutine_counts
from tests.support.factories.report_examples import a_leak, leaked_sessions
from tests.support.factories.reports import a_report, a_session
from tests.support.lint.lock_module import HEAD, HELPERS
from tests.support.output.screen import code_lines
from tests.support.source import add_source

NAME = b"/locks/stock/7"
LOCK = a_leak(NAME)
LEASE = LOCK.lock.holder.lease_id
CONCURRENCY = 'import "go.etcd.io/etcd/client/v3/concurrency"\n'
OWN_SESSIONS = HELPERS.partition("var shared")[0]


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def scan(files, report=None, source="."):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return add_source(Path(source), report or a_report(LOCK))


def module(code, helpers=HELPERS):
    return {"shop/cmd/main.go": HEAD + code, "shop/dlock/dlock.go": helpers}


def places(report, key=LOCK.lock.id):
    return (report.session_code if key is None else report.lock_code[key]).places


def functions(report, key=LOCK.lock.id):
    return [place.function for place in places(report, key)]


def function(name, rest, lock='"stock/"+id', helper="Shared"):
    return f"""func {name}(ctx context.Context, id string) error {{
	lk, err := dlock.{helper}(ctx, {lock})
	if err != nil {{
		return err
	}}
	{rest}
	return nil
}}
"""


DETACHED = "lk.Unlock(context.WithoutCancel(ctx))"
UNLESS_DONE = f"defer func() {{\nif !done {{\n{DETACHED}\n}}\n}}()"
FINISH = "func finish(lk *concurrency.Mutex) { defer lk.Unlock(context.TODO()); work() }\n"
RELEASES = {
    "finding": (f"if bad() {{\nreturn errBad\n}}\n{DETACHED}", "can return at line"),
    "missing": ("work()", "does not release it"),
    "inline": (f"work()\n{DETACHED}", "release is not deferred (line"),
    "context": ("defer lk.Unlock(ctx)\nwork()", "fails if the caller's context has ended"),
    "goroutine": (f"if bad() {{\n{DETACHED}\nreturn errBad\n}}\ngo finish(lk)", "to a goroutine"),
    "deferred": (f"defer {DETACHED}\nwork()", "release is deferred"),
}


def test_places_that_fit_equally_well_are_ordered_by_their_release():
    # A name without a parameter may be held for life, so that no release is no finding.
    code = [function(name, rest, '"stock/7"') for name, (rest, _) in RELEASES.items()]

    report = scan(module(CONCURRENCY + "".join(reversed(code)) + FINISH))

    assert functions(report) == list(RELEASES)
    assert all(RELEASES[place.function][1] in place.fact for place in places(report))
    assert code_lines(report)[1].text.startswith("if it leaked in finding, ")


def test_fix_with_a_condition_of_its_own_gets_no_second_one():
    code = (
        "func enter(ids []string) {\nfor _, id := range ids {\n"
        'm := concurrency.NewMutex(shared, "/locks/stock/"+id)\n'
        "m.Lock(ctx)\ndefer m.Unlock(context.TODO())\n}\nwork()\n}\n"
    )

    report = scan(module(CONCURRENCY + code + function("other", RELEASES["deferred"][0])))

    assert code_lines(report)[1].text.startswith("in enter, if the function needs")


@pytest.mark.parametrize("release", [name for name in RELEASES if name != "finding"])
def test_fact_gets_no_fix_and_changes_no_step(release):
    report = scan(module(CONCURRENCY + function("f", RELEASES[release][0], '"stock/7"') + FINISH))
    clean = scan(module(function("f", RELEASES["deferred"][0])))

    assert [line.label for line in code_lines(report)] == ["Code"]
    assert next_steps(report) == next_steps(clean)


@pytest.mark.parametrize(("ids", "first"), [("<-chan string", "drain"), ("[]string", "count")])
def test_deferred_release_of_a_helper_comes_first_only_in_a_loop_over_a_channel(ids, first):
    drain = f"""func drain(ctx context.Context, ids {ids}) {{
	for id := range ids {{
		lk, err := dlock.Shared(ctx, "stock/"+id)
		if err != nil {{
			continue
		}}
		defer {DETACHED}
	}}
}}
"""

    report = scan(module(function("count", RELEASES["deferred"][0]) + drain))

    assert functions(report)[0] == first
    assert bool(report.lock_code[LOCK.lock.id].fix) == (first == "drain")


WATCHDOG = """type app struct{ s *concurrency.Session }

func (a *app) f(ctx context.Context) error {
	m := concurrency.NewMutex(a.s, "/locks/stock/7")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	go func() { <-a.s.Done(); a.stop(a.s) }()
	work()
	return m.Unlock(context.Background())
}
"""
DIRECT = """func f(ctx context.Context) error {
	s, _ := concurrency.NewSession(client)
	defer s.Close()
	m := concurrency.NewMutex(s, "/locks/stock/7")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	REST
	return nil
}
"""


@pytest.mark.parametrize(
    ("code", "fact"),
    [
        (DIRECT.replace("REST", "work()\nm.Unlock(ctx)"), "release is deferred"),
        (DIRECT.replace("REST", "defer m.Unlock(ctx)\nwork()"), "release is deferred"),
        (function("f", f"defer {DETACHED}\nwork()\n{DETACHED}\nmore()"), "release is deferred"),
        (function("f", f"defer func() {{\nif bad() {{\n{DETACHED}\n}}\n}}()"), ""),
        (function("f", f"x = 1 2\n{DETACHED}"), ""),
        (DIRECT.replace("\tif err", "for {\nif err").replace("REST", "work()\n}"), ""),
        (DIRECT.replace("\tif err", "for {\nif err").replace("REST", "m.Unlock(ctx)\n}"), ""),
        (function("f", f"done := false\n{UNLESS_DONE}\nwork()\ndone = true\n{DETACHED}"), ""),
        (function("f", f"unlock := func() {{ {DETACHED} }}\ndefer unlock()"), ""),
        (function("f", "defer finish(lk)\nwork()") + FINISH, ""),
        (function("f", f"defer func() {{\nif lk.Unlock(ctx) != nil {{\n{DETACHED}\n}}\n}}()"), ""),
        (WATCHDOG, ""),
        (function("f", "unlock := lk.Unlock\ndefer unlock(context.TODO())"), ""),
        (function("f", "plugin.Keep(lk)"), "hands it to other code"),
        (function("f", "held[id] = lk"), "hands it to other code"),
    ],
    ids=[
        "closed anyway",
        "dead context",
        "both",
        "conditional",
        "syntax error",
        "loop",
        "unlocks in a loop",
        "flag",
        "own closure",
        "through a function",
        "retry",
        "watchdog",
        "method value",
        "passed",
        "stored",
    ],
)
def test_no_fact_is_claimed_that_other_code_in_the_function_contradicts(code, fact):
    assert [place.fact for place in places(scan(module(CONCURRENCY + code)))] == [fact]


def test_defer_of_an_earlier_lock_does_not_count_for_the_next_in_its_variable():
    again = (
        'lk.Release()\nif lk, err = dlock.Acquire(ctx, "stock/"+id); err != nil {\nreturn err\n}'
    )

    report = scan(module(function("f", f"defer lk.Release()\n{again}", helper="Acquire")))

    second, first = places(report)
    assert (second.line > first.line, second.fact, first.is_deferred) == (True, "", True)


def test_only_the_finding_with_the_fix_precedes_places_that_spell_out_more_of_the_name():
    code = "".join(function(f"any{n}", RELEASES["finding"][0]) for n in range(2))
    code += "".join(function(f"f{n}", RELEASES["deferred"][0], '"stock/7"') for n in range(2))

    assert functions(scan(module(code))) == ["any0", "f0", "f1", "any1"]


DO = """
func Do(ctx context.Context, name string, work func() error) error {
	lk, err := Acquire(ctx, name)
	if err != nil {
		return err
	}
	defer lk.Release()
	return work()
}
"""


def does(name, lock):
    return f"func {name}(ctx context.Context, id string) {{ dlock.Do(ctx, {lock}, work) }}\n"


def test_callers_that_pass_a_fitting_name_precede_their_helper():
    code = does("bill", '"invoices/"+id') + does("count", '"stock/"+id')

    report = scan(module(code, HELPERS + DO))

    assert [(place.function, place.fact) for place in places(report)] == [
        ("count", "passes the name to Do"),
        ("Do", "release is deferred"),
    ]


def test_helper_is_shown_beside_four_of_its_callers():
    code = "".join(does(f"f{n}", '"stock/"+id') for n in range(5))

    shown, _ = split_places(places(scan(module(code, HELPERS + DO))), MAX_SCAN_PLACES)

    assert [place.function for place in shown] == ["f0", "f1", "f2", "f3", "Do"]


def test_helper_with_a_finding_precedes_its_callers():
    leaking = DO.replace("defer lk.Release()", "if bad() {\nreturn errBad\n}\nlk.Release()")

    report = scan(module(does("count", '"stock/"+id'), HELPERS + leaking))

    assert functions(report) == ["Do", "count"]


def test_name_is_followed_through_a_wrapper():
    code = does("with", "id") + 'func count(ctx context.Context) { with(ctx, "stock/7") }\n'

    assert functions(scan(module(code, HELPERS + DO))) == ["with", "count", "Do"]


def test_caller_that_passes_only_an_id_to_a_function_that_releases_is_no_place():
    code = function("count", RELEASES["inline"][0])
    code += "func handle(ctx context.Context, r *Order) { count(ctx, r.ID) }\n"

    assert functions(scan(module(code))) == ["count"]


def test_caller_passes_no_name_for_another_lock_of_the_same_function():
    code = """func both(ctx context.Context, name string) {
	a, _ := dlock.Shared(ctx, "other/"+name)
	b, _ := dlock.Shared(ctx, "stock/7")
	plugin.Keep(a, b)
}
func run(ctx context.Context) { both(ctx, "x") }
"""

    assert functions(scan(module(code))) == ["both"]


def test_call_that_fits_any_name_says_so():
    code = DIRECT.replace('"/locks/stock/7"', 'os.Getenv("LOCK")').replace("REST", "work()")

    assert places(scan(module(CONCURRENCY + code)))[0].fact.startswith("may acquire it; ")


def test_scan_lists_four_places_and_show_and_details_twenty():
    code = "".join(function(f"f{n}", RELEASES["deferred"][0]) for n in range(23))
    report = scan(module(function("slow", RELEASES["inline"][0]) + code))

    screens = (scan_parts(report), scan_parts(report, View(details=True)), show_parts(report, 100))
    brief, detailed, shown = (page(parts, 100) for parts in screens)

    assert [text.count("release is") for text in (brief, detailed, shown)] == [4, 20, 20]
    assert "20 more places, which defer their release (see --details)\n" in brief
    assert "4 more places, which defer their release\n" in shown


def test_list_says_once_that_a_deferred_release_does_not_survive_a_hang():
    code = "".join(function(f"f{n}", RELEASES["deferred"][0]) for n in range(3))

    assert code_lines(scan(module(code)))[0].text.count("; a hang keeps the lock") == 1


def test_deferred_release_keeps_its_caution_beside_a_bug_in_the_helper():
    unlock = "h.mutex.Unlock(context.Background())"
    helpers = HELPERS.replace(unlock, f"if err := {unlock}; err != nil {{\nreturn\n}}", 1)

    report = scan(module(function("count", "defer lk.Release()", helper="Acquire"), helpers))

    assert functions(report) == ["Release", "count"]
    assert "release is deferred; a hang keeps the lock" in code_lines(report)[0].text


def test_scan_says_once_how_to_list_the_other_places():
    code = "".join(function(f"f{n}", RELEASES["deferred"][0]) for n in range(6))
    code += "".join(function(f"g{n}", RELEASES["deferred"][0], '"other"') for n in range(6))

    screen = page(scan_parts(scan(module(code), a_report(LOCK, other_leak()))), 100)

    assert screen.count("`show LOCK` says more") == 1


@pytest.mark.parametrize(("width", "is_stacked"), [(100, False), (60, True)])
def test_fact_moves_to_the_next_line_on_a_narrow_terminal(width, is_stacked):
    report = scan(module(function("count", RELEASES["inline"][0])))

    lines = page(scan_parts(report), width).splitlines()

    (line,) = (line for line in lines if "shop/cmd/main.go:17  count" in line)
    assert line.endswith("count") is is_stacked


def test_function_that_does_not_fit_beside_its_file_moves_to_the_next_line():
    name = "countTheItemsOfEveryShelfAgain"
    report = scan(module(function(name, RELEASES["inline"][0])))

    lines = page(scan_parts(report), 60).splitlines()

    (at,) = (at for at, line in enumerate(lines) if line.endswith("shop/cmd/main.go:17"))
    assert lines[at + 1].split()[0] == name


def test_path_is_relative_to_the_source_if_it_is_not_under_this_directory(monkeypatch):
    scan(module(function("count", RELEASES["inline"][0])))
    Path("elsewhere").mkdir()
    monkeypatch.chdir("elsewhere")

    assert code_lines(scan({}, source="../shop"))[0].text.startswith("cmd/main.go:17 ")


def frame(code, name, text, package="main", file="main.go", directory="/build/shop/cmd"):
    line = next(n for n, line in enumerate(code.split("\n"), 1) if text in line)
    return Frame(f"{package}.{name}", f"{file}:{line}", directory)


def with_dump(code, **creator):
    """Return a report whose holder has a dump, in which `main` is parked."""
    waiting = frozenset({frame(HEAD + code, "main", "select {}")})
    counts = goroutine_counts(argument_values={LEASE}, waiting_frames=waiting)
    goroutine = SessionCreator("app", 1, False, (), later_sessions=0)._replace(**creator)
    dump = a_process(name="app", counts=counts)
    return a_report(LOCK, processes=(dump,), creators={LEASE: goroutine})


ROLLOUT = does("audit", '"stock/"+id') + does("count", '"stock/"+id')
STACK = (
    Frame("github.com/lib/pq.(*conn).recv", "conn.go:9", "/go/pkg/mod/github.com/lib/pq@v1.0.0"),
    Frame("example.com/shop/pq.gowrap1.(*DB).Scan.1", "conn.go:3", "/build/shop/pq"),
    frame(OWN_SESSIONS + DO, "Do", "return work()", "x/dlock", "dlock.go", "/build/shop/dlock"),
    frame(HEAD + ROLLOUT, "count", "func count"),
)


def test_stack_has_the_frames_in_this_source_and_moves_its_caller_up():
    files = module(ROLLOUT, OWN_SESSIONS + DO) | {"shop/pq/conn.go": "package pq\n"}

    report = scan(files, with_dump(ROLLOUT, stack=STACK))

    assert functions(report) == ["count", "audit", "Do"]
    assert [(line.label, line.text) for line in code_lines(report)[1:]] == [
        ("Stack", f"Scan.func1 (conn.go:3) < Do ({STACK[2].place}) < count ({STACK[3].place})")
    ]


@pytest.mark.parametrize(
    "creator",
    [
        {"has_ended": True},
        {"stack": STACK[:1]},
        {"stack": STACK, "sessions": 2, "later_sessions": 1},
    ],
    ids=["exited", "in a dependency", "busy with a later session"],
)
def test_dump_that_decides_nothing_keeps_every_place_and_shows_no_stack(creator):
    files = module(ROLLOUT, OWN_SESSIONS + DO)

    report = scan(files, with_dump(ROLLOUT, **creator))

    assert places(report) == places(scan(files))
    assert report.lock_code[LOCK.lock.id].stacks == ()


def test_creator_of_a_shared_session_gets_no_stack():
    code = function("count", RELEASES["deferred"][0])
    stack = (frame(HEAD + code, "main", "select {}"),)

    report = scan(module(code), with_dump(code, stack=stack))

    assert (functions(report), report.lock_code[LOCK.lock.id].stacks) == (["count"], ())


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        (None, DumpUse.NONE),
        ({"argument_values": {7}, "keepalives": 1, "named_keepalives": 1}, DumpUse.OTHER_PROCESS),
        ({"argument_values": set(), "keepalives": 1, "named_keepalives": 0}, DumpUse.INCONCLUSIVE),
        ({"argument_values": {LEASE}, "is_whole": False}, DumpUse.INCONCLUSIVE),
    ],
)
def test_missing_stack_is_explained_by_the_dumps_that_were_given(counts, expected, monkeypatch):
    code = function(
        "count", RELEASES["deferred"][0].replace(DETACHED, "lk.Release()"), helper="Acquire"
    )
    executable = [
        frame(HEAD + code, "main", "func main"),
        frame(OWN_SESSIONS, "acquire", "func acquire", "x/dlock", "dlock.go", "/build/shop/dlock"),
    ]
    monkeypatch.setattr("lockdoctor.source.by_lint.owners.read_go_functions", lambda _: executable)
    local = LocalProcess(pid=1, program="app", user="app", leases=frozenset({LEASE}))
    dumps = (a_process(name="app", counts=goroutine_counts(**counts)),) if counts else ()

    report = scan(
        module(code, OWN_SESSIONS), a_report(LOCK, local_processes=(local,), processes=dumps)
    )

    doubt = first_evidence(report.all_locks[0].verdicts, CodeUndecided)
    assert (doubt.why, doubt.dump) == (CodeDoubt.NO_STACK, expected)
    assert ("goroutine dump" in code_lines(report)[0].text) is (expected is not DumpUse.NONE)


PYTHON_LOCK = replace(LOCK, lock=replace(LOCK.lock, recipe=Recipe.PYTHON_ETCD3))
PYTHON = "import etcd3\ndef job(c, name):\n    lock = c.lock(NAME)\n    {}\n"


@pytest.mark.parametrize(
    ("rest", "fact"),
    [
        ("with lock: work()", "a `with` block releases it"),
        (
            "lock.acquire(None)\n    try: work()\n    finally: lock.release()",
            "a `finally` block releases it",
        ),
        ("lock.acquire(None)\n    try: work()\n    finally:\n        if ok: lock.release()", ""),
        ("lock.acquire(None)\n    return lock", "hands it to other code"),
        ("lock.acquire(None)\n    Timer(5, lambda: lock.refresh())", "does not release it"),
    ],
)
def test_python_call_gets_a_fact_too(rest, fact):
    source = PYTHON.replace("NAME", '"stock/7"').format(rest)

    report = scan({"jobs.py": source}, a_report(PYTHON_LOCK))

    assert places(report, PYTHON_LOCK.lock.id)[0].fact == fact


@pytest.mark.parametrize(("call", "fact"), [("job", "passes the name"), ("take", "mentions")])
def test_python_helper_comes_after_a_line_with_the_name(call, fact):
    helper = PYTHON.replace("NAME", "name").format("lock.acquire(None)\n    return lock")

    report = scan({"a.py": helper, "b.py": f'{call}(c, "stock/7")'}, a_report(PYTHON_LOCK))

    line, helper = places(report, PYTHON_LOCK.lock.id)
    assert (line.fact.startswith(fact), helper.function) == (True, "job")


@pytest.mark.parametrize(
    ("path", "line"),
    [
        ("a.js", "send('/locks/stock/7', 's3cret', s3cret, /s3cret/)"),
        ("b.js", "lock('/locks/stock/7', 's3cret', s3cret)"),
        ("a.kt", 'lock("/locks/stock/7", "s3cret") // s3cret'),
        ("a.yaml", "s3cret: /locks/stock/7 s3cret"),
    ],
)
def test_no_output_quotes_a_line(path, line):
    report = scan({path: line})
    lock = report.all_locks[0]

    outputs = [
        page(scan_parts(report), 100),
        page(show_parts(report, 100), 100),
        render_lock_article(lock, report),
    ]
    evidence = json.dumps([*map(evidence_json, lock.verdict.evidence)])

    assert all(f"{path}:1" in output for output in outputs)
    assert not any("s3cret" in output for output in [*outputs, evidence])


def test_name_of_a_function_cannot_control_the_terminal():
    screen = page(
        scan_parts(scan({"a\x1b[2J.js": "function f\u200d() { lock('/locks/stock/7') }"})), 100
    )

    assert "passes the name to lock" in screen
    assert screen.replace("\n", "").isprintable()


def test_json_keeps_three_mentions_of_a_longer_list():
    report = scan({"a.js": "send('/locks/stock/7')\n" * 6})

    evidence = first_evidence(report.all_locks[0].verdicts, CodeMentions)
    assert (len(evidence.places), len(places(report))) == (3, 6)


@pytest.mark.parametrize(
    "definition",
    ['const Prefix = "/locks/stock/"', 'const (\n\tOther  = "x"\n\tPrefix = "/locks/stock/"\n)'],
)
@pytest.mark.parametrize(("alias", "qualifier"), [("", "keys"), ("k ", "k")])
def test_go_constant_is_followed_by_the_name_of_its_package(definition, alias, qualifier):
    user = (
        f'package jobs\nimport {alias}"shop/keys"\nfunc f() {{\n\tput({qualifier}.Prefix + id)\n}}'
    )
    other = 'package web\nimport "shop/keys"\nfunc g() {\n\tserve(routes.Prefix)\n}'
    files = {"keys/names.go": f"package keys\n{definition}", "jobs/a.go": user, "web/a.go": other}

    assert [place.file for place in places(scan(files))] == ["jobs/a.go"]


def opens_session(name):
    return f"""func {name}() {{
	s, _ := concurrency.NewSession(client)
	log.Println(s.Lease())
}}
"""


def test_session_leak_lists_a_call_that_a_retry_loop_repeats_first():
    code = "".join(map(opens_session, ["a", "b", "c", "d", "connect"]))
    code += "func run() {\n\tfor {\n\t\tconnect()\n\t\tif ok() {\n\t\t\treturn\n\t\t}\n\t}\n}\n"

    report = scan(module(CONCURRENCY + code), a_report(session_verdicts=(leaked_sessions(),)))

    assert functions(report, None) == ["connect", "a", "b", "c", "d"]
    assert code_lines(report)[1].text.startswith("in connect, ")
    screens = (page(scan_parts(report, View(details=it)), 100) for it in (False, True))
    assert ["1 more place" in screen for screen in screens] == [True, False]


@pytest.mark.parametrize("has_finding", [False, True])
def test_session_leak_without_a_finding_lists_the_calls_that_grant_leases(has_finding):
    files = {
        "a.go": "package a\n// s := NewSession(c)\nvar s = aws.NewSession(c)\n",
        "b.js": "const { Etcd3 } = require('etcd3'); /*\na.lease(1) */\nclient.lease(10);\n",
        "b.test.js": "client.lease(1)",
    }
    files |= module(CONCURRENCY + opens_session("f")) if has_finding else {}

    report = scan(files, a_report(session_verdicts=(leaked_sessions(),)))

    expected = [("shop/cmd/main.go", 18)] if has_finding else [("b.js", 3), ("a.go", 3)]
    assert [(place.file, place.line) for place in places(report, None)] == expected


@pytest.mark.parametrize(("lease_count", "is_listed"), [(3, True), (2, False)])
def test_process_with_many_keyless_leases_gets_its_findings_before_they_are_a_leak(
    lease_count, is_listed
):
    code, leases = CONCURRENCY + opens_session("f"), range(100, 100 + lease_count)
    waiting = frozenset({frame(HEAD + code, "main", "select {}")})
    counts = goroutine_counts(argument_values=set(leases), waiting_frames=waiting)
    sessions, dumps = tuple(map(a_session, leases)), (a_process(name="app", counts=counts),)

    report = scan(module(code), a_report(LOCK, sessions=sessions, processes=dumps))

    assert ("f creates a session" in " ".join(it.text for it in code_lines(report))) is is_listed


def held_by_one_process(*locks, **fields):
    leases = {lock.lock.holder.lease_id for lock in locks[:1]} | {100, 101, 102}
    local = LocalProcess(pid=7, program="app", user="app", leases=frozenset(leases))
    sessions = tuple(map(a_session, (100, 101, 102)))
    return a_report(*locks, sessions=sessions, local_processes=(local,), **fields)


def other_leak():
    lock = a_leak(b"/locks/other")
    holder = replace(lock.lock.holder, lease_id=LEASE + 99)
    return replace(lock, lock=replace(lock.lock, holder=holder))


@pytest.mark.parametrize(
    "report",
    [
        held_by_one_process(LOCK),
        held_by_one_process(LOCK, other_leak(), user_flags=UserFlags(has_local=True)),
        held_by_one_process(session_verdicts=(replace(leaked_sessions(), leases=(100, 101, 102)),)),
    ],
    ids=["one lock", "another holder is unknown", "session leak"],
)
def test_report_that_names_a_holder_hints_at_the_source_once(report):
    before, after = (
        sum("--source" in step.command for step in next_steps(it))
        for it in (report, scan({}, report))
    )

    assert (before, after) == (1, 0)


@pytest.mark.parametrize(
    ("code", "condition"),
    [
        (DIRECT.replace("defer s.Close()", "").replace("REST", "work()"), "if it is not one, add"),
        (function("claimStock", "work()"), "if the lock should outlive claimStock, "),
    ],
)
def test_fix_for_a_lock_that_may_be_meant_to_last_begins_with_one_condition(code, condition):
    assert scan(module(CONCURRENCY + code)).lock_code[LOCK.lock.id].fix.startswith(condition)
