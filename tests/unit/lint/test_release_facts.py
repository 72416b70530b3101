"""Facts about a Go release that depend on its context, or on who closes its session."""

import pytest

from lockdoctor.lint.release_facts import Handling
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.source_map import map_source_sessions
from tests.support.lint.go_source import HEAD, OPEN, go

PLAIN, DEFERRED = "work()\nm.Unlock(context.Background())", "defer m.Unlock(ctx)\nwork()"
NEW_CONTEXT = "ctx, cancel := context.WithCancel(context.Background())"


def handling(after_lock, *, callers=""):
    code = go(
        """
        func count(ctx context.Context, s *concurrency.Session) error {
            m := concurrency.NewMutex(s, "/stock")
            if err := m.Lock(context.Background()); err != nil {
                return err
            }
            $after_lock
            return nil
        }
        """,
        after_lock=after_lock,
    )
    (site,) = map_source_sessions([Source("a.go", (HEAD + code + callers).encode())]).callers
    return site.release_fact.handling


def owner(body, name="job"):
    return f"func {name}(ctx context.Context) error {{\n{OPEN}{body}\nreturn nil\n}}\n"


CLOSES = owner("defer s.Close()\ncount(ctx, s)")
PASSES_ON = "func pass(ctx context.Context, t *concurrency.Session) { count(ctx, t) }\n"


@pytest.mark.parametrize("release", [PLAIN, DEFERRED])
@pytest.mark.parametrize("callers", [CLOSES, PASSES_ON + owner("defer s.Close()\npass(ctx, s)")])
def test_skipped_release_is_no_fact_if_the_caller_defers_close(release, callers):
    assert handling(release, callers=callers) is Handling.UNKNOWN


@pytest.mark.parametrize(
    ("release", "expected"), [(PLAIN, Handling.NOT_DEFERRED), (DEFERRED, Handling.CALLERS_CONTEXT)]
)
@pytest.mark.parametrize(
    "callers",
    [
        "",
        owner("count(ctx, s)\ns.Close()"),
        owner("if once {\ndefer s.Close()\n}\ncount(ctx, s)"),
        owner("defer s.Close()\nfor more() {\ncount(ctx, s)\n}"),
        owner("defer s.Close()\ngo count(ctx, s)\nserve()"),
        owner("defer s.Close()\nserve(func() { count(ctx, s) })"),
        CLOSES + owner("count(ctx, s)\ns.Close()", "other"),
    ],
    ids=["no caller", "not deferred", "sometimes", "loop", "goroutine", "handler", "one of two"],
)
def test_skipped_release_is_a_fact_if_the_session_may_last(release, expected, callers):
    assert handling(release, callers=callers) is expected


@pytest.mark.parametrize(
    "after_lock",
    [
        "defer m.Unlock(ctx)\ndefer cancel()",
        "defer m.Unlock(ctx)\nwork()\ncancel()",
        "cancel()\ndefer m.Unlock(ctx)",
        "defer func() {\ncancel()\nm.Unlock(ctx)\n}()",
    ],
)
def test_deferred_release_after_its_cancel_fails(after_lock):
    assert handling(f"{NEW_CONTEXT}\n{after_lock}") is Handling.CALLERS_CONTEXT


@pytest.mark.parametrize(
    "after_lock",
    [
        f"{NEW_CONTEXT}\ndefer cancel()\ndefer m.Unlock(ctx)",
        f"{NEW_CONTEXT}\ndefer m.Unlock(context.WithoutCancel(ctx))\ndefer cancel()",
        f"{NEW_CONTEXT}\ndefer func() {{\nm.Unlock(ctx)\ncancel()\n}}()",
        f"defer func() {{\n{NEW_CONTEXT}\ndefer cancel()\nm.Unlock(ctx)\n}}()",
        f"{NEW_CONTEXT}\ndefer s.Close()\ndefer m.Unlock(ctx)\ndefer cancel()",
    ],
)
def test_deferred_release_that_no_cancel_can_stop_is_deferred(after_lock):
    assert handling(after_lock) is Handling.DEFERRED
