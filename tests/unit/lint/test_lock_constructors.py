"""Locks that have no variable, or that come from a project's own copy of etcd's constructors."""

import pytest

from lockdoctor.lint.engine import analyze_sources
from lockdoctor.lint.lock_names.name_flow import NameFlow
from tests.support.lint.go_module import caller, lint_module, sources, summarize

LEAK = ["app error lock-not-released"]
UNNAMED_HELPER = """
type Held struct{ session *concurrency.Session }

func (h *Held) Release() { h.session.Close() }

func Acquire(ctx context.Context, name string) (*Held, error) {
	s, err := OPEN(client)
	if err != nil {
		return nil, err
	}
	if err := concurrency.NewMutex(s, name).Lock(ctx); err != nil {
		s.Close()
		return nil, err
	}
	return &Held{session: s}, nil
}

func open(c *clientv3.Client) (*concurrency.Session, error) { return concurrency.NewSession(c) }
"""
SHARED = "var Shared *concurrency.Session\nvar Pool *redis.Pool\n"
COPY = """
type Mutex struct {
	s      *concurrency.Session
	prefix string
}

func NewMutex(s *concurrency.Session, name string) *Mutex { return &Mutex{s, name + "/"} }

func (m *Mutex) Lock(ctx context.Context) error   { return put(ctx, m.prefix, m.s.Lease()) }
func (m *Mutex) Unlock(ctx context.Context) error { return remove(ctx, m.prefix) }

type locker struct{ *Mutex }

func (l *locker) Lock() { l.Mutex.Lock(bg) }

func NewLocker(s *concurrency.Session, name string) sync.Locker {
	return &locker{NewMutex(s, name)}
}
"""
VARIABLES = "var NewMutex, NewLocker = concurrency.NewMutex, concurrency.NewLocker\n"
FUNCTIONS = """
func NewMutex(s *concurrency.Session, name string) *concurrency.Mutex {
	return concurrency.NewMutex(s, name)
}

func NewLocker(s *concurrency.Session, name string) sync.Locker {
	return concurrency.NewLocker(s, name)
}
"""
WRAPPER = """
type Mutex struct{ inner *concurrency.Mutex }

func NewMutex(s *concurrency.Session, name string) *Mutex {
	return &Mutex{concurrency.NewMutex(s, "/locks" + name)}
}

func (m *Mutex) Lock(ctx context.Context) error   { return m.inner.Lock(ctx) }
func (m *Mutex) Unlock(ctx context.Context) error { return m.inner.Unlock(ctx) }
"""
EACH_COPY = pytest.mark.parametrize(
    "copy", [COPY, VARIABLES, FUNCTIONS], ids=["copy", "variables", "functions"]
)
LOCK = "if err := m.Lock(ctx); err != nil { return err }"
FAIL = "if err := save(ctx); err != nil { return err }"
UNLOCK = "m.Unlock(context.Background())"


def function(*statements):
    return caller("\n".join([*statements, "return nil"]))


def find_holds(helper, app):
    analysis = analyze_sources(sources(SHARED + helper, app))
    return [hold for hold in analysis.locks.holds if hold.place.file == "app/app.go"]


def find_names(hold):
    flow = NameFlow(hold.package.module)
    links = [hold, *(helper.hold for helper in hold.helpers)]
    return [name.parts for name in flow.find_names([(link.function, link.call) for link in links])]


@pytest.mark.parametrize("opener", ["concurrency.NewSession", "open"])
@pytest.mark.parametrize("is_deferred", [True, False])
def test_callers_of_a_helper_whose_mutex_has_no_variable_are_checked(opener, is_deferred):
    acquire = 'held, err := locks.Acquire(ctx, "/a")\nif err != nil { return err }'
    rest = ["defer held.Release()", FAIL] if is_deferred else [FAIL, "held.Release()"]

    report = lint_module(UNNAMED_HELPER.replace("OPEN", opener), function(acquire, *rest))

    assert summarize(report) == ([] if is_deferred else LEAK)
    assert (report.checked_calls, report.lock_calls) == (2, 2)


@EACH_COPY
@pytest.mark.parametrize(
    ("create", "lock", "unlock"),
    [("NewMutex", LOCK, UNLOCK), ("NewLocker", "m.Lock()", "m.Unlock()")],
)
def test_lock_from_a_copy_is_named_and_checked(copy, create, lock, unlock):
    make = f'm := locks.{create}(locks.Shared, "/a")'
    leaking, correct = function(make, lock, FAIL, unlock), function(make, lock, f"defer {unlock}")

    (hold,) = find_holds(copy, correct)

    assert find_names(hold) == [("/a",)]
    assert summarize(lint_module(SHARED + copy, leaking)) == LEAK
    assert summarize(lint_module(SHARED + copy, correct)) == []


@pytest.mark.parametrize("copy", [COPY, VARIABLES], ids=["copy", "variables"])
def test_copy_that_gets_no_session_is_no_etcd_lock(copy):
    assert find_holds(copy, function('m := locks.NewMutex(locks.Pool, "/a")', LOCK)) == []


@pytest.mark.parametrize(
    "create",
    [
        'return &Job{m: locks.NewMutex(locks.Shared, "/a")}',
        'j.m = locks.NewMutex(locks.Shared, "/a")',
    ],
)
def test_copy_in_a_field_is_a_lock(create):
    app = f"""type Job struct{{ m *locks.Mutex }}
func New(j *Job) *Job {{ {create} }}
func (j *Job) Run(ctx context.Context) {{ j.m.Lock(ctx) }}
"""

    (hold,) = find_holds(COPY, app)

    assert find_names(hold) == [("/a",)]


@EACH_COPY
@pytest.mark.parametrize("end", ["defer s.Close()", "defer m.Release()"])
def test_copy_that_is_released_without_unlock_is_not_reported(copy, end):
    make = 's := locks.Open()\nm := locks.NewMutex(s, "/a")'
    opener = "func Open() *concurrency.Session { return Shared }\n"

    assert summarize(lint_module(SHARED + opener + copy, function(make, LOCK, end, FAIL))) == []


def test_wrapper_with_the_name_of_a_constructor_stays_a_helper():
    app = function('m := locks.NewMutex(locks.Shared, "/a")', LOCK, f"defer {UNLOCK}")

    (hold,) = find_holds(WRAPPER, app)

    assert hold.helpers
    assert find_names(hold) == [("/locks/a",)]


@pytest.mark.parametrize("closes", [False, True])
def test_session_of_a_copy_must_be_closed_unless_the_copy_closes_it(closes):
    copy = COPY.replace("remove(ctx, m.prefix)", "m.s.Close()") if closes else COPY
    opening = "s, err := concurrency.NewSession(client)\nif err != nil { return err }"
    user = function(opening, 'm := NewMutex(s, "/a")', f"defer {UNLOCK}", LOCK)

    assert bool(lint_module(copy + user, "").findings) is not closes


@pytest.mark.parametrize(("method", "findings"), [("Abort", []), ("Key", LEAK)])
def test_method_that_only_a_copy_has_may_release_it(method, findings):
    failure = f"if err := save(ctx); err != nil {{\nm.{method}()\nreturn err\n}}"
    app = function('m := locks.NewMutex(locks.Shared, "/a")', LOCK, failure, UNLOCK)

    assert summarize(lint_module(SHARED + COPY, app)) == findings


def test_fix_does_not_end_an_unnamed_lock_that_may_be_meant_to_last():
    singleton = """func Schedule() error {
	s, err := concurrency.NewSession(client)
	if err != nil {
		return err
	}
	concurrency.NewLocker(s, "/a").Lock()
	return cron.Begin()
}
"""

    (finding,) = lint_module(singleton, "").findings

    assert "only if they should end with Schedule" in finding.fix.text
