"""Methods of one name in one file are different functions, to lint and the identifier search."""

from itertools import permutations
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Recipe
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.processes.dumps import SESSION_CREATOR, goroutine, session, with_dumps
from tests.support.source import add_source

GO_HEAD = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func withLock(ctx context.Context, name string, work func()) {
	m := concurrency.NewMutex(session, name)
	m.Lock(ctx)
	defer m.Unlock(context.Background())
	work()
}
"""
GO_METHODS = {
    "direct": """func (j *Direct) NAME(ctx context.Context, id string) {
	m := concurrency.NewMutex(session, "/jobs/"+id)
	m.Lock(ctx)
	defer m.Unlock(context.Background())
}
""",
    "other lock": """func (j *Other) NAME(ctx context.Context, id string) {
	m := concurrency.NewMutex(session, "/users/"+id)
	m.Lock(ctx)
	defer m.Unlock(context.Background())
}
""",
    "callback": """func (j *Callback) NAME(ctx context.Context, id string) {
	withLock(ctx, "/jobs/"+id, func() {})
}
""",
    "library": """func (j *Library) NAME(ctx context.Context, id string) {
	dlock.Acquire(ctx, "/jobs/"+id)
	work()
}
""",
}

PYTHON_HEAD = "import etcd3\ndef held(name):\n    with client.lock(name):\n        yield\n"
PYTHON_METHODS = {
    "direct": "class A:\n    @retry\n    def NAME(self, n):\n"
    "        lock = client.lock(f'jobs/{n}')\n"
    "        lock.acquire()\n        work()\n        lock.release()\n",
    "helper": "class B:\n    async def NAME(self, n):\n        with held(f'jobs/{n}'): work()\n",
}

JAVA_METHODS = {
    "holder": 'class A { void NAME(int n) { locks.guard("/jobs/" + n, work); } }\n',
    "helper": "class Locks { void guard(String key, Runnable work) { NAME(key, 5); work.run(); }\n"
    "void NAME(String key, int ttl) { client.lock(key, ttl); } }\n",
}

PROGRAMS = [
    ("main.go", GO_HEAD, GO_METHODS, b"/jobs/7", Recipe.GO_MUTEX),
    ("jobs.py", PYTHON_HEAD, PYTHON_METHODS, b"/locks/jobs/7", Recipe.PYTHON_ETCD3),
    ("Jobs.java", "import io.etcd.jetcd.*;\n", JAVA_METHODS, b"/jobs/7", Recipe.GO_MUTEX),
]


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def list_places(path, text, name, recipe):
    Path(path).write_text(text)
    leak = a_leak(name)
    leak = replace(leak, lock=replace(leak.lock, recipe=recipe))
    return add_source(Path(), a_report(leak)).lock_code[leak.lock.id].places


def test_method_that_locks_through_a_helper_is_listed_once_beside_its_namesakes():
    methods = (GO_METHODS[key] for key in ("direct", "callback", "other lock"))
    text = GO_HEAD + "".join(methods).replace("NAME", "Run")

    places = list_places("main.go", text, b"/jobs/7", Recipe.GO_MUTEX)

    assert sorted(place.line for place in places if place.function == "Run") == [11, 15]


@pytest.mark.parametrize("program", PROGRAMS, ids=lambda program: program[0])
def test_giving_two_methods_one_name_changes_no_place(program):
    path, head, methods, name, recipe = program

    def describe(text):
        return [(place.line, place.role) for place in list_places(path, text, name, recipe)]

    for first, second in permutations(methods.values(), 2):
        apart = head + first.replace("NAME", "serve") + second.replace("NAME", "sweep")

        assert describe(apart.replace("sweep", "serve")) == describe(apart), apart


WORKER = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func main() {
	shared, _ = concurrency.NewSession(client)
	serve()
}
func (l *Locks) take(name string) *Held {
	return dlock.Acquire(ctx, name)
}
func (q *Queue) take() {
	pause()
}
func count(id string) {
	defer locks.take("/jobs/" + id).Release()
	queue.take()
}
"""


@pytest.mark.parametrize(
    ("frames", "stack_count"),
    [
        ((("(*Queue).take", 11), ("count", 15)), 1),
        ((("(*Locks).take", 8), ("count", 14)), 0),
    ],
    ids=["working", "waiting"],
)
def test_goroutine_in_the_namesake_of_a_lock_helper_is_no_waiter(frames, stack_count):
    Path("main.go").write_text(WORKER)
    leak = a_leak(b"/jobs/7", waiters=0)
    lease = 0x694D_0000_0000_0001
    leak = replace(leak, lock=replace(leak.lock, holder=replace(leak.lock.holder, lease_id=lease)))
    dump = goroutine(SESSION_CREATOR, ("main", 5)) + session(lease)

    report = add_source(Path(), with_dumps(a_report(leak), dump + goroutine(9, *frames)))

    stacks = report.lock_code[leak.lock.id].stacks
    assert sum(stack.frames[-1].function == "count" for stack in stacks) == stack_count
