"""Translating gRPC errors from etcd into lockdoctor errors."""

import grpc
import grpc.aio
import pytest

from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.errors import (
    AccessDeniedError,
    ClusterError,
    ClusterTimeoutError,
    ClusterUnreachableError,
)
from lockdoctor.etcd.connection.errors import (
    MAX_QUOTED_CHARS,
    LeaseNotFoundError,
    WriteOutcomeUnknownError,
    is_token_rejected,
    is_transient,
    needs_login,
    one_line,
    quote_key,
    read_denied_error,
    translate_error,
    translate_write_error,
)
from tests.support.etcd.errors import (
    ETCD,
    FULL,
    LEASE_NOT_FOUND,
    NOT_APPLIED,
    NOT_APPLIED_WITHOUT_STATUS,
    NOT_EXPECTED_FOR_WRITES,
    NOT_SENT,
    OUTCOME_UNKNOWN,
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
        (CODES.FAILED_PRECONDITION, "etcdserver: user name not found", AccessDeniedError, "CN"),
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
def test_grpc_error_maps_to_a_one_line_cluster_error(
    code: grpc.StatusCode, text: str, kind: type[ClusterError], says: str
) -> None:
    error = translate_error(failure(code, text), "read the keys", "a:2379")

    assert type(error) is kind
    assert says in str(error)
    assert "\n" not in str(error)


def classify_write_error(code: grpc.StatusCode, text: str) -> WriteOutcome | type[ClusterError]:
    """Return the outcome of a write that got this error, or the error type if it is definite."""
    error = translate_write_error(failure(code, text), "revoke the lease", "a:2379")
    assert "revoke the lease" in str(error)
    return error.outcome if isinstance(error, WriteOutcomeUnknownError) else type(error)


@pytest.mark.parametrize(("code", "text"), NOT_APPLIED)
def test_rejection_is_definite_only_with_its_grpc_status(code: grpc.StatusCode, text: str) -> None:
    """A proxy keeps only the text and may have sent the write earlier, so it must be verified."""
    assert isinstance(classify_write_error(code, ETCD + text), type)
    assert classify_write_error(CODES.UNKNOWN, ETCD + text) is WriteOutcome.ERROR


@pytest.mark.parametrize("text", NOT_APPLIED_WITHOUT_STATUS)
def test_rejection_without_a_status_needs_verification(text: str) -> None:
    """It is indistinguishable from an error passed through a proxy."""
    assert classify_write_error(CODES.UNKNOWN, text) is WriteOutcome.ERROR


@pytest.mark.parametrize("text", NOT_SENT)
def test_oversized_write_is_a_definite_failure(text: str) -> None:
    assert classify_write_error(CODES.RESOURCE_EXHAUSTED, text) is ClusterError


@pytest.mark.parametrize("code", [FULL[0], CODES.UNKNOWN])
def test_no_space_error_has_its_own_outcome(code: grpc.StatusCode) -> None:
    """The server may detect the quota before or after applying the write."""
    assert classify_write_error(code, ETCD + FULL[1]) is WriteOutcome.FULL


@pytest.mark.parametrize("code", [LEASE_NOT_FOUND[0], CODES.UNKNOWN])
def test_lease_not_found_is_definite_with_any_status(code: grpc.StatusCode) -> None:
    assert classify_write_error(code, ETCD + LEASE_NOT_FOUND[1]) is LeaseNotFoundError


@pytest.mark.parametrize(("code", "text"), OUTCOME_UNKNOWN)
def test_timeout_or_lost_connection_has_an_unclear_outcome(
    code: grpc.StatusCode, text: str
) -> None:
    assert classify_write_error(code, text) is WriteOutcome.UNCLEAR
    if text:
        assert classify_write_error(CODES.UNKNOWN, text) is WriteOutcome.UNCLEAR


@pytest.mark.parametrize(("code", "text"), NOT_EXPECTED_FOR_WRITES)
def test_unexpected_error_is_never_a_definite_failure(code: grpc.StatusCode, text: str) -> None:
    assert classify_write_error(code, ETCD + text) is WriteOutcome.ERROR
    assert classify_write_error(CODES.UNKNOWN, ETCD + text) is WriteOutcome.UNCLEAR


def test_invalid_or_stale_token_needs_a_refresh_but_missing_user_does_not() -> None:
    assert is_token_rejected(failure(CODES.UNAUTHENTICATED, "etcdserver: invalid auth token"))
    assert is_token_rejected(
        failure(CODES.INVALID_ARGUMENT, "etcdserver: revision of auth store is old")
    )
    assert not is_token_rejected(failure(CODES.INVALID_ARGUMENT, "etcdserver: user name is empty"))
    assert needs_login(failure(CODES.INVALID_ARGUMENT, "etcdserver: user name is empty"))


def test_leader_change_and_learner_errors_are_transient() -> None:
    assert is_transient(failure(CODES.UNAVAILABLE, "etcdserver: leader changed"))
    assert is_transient(failure(CODES.UNKNOWN, "not a primary lessor"))
    assert is_transient(
        failure(CODES.FAILED_PRECONDITION, "etcdserver: rpc not supported for learner")
    )
    assert not is_transient(failure(CODES.PERMISSION_DENIED, "etcdserver: permission denied"))


def test_watch_that_the_grpc_proxy_drops_is_transient() -> None:
    assert is_transient(failure(CODES.UNKNOWN, "context canceled"))
    assert not is_transient(failure(CODES.UNKNOWN, "etcdserver: permission denied"))


def test_stream_broken_during_a_write_is_transient() -> None:
    """The grpcio library reports this break as INTERNAL."""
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
                " Name a prefix that it may read, as in `--prefix /my-lock/`."
            ),
        ),
        (
            "ops",
            b"/",
            True,
            (
                "etcd user 'ops' may not read '/'."
                " Name a prefix that it may read, as in `--prefix /my-lock/`."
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
def test_permission_error_names_the_user_keys_and_grant_command(
    user: str | None, keys: bytes, sentence: str, *, is_prefix: bool
) -> None:
    assert str(read_denied_error(user, keys, is_prefix=is_prefix)) == sentence


def test_server_text_is_sanitized_to_one_short_line() -> None:
    assert one_line("etcdserver: a\n\x1b[31mb\t c\u2028") == "a [31mb c"
    assert len(one_line("x" * 10_000)) == MAX_QUOTED_CHARS


def test_printable_escapes_only_unprintable_bytes() -> None:
    assert quote_key("/löcks/a b".encode()) == "'/löcks/a b'"
    assert quote_key(b"\xff\x1b[31m\n") == r"'\xff\x1b[31m\n'"
