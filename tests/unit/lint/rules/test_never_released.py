"""Locks that can never be released: held at `select {}`, or dropped from a map."""

import pytest

from lockdoctor.lint.findings import Cause
from lockdoctor.lint.messages import format_message
from tests.support.lint.go_source import HEAD, lint

REFERENCE_LEAK = """func main() {
	session, _ := concurrency.NewSession(cli)
	mutex := concurrency.NewMutex(session, "/my-lock/")
	ctx, _ := context.WithTimeout(context.Background(), 5*time.Second)
	_ = mutex.Lock(ctx)
	MORE
	select {}
}
"""

MAP = """var locks = map[int]*concurrency.Mutex{}

func acquire(ctx context.Context, s *concurrency.Session, id int) error {
	m := concurrency.NewMutex(s, name(id))
	if err := m.Lock(ctx); err != nil {
		return err
	}
	locks[id] = m
	return nil
}

func release(ctx context.Context, id int) {
	guard.Lock()
	defer guard.Unlock()
	BODY
}
"""
IN_A_FIELD = MAP.replace("func ", "func (t *table) ").replace("locks[", "t.locks[")
WITH_GLOBAL_SESSION = "var s *concurrency.Session\n" + MAP.replace("s *concurrency.Session, ", "")


def unreleased(code):
    return [finding for finding in lint(code) if finding.rule.value == "lock-not-released"]


def test_reference_leak_is_reported_with_the_singleton_caveat():
    (finding,) = unreleased(REFERENCE_LEAK.replace("MORE", ""))

    first_line = HEAD.count("\n") + 1
    assert (finding.cause, finding.severity.value) == (Cause.PARKS, "warning")
    assert (finding.place.line, finding.related[0].place.line) == (first_line + 4, first_line + 6)
    assert all(word in format_message(finding) for word in ("Unlock", "Close", "singleton"))


def test_parking_with_a_lock_on_a_shared_session_is_reported():
    code = REFERENCE_LEAK.replace("\tsession, _ := concurrency.NewSession(cli)\n", "")

    assert [finding.cause for finding in unreleased(code.replace("MORE", ""))] == [Cause.PARKS]


@pytest.mark.parametrize(
    "more",
    [
        "mutex.Unlock(context.Background())",
        "session.Close()",
        "defer session.Close()",
        "go func() { <-signals; session.Close() }()",
        "go worker.Run(mutex)",
        "held = mutex",
    ],
)
def test_parking_is_not_reported_if_the_lock_is_or_can_be_released(more):
    assert not unreleased(REFERENCE_LEAK.replace("MORE", more))


def test_parking_as_election_leader_is_not_reported():
    code = REFERENCE_LEAK.replace("NewMutex", "NewElection").replace(
        "Lock(ctx", 'Campaign(ctx, "a"'
    )

    assert not unreleased(code.replace("MORE", ""))


@pytest.mark.parametrize(
    "code",
    [
        MAP.replace("BODY", "delete(locks, id)"),
        MAP.replace("BODY", "if _, ok := locks[id]; ok { delete(locks, id) }"),
        WITH_GLOBAL_SESSION.replace("BODY", "delete(locks, id)"),
        IN_A_FIELD.replace("BODY", "delete(t.locks, id)"),
    ],
    ids=["global", "checked first", "global session", "field"],
)
def test_lock_in_a_map_whose_entry_is_only_deleted_is_reported(code):
    (finding,) = unreleased(code)

    assert finding.cause is Cause.DROPPED
    assert "delete(" in (HEAD + code).splitlines()[finding.related[0].place.line - 1]


@pytest.mark.parametrize(
    "body",
    [
        "locks[id].Unlock(ctx); delete(locks, id)",
        "if m, ok := locks[id]; ok { m.Unlock(ctx) }; delete(locks, id)",
        "for key, m := range locks { m.Unlock(ctx); delete(locks, key) }",
        "other.Free(locks[id]); delete(locks, id)",
        "sessions[id].Close(); delete(locks, id)",
        "client.Delete(ctx, locks[id].Key()); delete(locks, id)",
        "log.Print(id)",
    ],
)
def test_lock_in_a_map_is_not_reported_if_it_may_be_released_or_is_never_dropped(body):
    assert not unreleased(MAP.replace("BODY", body))


def test_exported_map_is_not_reported():
    assert not unreleased(MAP.replace("BODY", "delete(locks, id)").replace("locks", "Locks"))
