"""Counting sessions, keepalives and waiters in a process's goroutines."""

import pytest

from lockdoctor.core.evidence.process_data import CallSite, Frame
from lockdoctor.processes.pprof.goroutines import (
    MAX_CALLERS,
    Stack,
    count_goroutines,
    is_keepalive_function,
)

PACKAGES = (
    "github.com/coreos/etcd/clientv3",
    "go.etcd.io/etcd/clientv3",
    "go.etcd.io/etcd/v3/clientv3",
    "go.etcd.io/etcd/client/v3",
    "go.etcd.io/etcd/client/v4",
    "github.com/acme/app/vendor/go.etcd.io/etcd/client/v3",
)


def stack(*functions: str, count: int = 1, **fields: int) -> Stack:
    """Return `count` goroutines with this call stack, innermost first."""
    frames = tuple(Frame(function, "x.go:1") for function in functions)
    return Stack(frames=frames, count=count, **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize("package", PACKAGES)
def test_goroutines_are_classified_for_every_client_package(package: str) -> None:
    lock = f"{package}/concurrency.(*Mutex).Lock"
    counts = count_goroutines(
        [
            stack("runtime.gopark", f"{package}/concurrency.NewSession.func1", count=5),
            stack(f"{package}.(*lessor).keepAliveCtxCloser", count=7),
            stack(f"{package}.(*lessor).recvKeepAliveLoop", count=2),
            stack(f"{package}.(*lessor).sendKeepAliveLoop", count=2),
            stack(f"{package}/concurrency.waitDeletes", lock, "main.work", count=3),
            stack(
                f"{package}/concurrency.waitDelete", f"{package}/concurrency.(*Election).Campaign"
            ),
        ]
    )

    assert (counts.goroutines, counts.sessions, counts.keepalives) == (20, 5, 7)
    assert (counts.clients, counts.lock_waiters, counts.candidates) == (2, 3, 1)
    assert counts.callers == (CallSite("Lock", Frame("main.work", "x.go:1"), 3),)


@pytest.mark.parametrize(
    "function",
    [
        "github.com/acme/clientv3/concurrency.NewSession.func1",
        "go.etcd.io/etcd/client/v3/concurrency.NewSession",
        "go.etcd.io/etcd/client/v3/concurrency.NewSessionPool.func1",
        "xgo.etcd.io/etcd/client/v3/concurrency.NewSession.func1",
        "go.etcd.io/etcd/server/v3/lease.(*lessor).keepAliveCtxCloser",
        "main.NewSession.func1",
        "",
    ],
)
def test_lookalike_functions_are_not_counted(function: str) -> None:
    counts = count_goroutines([stack(function)])

    assert (counts.goroutines, counts.sessions, counts.keepalives) == (1, 0, 0)


def test_lock_call_blocked_on_rpc_is_not_a_waiter() -> None:
    lock = "go.etcd.io/etcd/client/v3/concurrency.(*Mutex).Lock"

    assert count_goroutines([stack("google.golang.org/grpc.invoke", lock, "main.f")]).waiting == 0


@pytest.mark.parametrize(
    "inner", ["google.golang.org/protobuf/proto.Unmarshal", "main.traceRequests.func1"]
)
def test_waiter_in_a_request_is_named_by_its_caller(inner: str) -> None:
    package = "go.etcd.io/etcd/client/v3/concurrency"
    wait = (f"{package}.waitDeletes", f"{package}.(*Mutex).Lock", "main.work")
    counts = count_goroutines([stack(*wait), stack(inner, "google.golang.org/grpc.invoke", *wait)])

    assert counts.callers == (CallSite("Lock", Frame("main.work", "x.go:1"), 2),)
    assert [(group.frames[0].function, group.goroutines) for group in counts.in_lock] == [
        ("main.work", 2)
    ]


def test_only_most_frequent_callers_are_named() -> None:
    package = "go.etcd.io/etcd/client/v3/concurrency"
    wait = (f"{package}.waitDeletes", f"{package}.(*Mutex).Lock")
    counts = count_goroutines(stack(*wait, f"main.f{n}", count=1 + n // 4) for n in range(8))

    named = [(caller.frame.function, caller.goroutines) for caller in counts.callers]
    assert named == [("main.f4", 2), ("main.f5", 2), ("main.f6", 2)]
    assert len(named) == MAX_CALLERS


def test_exited_creator_is_unnamed_and_age_is_oldest_keepalive() -> None:
    package = "go.etcd.io/etcd/client/v3"
    counts = count_goroutines(
        [
            stack(
                f"{package}/concurrency.NewSession.func1", number=2, parent_number=1, blocked_s=0
            ),
            stack(f"{package}.(*lessor).keepAliveCtxCloser", number=3, blocked_s=60),
            stack(f"{package}.(*lessor).keepAliveCtxCloser", number=4, blocked_s=7200),
            stack("main.other", number=5, blocked_s=99_999),
        ]
    )

    assert (counts.callers, counts.oldest_keepalive_s) == ((), 7200)


def test_only_keepalive_ctx_closer_carries_a_lease_id() -> None:
    assert is_keepalive_function("go.etcd.io/etcd/client/v3.(*lessor).keepAliveCtxCloser")
    assert not is_keepalive_function("go.etcd.io/etcd/client/v3.(*lessor).keepAliveOnce")
