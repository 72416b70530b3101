"""What etcd says, in our own errors."""

from __future__ import annotations

import grpc
import grpc.aio
import pytest

from lockdoctor.errors import (
    AccessDeniedError,
    ClusterError,
    ClusterTimeoutError,
    ClusterUnreachableError,
)
from lockdoctor.etcd.connection.errors import (
    MAX_FOREIGN_TEXT,
    LeaseNotFoundError,
    WriteOutcomeUnknownError,
    is_transient,
    may_not_read,
    needs_token,
    needs_user,
    one_line,
    printable,
    translate,
    translate_write,
)
from lockdoctor.locks.actions import WriteOutcome
from tests.support.etcd.errors import (
    ETCD,
    FULL,
    LEASE_NOT_FOUND,
    NOT_APPLIED,
    NOT_APPLIED_WITHOUT_STATUS,
    NOT_SENT,
    OF_OTHER_REQUESTS,
    UNSETTLED,
)

CODES = grpc.StatusCode


def failure(code: grpc.StatusCode, text: str = "") -> grpc.aio.AioRpcError:
    return grpc.aio.AioRpcError(code, grpc.aio.Metadata(), grpc.aio.Metadata(), details=text)


@pytest.mark.parametrize(
    ("code", "text", "kind", "says"),
    [
        (
            CODES.PERMISSION_DENIED,
            "etcdserver: permission denied",
            AccessDeniedError,
            "not allowed",
        ),
        (CODES.INVALID_ARGUMENT, "etcdserver: user name is empty", AccessDeniedError, "--user"),
        (
            CODES.INVALID_ARGUMENT,
            "etcdserver: authentication failed, invalid user ID or password",
            AccessDeniedError,
            "--password",
        ),
        (CODES.DEADLINE_EXCEEDED, "Deadline Exceeded", ClusterTimeoutError, "timed out"),
        (CODES.UNAVAILABLE, "etcdserver: no leader", ClusterUnreachableError, "no leader"),
        (CODES.UNAVAILABLE, "Socket closed", ClusterUnreachableError, "Socket closed"),
        (CODES.RESOURCE_EXHAUSTED, "etcdserver: too many", ClusterError, "too many"),
        (CODES.INTERNAL, "", ClusterError, "internal"),
    ],
)
def test_each_failure_becomes_one_of_ours(
    code: grpc.StatusCode, text: str, kind: type[ClusterError], says: str
) -> None:
    """One sentence of the right kind, with the place and what was tried."""
    error = translate(failure(code, text), "read the keys", "a:2379")

    assert type(error) is kind
    assert says in str(error)
    assert "\n" not in str(error)


def proof(code: grpc.StatusCode, text: str) -> WriteOutcome | type[ClusterError]:
    """What an error proves of a write: how to find its outcome, or that it was not done."""
    error = translate_write(failure(code, text), "revoke the lease", "a:2379")
    assert "revoke the lease" in str(error)
    return error.effect if isinstance(error, WriteOutcomeUnknownError) else type(error)


@pytest.mark.parametrize(("code", "text"), NOT_APPLIED)
def test_a_refusal_is_certain_only_from_etcd_itself(code: grpc.StatusCode, text: str) -> None:
    """A proxy has only the text, and might have sent the write before: one reading shows it."""
    assert isinstance(proof(code, ETCD + text), type)
    assert proof(CODES.UNKNOWN, ETCD + text) is WriteOutcome.ERROR


@pytest.mark.parametrize("text", NOT_APPLIED_WITHOUT_STATUS)
def test_a_refusal_without_a_status_is_read_again(text: str) -> None:
    """It looks the same through a proxy."""
    assert proof(CODES.UNKNOWN, text) is WriteOutcome.ERROR


@pytest.mark.parametrize("text", NOT_SENT)
def test_a_write_that_is_too_large_is_not_done(text: str) -> None:
    """One of the two ends refuses it unread."""
    assert proof(CODES.RESOURCE_EXHAUSTED, text) is ClusterError


@pytest.mark.parametrize("code", [FULL[0], CODES.UNKNOWN])
def test_a_full_etcd_might_have_done_it(code: grpc.StatusCode) -> None:
    """It notices its size before a write, or after it."""
    assert proof(code, ETCD + FULL[1]) is WriteOutcome.FULL


@pytest.mark.parametrize("code", [LEASE_NOT_FOUND[0], CODES.UNKNOWN])
def test_a_missing_lease_is_no_failure(code: grpc.StatusCode) -> None:
    """It needs no further reading: there is no such lease."""
    assert proof(code, ETCD + LEASE_NOT_FOUND[1]) is LeaseNotFoundError


@pytest.mark.parametrize(("code", "text"), UNSETTLED)
def test_what_might_still_be_done_stays_open(code: grpc.StatusCode, text: str) -> None:
    """With its own status or a proxy's."""
    assert proof(code, text) is WriteOutcome.UNCLEAR
    if text:
        assert proof(CODES.UNKNOWN, text) is WriteOutcome.UNCLEAR


@pytest.mark.parametrize(("code", "text"), OF_OTHER_REQUESTS)
def test_an_unforeseen_error_proves_nothing(code: grpc.StatusCode, text: str) -> None:
    """Neither that a write was done nor that it was not."""
    assert proof(code, ETCD + text) is WriteOutcome.ERROR
    assert proof(CODES.UNKNOWN, ETCD + text) is WriteOutcome.UNCLEAR


def test_what_a_new_token_mends() -> None:
    """An expired token and one of before a change of roles; not a missing user."""
    assert needs_token(failure(CODES.UNAUTHENTICATED, "etcdserver: invalid auth token"))
    assert needs_token(failure(CODES.INVALID_ARGUMENT, "etcdserver: revision of auth store is old"))
    assert not needs_token(failure(CODES.INVALID_ARGUMENT, "etcdserver: user name is empty"))
    assert needs_user(failure(CODES.INVALID_ARGUMENT, "etcdserver: user name is empty"))


def test_what_another_member_may_answer_better() -> None:
    """A lost leader, an election, a learner; not a refusal."""
    assert is_transient(failure(CODES.UNAVAILABLE, "etcdserver: leader changed"))
    assert is_transient(failure(CODES.UNKNOWN, "not a primary lessor"))
    assert is_transient(
        failure(CODES.FAILED_PRECONDITION, "etcdserver: rpc not supported for learner")
    )
    assert not is_transient(failure(CODES.PERMISSION_DENIED, "etcdserver: permission denied"))


def test_a_stream_that_breaks_while_it_is_written_to() -> None:
    """A watch is opened again, though gRPC for Python calls this break an internal error."""
    assert is_transient(failure(CODES.INTERNAL, "Internal error from Core"))
    assert not is_transient(failure(CODES.INTERNAL, "Exception deserializing response!"))


@pytest.mark.parametrize(
    ("user", "keys", "is_prefix", "sentence"),
    [
        (
            "ops",
            b"/my-lock/",
            True,
            (
                "etcd user 'ops' may not read '/my-lock/'."
                " Run: `etcdctl role grant-permission ROLE read --prefix -- /my-lock/`"
            ),
        ),
        (
            None,
            b"/it's",
            False,
            (
                """This etcd user may not read '/it's'."""
                """ Run: `etcdctl role grant-permission ROLE read -- '/it'"'"'s'`"""
            ),
        ),
        (
            "ops",
            b"",
            True,
            (
                "etcd user 'ops' may not read all keys."
                " Run: `etcdctl role grant-permission ROLE read --prefix -- ''`"
            ),
        ),
        (
            "ops\x1b",
            b"\x00\xff",
            True,
            r"etcd user 'ops\x1b' may not read '\x00\xff'. Grant its role read access to it.",
        ),
    ],
)
def test_the_permission_that_is_wanted(
    user: str | None, keys: bytes, sentence: str, *, is_prefix: bool
) -> None:
    """The user, the keys and the command that grants it, where a command line can carry them."""
    assert str(may_not_read(user, keys, is_prefix=is_prefix)) == sentence


def test_foreign_text_stays_on_one_short_line() -> None:
    """A server cannot paint our terminal, nor fill it."""
    assert one_line("etcdserver: a\n\x1b[31mb\t c\u2028") == "a [31mb c"
    assert len(one_line("x" * 10_000)) == MAX_FOREIGN_TEXT


def test_keys_can_be_quoted() -> None:
    """Text as it is, everything else escaped."""
    assert printable("/löcks/a b".encode()) == "'/löcks/a b'"
    assert printable(b"\xff\x1b[31m\n") == r"'\xff\x1b[31m\n'"
