"""Which goroutines of a dump are shown for a lock on a shared session, and with what words."""

import time
from functools import partial
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.output.json.evidence import evidence_json
from lockdoctor.processes.correlate import add_process_evidence
from lockdoctor.processes.source_types import ProcessData
from lockdoctor.source import source_evidence
from lockdoctor.source.stacks import MAX_STACKS
from tests.support.effort import examples
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.output.screen import code_lines
from tests.support.processes.dumps import (
    CLIENT,
    SESSION_CREATOR,
    goroutine,
    session,
    snapshot,
    with_dumps,
)
from tests.support.source import add_source

LEASE = 0x694D_0000_0000_0001
MAIN = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
var shared *concurrency.Session
func main() {
	shared, _ = concurrency.NewSession(client)
	serve() // serving
}
func step() {
	pause() // one
	pause() // two
	pause() // three
}
func general(name string) {
	m := concurrency.NewMutex(shared, os.Getenv("LOCK"))
	m.Lock(ctx)
	defer m.Unlock(context.TODO())
	step() // general
}
"""


def job(function, family):
    return f"""func {function}(id string) {{
	prepare() // before {function}
	m := concurrency.NewMutex(shared, "/shop/{family}/"+id)
	m.Lock(ctx) // locks {function}
	defer m.Unlock(context.TODO())
	go step() // starts {function}
	step() // in {function}
}}
"""


CODE = MAIN + job("count", "stock") + job("recount", "stock") + job("bill", "account")


def at(function, comment, code=CODE):
    lines = enumerate(code.split("\n"), 1)
    return function, next(number for number, line in lines if line.endswith(f"// {comment}"))


SERVING = at("main", "serving")
BASE = goroutine(SESSION_CREATOR, SERVING, state="select, 90 minutes") + session(LEASE)
COUNTING = (at("step", "one"), at("count", "in count"))


def a_lock(name=b"/shop/stock/7", lease=LEASE, **fields):
    leak = a_leak(name, waiters=0)
    holder = replace(leak.lock.holder, lease_id=lease)
    verdicts = tuple(
        replace(it, leases=(lease,), lock=replace(leak.lock, **fields).id) for it in leak.verdicts
    )
    return replace(leak, lock=replace(leak.lock, holder=holder, **fields), verdicts=verdicts)


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("main.go").write_text(CODE)


def scan(*goroutines, first=None, lock=None, base=BASE, **options):
    report = with_dumps(a_report(lock or a_lock()), base + "".join(goroutines), first)
    return add_source(Path(), report, **options)


def stacks(report):
    listed = next(iter(report.lock_code.values()))
    return [[frame.function for frame in stack.frames] for stack in listed.stacks]


def stack_text(report):
    return "\n".join(line.text for line in code_lines(report) if line.label == "Stack")


@pytest.mark.parametrize(
    ("running", "expected"),
    [
        (goroutine(9, *COUNTING), [["step", "count"]]),
        (goroutine(9, at("step", "one"), started_at=at("count", "starts count")), [["step"]]),
        (goroutine(9, at("step", "one"), started_at=at("count", "before count")), []),
        (goroutine(9, at("step", "one"), at("count", "before count")), []),
        (goroutine(9, at("count", "locks count")), []),
        (goroutine(9, f"{CLIENT}/concurrency.(*Mutex).Lock()\n\t/m.go:1 +0x1\n", *COUNTING), []),
        (goroutine(9, at("step", "one"), at("bill", "in bill")), []),
        (goroutine(9, at("step", "one"), at("general", "general")), []),
        (goroutine(9, at("bill", "locks bill"), *COUNTING), []),
    ],
    ids=[
        "inside",
        "started",
        "started before the lock",
        "before the lock",
        "at the lock",
        "in etcd's client",
        "other family",
        "any name",
        "waits for a second lock",
    ],
)
def test_goroutine_is_shown_only_past_the_lock_call_of_a_fitting_function(running, expected):
    assert stacks(scan(running)) == expected


def test_lost_lock_gets_its_places_but_not_the_stack_of_its_next_holder():
    lock = a_lock()
    lost = replace(lock, verdicts=(replace(lock.verdict, kind=VerdictKind.LOST_LOCK),))

    assert [line.label for line in code_lines(scan(goroutine(9, *COUNTING), lock=lost))] == ["Code"]


def test_lock_without_a_goroutine_gets_no_word_about_that():
    assert [(line.label, line.remark) for line in code_lines(scan())] == [("Code", "")]


@pytest.mark.parametrize(
    ("first", "is_shown"),
    [
        (goroutine(9, at("step", "two"), at("count", "in count")), True),
        (goroutine(8, *COUNTING), False),
        (goroutine(9, SERVING), False),
        (goroutine(9, at("count", "locks count")), False),
    ],
    ids=["has moved on", "another request", "idle connection", "was waiting"],
)
@pytest.mark.parametrize("is_saved", [False, True])
def test_goroutine_must_be_in_the_function_in_the_first_and_last_dump(first, is_shown, is_saved):
    last = goroutine(9, *COUNTING)
    files = (snapshot(BASE + first, name="1.txt"), snapshot(BASE + last, name="2.txt"))
    saved = add_process_evidence(a_report(a_lock()), ProcessData(), ProcessData(processes=files))

    report = add_source(Path(), saved) if is_saved else scan(last, first=BASE + first)

    assert bool(stacks(report)) is is_shown


@pytest.mark.parametrize(
    "options",
    [
        {"base": BASE.replace(f"{LEASE:#x}", f"{LEASE + 1:#x}")},
        {"base": goroutine(SESSION_CREATOR, ("main", 400)) + session(LEASE)},
        {"lock": a_lock(kind=Kind.ELECTION), "for_every_lock": True},
    ],
    ids=["another process", "another build", "election"],
)
def test_no_stack_is_shown_if_it_may_mislead(options):
    assert stacks(scan(goroutine(9, *COUNTING), **options)) == []


@pytest.mark.parametrize(
    ("state", "wait"),
    [
        ("sync.WaitGroup.Wait, 22 minutes", "It has waited there for 20m+ (sync.WaitGroup.Wait)."),
        ("select (scan), 3 minutes, locked to thread", "It has waited there for 60s+ (select)."),
        ("select, 2 minutes", ""),  # Go prints this for a wait of seconds, too
        ("select", ""),
    ],
)
def test_wait_is_shown_if_the_dump_proves_a_minute(state, wait):
    rows = stack_text(scan(goroutine(9, *COUNTING, state=state))).split("\n")

    assert rows[1:-1] == ([f"{wait} A healthy job can wait as long."] if wait else [])
    assert rows[-1] == "This goroutine may be working on another lock."


@pytest.mark.parametrize(
    ("minutes", "waited"), [((0, 16), ", and one has waited for 14m+"), ((0, 2), "")]
)
@pytest.mark.parametrize("step", [1, -1], ids=["hung job last", "hung job first"])
def test_goroutines_at_one_line_are_counted_with_the_longest_wait(minutes, waited, step):
    running = (
        goroutine(9 + number, *COUNTING, state=f"select, {wait} minutes")
        for number, wait in enumerate(minutes[::step])
    )
    elsewhere = goroutine(30, at("step", "one"), at("bill", "in bill"), state="select, 99 minutes")

    assert stack_text(scan(*running, elsewhere)).split("\n")[1:] == [
        f"2 goroutines are here{waited}.",
        "Each may be working on another lock.",
    ]


@pytest.mark.parametrize(
    ("directory", "is_own"),
    [
        ("/ci/workspace/shop@2/depot", True),
        ("/home/vendor/shop/depot", True),
        ("/go/pkg/mod/example.com/lib@v1.2.0/depot", False),
        ("/src/shop/vendor/example.com/lib/depot", False),
    ],
)
def test_call_in_a_package_without_locks_is_kept_unless_it_is_a_dependencys(directory, is_own):
    Path("depot").mkdir()
    Path("depot/fetch.go").write_text("package depot\nfunc Fetch() {\n\tpause()\n}\n")
    fetching = f"example.com/shop/depot.Fetch()\n\t{directory}/fetch.go:3 +0x1\n"

    (stack,) = stacks(scan(goroutine(9, fetching, *COUNTING)))

    assert stack == ["Fetch"] * is_own + ["step", "count"]


def test_two_different_stacks_are_shown_and_the_rest_counted():
    running = [goroutine(9 + n, *COUNTING) for n in range(3)]
    running.append(goroutine(20, at("step", "two"), started_at=at("count", "starts count")))
    running.append(goroutine(21, at("step", "three"), at("recount", "in recount")))

    report = scan(*running)

    assert stacks(report) == [["step", "count"], ["step"]]
    assert stack_text(report).count("1 more stack. These goroutines may be") == 1


@pytest.mark.parametrize(
    "working",
    [
        goroutine(20, at("step", "three"), at("recount", "in recount")),
        goroutine(20, at("step", "three"), started_at=at("recount", "starts recount")),
    ],
    ids=["inside", "started"],
)
def test_hung_jobs_do_not_hide_one_that_is_working(working):
    hung = [
        goroutine(9 + n, at("step", line), COUNTING[1], state="select, 30 minutes")
        for n, line in enumerate(["one", "two"])
    ]

    assert stack_text(scan(*hung, working)).startswith(f"step (main.go:{at('', 'three')[1]})")


NEIGHBORS = f"""{MAIN}func routes() {{
	handle("/count", func() {{
		m := concurrency.NewMutex(shared, "/shop/stock/"+id)
		m.Lock(ctx)
		defer func() {{ m.Unlock(context.TODO()) }}()
		step() // handler
	}})
	handle("/events", func() {{
		step() // other handler
	}})
}}
func (c *Counter) Run(ids chan string) {{
	for {{
		id := <-ids // idle
		m := concurrency.NewMutex(shared, "/shop/stock/"+id)
		m.Lock(ctx)
		if id == "" {{
			m.Unlock(ctx)
			continue
		}}
		step() // method
		m.Unlock(ctx)
		step() // released
	}}
}}
func (p *Purger) Run() {{
	step() // other method
}}
func restock(id string) {{
	m := concurrency.NewMutex(shared, "/shop/stock/"+id)
	retry(func() error {{ // retrying
		return m.TryLock(ctx)
	}})
	defer m.Unlock(context.TODO())
}}
func withLock(name string, work func()) {{
	m := concurrency.NewMutex(shared, name)
	m.Lock(ctx)
	defer m.Unlock(context.TODO())
	work() // calls back
}}
func audit(id string) {{
	withLock("/shop/stock/"+id, func() {{ // passes
		step() // callback
	}})
	step() // after callback
}}
"""


@pytest.mark.parametrize(
    ("callers", "is_shown"),
    [
        ([("routes.func1", "handler")], True),
        ([("routes.func2", "other handler")], False),
        ([("(*Counter).Run", "method")], True),
        ([("(*Counter).Run", "idle")], False),
        ([("(*Counter).Run", "released")], False),
        ([("(*Purger).Run", "other method")], False),
        ([("restock", "retrying")], False),
        ([("audit.func1", "callback"), ("withLock", "calls back"), ("audit", "passes")], True),
        ([("audit", "after callback")], False),
    ],
    ids=lambda value: value[0][1] if isinstance(value, list) else "",
)
def test_goroutine_is_shown_only_on_lines_that_run_under_the_lock(callers, is_shown):
    Path("main.go").write_text(NEIGHBORS)

    report = scan(goroutine(9, at("step", "one"), *(at(*it, NEIGHBORS) for it in callers)))

    assert bool(stacks(report)) is is_shown


STARTS_JOBS = f"""{CODE}func start() {{
	go count("north") // names
	go step() // unrelated
	step() // carries on
}}
"""


@pytest.mark.parametrize(
    ("frames", "started", "is_shown"),
    [
        (COUNTING, "names", True),
        (COUNTING[:1], "unrelated", False),
        ((COUNTING[0], at("start", "carries on", STARTS_JOBS)), "", False),
    ],
    ids=["the job", "a later goroutine", "the caller"],
)
def test_function_that_only_names_a_job_is_not_under_its_lock(frames, started, is_shown):
    Path("main.go").write_text(STARTS_JOBS)
    started_at = at("start", started, STARTS_JOBS) if started else SERVING

    report = scan(goroutine(9, *frames, started_at=started_at), lock=a_lock(b"/shop/stock/north"))

    assert bool(stacks(report)) is is_shown


def test_helper_that_runs_callbacks_brings_in_no_other_familys_job():
    code = f"""{MAIN}func acquire(name string) *concurrency.Mutex {{
	m := concurrency.NewMutex(shared, "/shop/"+name)
	m.Lock(ctx)
	return m
}}
func withLock(name string, work func()) {{
	m := acquire(name)
	defer m.Unlock(context.TODO())
	work() // calls back
}}
func audit(id string) {{
	withLock("stock/"+id, step) // passes
}}
func task(kind, id string) {{
	withLock(kind+"-"+id, step)
}}
func report(id string) {{
	m := acquire("report-"+id)
	jobs <- m
}}
"""
    Path("main.go").write_text(code)
    callers = [("withLock", "calls back"), ("audit", "passes")]
    auditing = goroutine(9, at("step", "one"), *(at(*it, code) for it in callers))

    assert stacks(scan(auditing))
    assert not stacks(scan(auditing, lock=a_lock(b"/shop/report-7")))


def test_function_that_created_the_session_keeps_its_line_with_the_name():
    call = 'go withLock("/shop/mailer", step) // names\n\tserve()'
    code = NEIGHBORS.replace("serve()", call)
    Path("main.go").write_text(code)
    base = goroutine(SESSION_CREATOR, at("main", "serving", code)) + session(LEASE)

    (listed,) = scan(base=base, lock=a_lock(b"/shop/mailer")).lock_code.values()

    assert at("main", "names", code) in [(it.function, it.line) for it in listed.places]


OWN_SESSION = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func main() {
	count("7")
	serve() // serving
}
func count(id string) {
	s, _ := concurrency.NewSession(client)
	m := concurrency.NewMutex(s, "/shop/stock/"+id)
	m.Lock(ctx)
	held.Store(s, m)
	go step() // starts
	step() // inside
}
func step() {
	pause() // pauses
}
"""


@pytest.mark.parametrize(
    ("release", "creator", "others", "ending"),
    [
        ("defer m.Unlock(context.TODO())", ("count", "inside"), "starts", "can wait as long."),
        ("jobs <- m", ("count", "inside"), "", "but other code may be using the lock."),
        ("go finish(m)", ("count", "inside"), "starts", "may be working on other locks."),
        ("held.Store(s, m)", ("main", "serving"), "", "but other code may be using the lock."),
        ("held.Store(s, m)", ("main", "serving"), "starts", "may be working on another lock."),
    ],
    ids=["keeps it", "sent it", "started a job", "stored it and left", "started a job and left"],
)
def test_creator_is_taken_for_the_job_only_where_it_releases_the_lock(
    release, creator, others, ending
):
    Path("main.go").write_text(OWN_SESSION.replace("held.Store(s, m)", release))
    base = goroutine(SESSION_CREATOR, at(*creator, OWN_SESSION), state="select, 9 minutes")
    if others:
        started_at = at("count", others, OWN_SESSION)
        base += goroutine(9, at("step", "pauses", OWN_SESSION), started_at=started_at)

    assert stack_text(scan(base=base + session(LEASE))).endswith(ending)


SPAWNS_JOBS = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func count(cli *clientv3.Client, id string) error {
	s, _ := concurrency.NewSession(cli)
	m := concurrency.NewMutex(s, "/shop/"+id)
	if err := m.Lock(ctx); err != nil {
		s.Close()
		return err
	}
	if err := step(); err != nil { // inside
		return err
	}
	step() // later
	m.Unlock(context.Background())
	return s.Close()
}
func main() {
	http.HandleFunc("/run", func(w http.ResponseWriter, r *http.Request) {
		go count(cli, r.URL.Query().Get("id")) // spawns
	})
	serve() // serving
}
func step() error {
	return pause() // pauses
}
"""


@pytest.mark.parametrize("line", ["inside", "later"], ids=["same line", "another line"])
def test_job_with_its_own_session_does_not_get_the_wait_of_a_sibling(line):
    Path("main.go").write_text(SPAWNS_JOBS)
    job = partial(goroutine, started_at=at("main.func1", "spawns", SPAWNS_JOBS), parent=5)
    pausing = at("step", "pauses", SPAWNS_JOBS)
    dump = goroutine(1, at("main", "serving", SPAWNS_JOBS))
    dump += job(10, pausing, at("count", "inside", SPAWNS_JOBS))
    dump += job(20, pausing, at("count", line, SPAWNS_JOBS), state="select, 30 minutes")
    dump += job(30, pausing, at("count", line, SPAWNS_JOBS), state="select, 30 minutes")
    dump += "".join(session(LEASE + number, creator=number) for number in (10, 20, 30))
    fresh, *old = (a_lock(b"/shop/job%d" % number, LEASE + number) for number in (10, 20, 30))

    report = add_source(Path(), with_dumps(a_report(fresh, *old), dump))

    (stack,) = report.lock_code[fresh.lock.id].stacks
    assert (stack.goroutine_count, stack.wait.at_least_s) == (1, 0)


@pytest.mark.parametrize(
    "other",
    [
        goroutine(20, at("count", "inside", OWN_SESSION)),
        goroutine(
            9,
            at("step", "pauses", OWN_SESSION),
            started_at=at("count", "starts", OWN_SESSION),
            parent=20,
        ),
    ],
    ids=["inside", "started"],
)
def test_job_with_another_session_is_not_shown(other):
    Path("main.go").write_text(OWN_SESSION)

    assert stacks(scan(other, base=session(LEASE)))
    assert not stacks(scan(other, base=session(LEASE) + session(LEASE + 1, creator=20)))


def test_stack_of_another_goroutine_does_not_confirm_a_fix():
    code = OWN_SESSION.replace("	held.Store", "	if failed() { return }\n	held.Store")
    Path("main.go").write_text(code)
    worker = goroutine(9, at("step", "pauses", code), started_at=at("count", "starts", code))

    lines = code_lines(scan(worker, base=session(LEASE)))

    assert [line.label for line in lines] == ["Code", "Stack", "Fix"]
    assert lines[0].remark.startswith("Not confirmed")


FRAMES = [
    at(name, f"{word} {name}") for name in ("count", "bill") for word in ("before", "locks", "in")
]


@examples(40)
@given(st.lists(st.lists(st.sampled_from([*FRAMES, at("step", "one")]), min_size=1, max_size=3)))
def test_any_goroutines_change_no_evidence_and_only_those_in_count_are_shown(stack_frames):
    def list_evidence(report):
        return [evidence_json(fact) for fact in report.all_locks[0].verdict.evidence]

    report = scan(*(goroutine(9 + n, *frames) for n, frames in enumerate(stack_frames)))

    assert list_evidence(report) == list_evidence(scan())
    assert len(stacks(report)) <= MAX_STACKS
    assert all("count" in functions for functions in stacks(report))


@pytest.mark.benchmark
def test_join_of_20000_goroutines_and_1000_findings_takes_under_a_second(monkeypatch):
    families = range(200)
    code = MAIN + "".join(job(f"job{n}", f"kind{n}") for n in families)
    Path("main.go").write_text(code)
    jobs = [at(f"job{n}", f"in job{n}", code) for n in families]
    steps = [at("step", comment) for comment in ("one", "two", "three")]
    # 1,800 different stacks
    running = "".join(
        goroutine(9 + n, steps[n % 3], steps[n // 600 % 3], jobs[n % 200]) for n in range(20_000)
    )
    locks = (a_lock(b"/shop/kind%d/%d" % (n % 200, n)) for n in range(1_000))
    report = with_dumps(a_report(*locks), BASE + running, BASE + running)
    add_stacks, took_s = source_evidence.add_stacks, []

    def measure(*args):
        started_at = time.process_time()
        lists = add_stacks(*args)
        took_s.append(time.process_time() - started_at)
        return lists

    monkeypatch.setattr(source_evidence, "add_stacks", measure)

    lists = add_source(Path(), report).lock_code.values()

    assert [len(listed.stacks) for listed in lists] == [MAX_STACKS] * 1_000
    assert took_s[0] < 1.0
