"""
The exceptions that lockdoctor raises on purpose.

LockdoctorError
├── ClusterError
│   ├── ClusterUnreachableError
│   ├── ClusterTimeoutError
│   └── AccessDeniedError
├── WrongClusterError
├── HistoryError
│   ├── HistoryBusyError
│   ├── HistoryTooNewError
│   └── ForeignHistoryError (also a FileRefusedError)
├── JournalError
│   └── ForeignJournalError (also a FileRefusedError)
├── FileRefusedError
├── ProcessReadError
├── NotSentError
├── NotFoundError
├── ConfigError
│   └── InputError (InputMissingError, InputTooLargeError)
├── DemoError
└── OutputError

Each message tells the person on call what failed and what to try next. An expected response
(the lease is gone, the request was refused) is returned as a value, not raised.
"""

import shlex
import sys
from pathlib import Path


class LockdoctorError(Exception):
    """The base class of expected errors, whose message is shown without a traceback."""


class ClusterError(LockdoctorError):
    """etcd could not be read."""


class ClusterUnreachableError(ClusterError):
    """No endpoint responded as an etcd member that has a leader."""


class ClusterTimeoutError(ClusterError):
    """etcd did not respond before the deadline."""


class AccessDeniedError(ClusterError):
    """etcd rejected the credentials, or the user's role lacks permission for the request."""

    def __init__(self, problem: str, *, grant: str = "") -> None:
        """Describe the problem. `grant` is the etcdctl command that solves it, if one is known."""
        super().__init__(f"{problem} Run: `{grant}`" if grant else problem)
        self.problem = problem
        self.grant = grant


class WrongClusterError(LockdoctorError):
    """
    A response came from a different etcd cluster than the run started with. This ends the run.

    It is deliberately not a ClusterError, so that code which tolerates a failed read does not
    swallow it.
    """

    @classmethod
    def for_mismatch(
        cls, endpoint: str, actual_id: int, expected_id: int, owner: str, detail: str = ""
    ) -> WrongClusterError:
        """
        Build the error for an endpoint with an unexpected cluster ID.

        Args:
            owner: What the expected ID belongs to, such as "this run".
            detail: An extra sentence for the message.
        """
        mismatch = (
            f"{endpoint} belongs to etcd cluster {actual_id:x},"
            f" but {owner} is for cluster {expected_id:x}."
        )
        advice = f"Use endpoints of cluster {expected_id:x}."
        return cls(" ".join(filter(None, (mismatch, detail, advice))))

    @classmethod
    def for_replaced_data(cls) -> WrongClusterError:
        """Build the error for a cluster whose data was replaced mid-run, as by a restore."""
        return cls(
            "etcd's data was replaced during the run, probably by a restore: its revisions do not"
            " continue the earlier ones. Run the command again."
        )


NO_RESPONSE_ERRORS = (ClusterError, WrongClusterError)
"""The errors after which a step has no usable response. Completed steps are still reported."""


class HistoryError(LockdoctorError):
    """The history, which stores earlier runs, could not be read or written."""


class HistoryBusyError(HistoryError):
    """Another run has locked the history file."""


class HistoryTooNewError(HistoryError):
    """The history file was written by a newer lockdoctor."""


class JournalError(LockdoctorError):
    """An action could not be written to the journal, or the journal could not be read."""


class FileRefusedError(LockdoctorError):
    """A file must not be written: it belongs to another program, or its directory is missing."""


class ForeignHistoryError(HistoryError, FileRefusedError):
    """The file exists, but is not a lockdoctor history."""


class ForeignJournalError(JournalError, FileRefusedError):
    """The file exists, but is not a lockdoctor journal."""


class ProcessReadError(LockdoctorError):
    """A process, dump, capture or HTTP endpoint could not be read. The run continues without it."""

    http_status: int | None = None
    """The status code, if the cause was an HTTP error response."""


class NotSentError(LockdoctorError):
    """A notification was not delivered. The message omits any secrets in the URL."""


class NotFoundError(LockdoctorError):
    """The lease, key, lock or file entry that the user asked for does not exist."""

    def __init__(
        self,
        message: str,
        name: bytes | None = None,
        similar: bytes | None = None,
        similar_leases: tuple[int, ...] = (),
        *,
        is_prefix: bool = False,
    ) -> None:
        """
        Store near matches, so that the error output can suggest them.

        Args:
            name: The name that the user asked for.
            similar: The closest lock name in the same directory.
            similar_leases: Live leases that the user may have meant.
            is_prefix: Whether there are keys under this name.
        """
        super().__init__(message)
        self.name = name
        self.similar = similar
        self.similar_leases = similar_leases
        self.is_prefix = is_prefix


class ConfigError(LockdoctorError):
    """A flag or a line of lockdoctor.toml is invalid."""


class InputError(ConfigError):
    """An input file cannot be read."""

    def __init__(self, kind: str, file: object, reason: str, advice: str = "") -> None:
        """Build the message, and keep `reason` for callers that write their own."""
        super().__init__(f"Cannot read the {kind} {file}: {reason}. {advice}".rstrip())
        self.reason = reason


class InputMissingError(InputError):
    """An input file does not exist."""


class InputTooLargeError(InputError):
    """An input file exceeds the size limit for its kind."""


class DemoError(LockdoctorError):
    """The demo's etcd server could not be found or started."""


class OutputError(LockdoctorError):
    """A report could not be written."""


def format_install_hint(extra: str) -> str:
    """Return instructions for installing an extra with the tool that installed lockdoctor."""
    environment = Path(sys.prefix)
    # pipx first reads the package with its own Python, which may be too old.
    command = f"pipx install --force --python {shlex.quote(str(Path(sys.executable).resolve()))}"
    if (environment / "uv-receipt.toml").exists():
        command = "uv tool install --reinstall"
    elif sys.prefix != sys.base_prefix and not (environment / "pipx_metadata.json").exists():
        command = f"{shlex.quote(sys.executable)} -m pip install"
    return f"In a checkout of lockdoctor, run `{command} '.[{extra}]'`"
