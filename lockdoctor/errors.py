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
├── NotFoundError
├── ConfigError
│   └── InputError (InputMissingError, InputTooLargeError)
├── DemoError
└── OutputError

Each message is one sentence for the person on call: what failed, and what to try next.
An expected answer (a lease that is gone, a refused request) is a value, not an error.
"""

from __future__ import annotations

import shlex
import sys
from pathlib import Path


class LockdoctorError(Exception):
    """An error that lockdoctor can explain in one sentence."""


class ClusterError(LockdoctorError):
    """etcd could not be read."""


class ClusterUnreachableError(ClusterError):
    """No endpoint answered as an etcd member with a leader."""


class ClusterTimeoutError(ClusterError):
    """etcd did not answer within the deadline."""


class AccessDeniedError(ClusterError):
    """etcd refused the credentials, or the role may not read what was requested."""


class WrongClusterError(LockdoctorError):
    """
    A different etcd cluster has answered than at the start of the run, which ends the run.

    This is not a ClusterError, so that code that tolerates a missing answer does not catch it.
    """

    @classmethod
    def between(
        cls, endpoint: str, found: int, wanted: int, whose: str, more: str = ""
    ) -> WrongClusterError:
        """
        Return the error for two cluster IDs that differ.

        Args:
            whose: The owner of the expected ID, such as "this run".
            more: A further sentence for the message.
        """
        text = (
            f"{endpoint} belongs to etcd cluster {found:x}, but {whose} is for cluster {wanted:x}."
        )
        return cls(" ".join(filter(None, (text, more, f"Use endpoints of cluster {wanted:x}."))))

    @classmethod
    def replaced(cls) -> WrongClusterError:
        """Return the error for revisions that do not continue the earlier ones."""
        return cls(
            "etcd's data was replaced during the run, probably by a restore: its revisions do not"
            " continue the earlier ones. Run the command again."
        )


NO_ANSWER = (ClusterError, WrongClusterError)
"""
The errors that leave a step without an answer from its cluster.

Completed steps are still reported.
"""


class HistoryError(LockdoctorError):
    """The history of earlier runs could not be used."""


class HistoryBusyError(HistoryError):
    """Another run has locked the history file."""


class HistoryTooNewError(HistoryError):
    """The history file was written by a newer lockdoctor."""


class JournalError(LockdoctorError):
    """An action could not be written to the journal, or the journal could not be read."""


class FileRefusedError(LockdoctorError):
    """A file may not be written: it is not lockdoctor's, or its directory is missing."""


class ForeignHistoryError(HistoryError, FileRefusedError):
    """The file is not a history of lockdoctor's."""


class ForeignJournalError(JournalError, FileRefusedError):
    """The file is not a journal of lockdoctor's."""


class ProcessReadError(LockdoctorError):
    """A process or a member's metrics could not be read; the run continues."""

    http_status: int | None = None
    """The status of an HTTP answer that is not a success."""


class NotSentError(LockdoctorError):
    """A notification was not delivered. The text contains no secret from its URL."""


class NotFoundError(LockdoctorError):
    """What was named does not exist: a lease, key, lock, or an entry of a file."""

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
        Store what was found instead.

        Args:
            name: What was named.
            similar: The most similar name of a lock in the same directory.
            similar_leases: The live leases that the name might mean.
            is_prefix: Whether keys exist in the directory of this name.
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
        """Build the message, and keep the reason for callers that word their own."""
        super().__init__(f"Cannot read the {kind} {file}: {reason}. {advice}".rstrip())
        self.reason = reason


class InputMissingError(InputError):
    """An input file does not exist."""


class InputTooLargeError(InputError):
    """An input file is over the size limit of its kind."""


class DemoError(LockdoctorError):
    """The demo's etcd server could not be found or started."""


class OutputError(LockdoctorError):
    """A report could not be written."""


def install_extra(extra: str) -> str:
    """Return how to install an extra, with the tool that installed lockdoctor."""
    environment = Path(sys.prefix)
    command = "pipx install --force"
    if (environment / "uv-receipt.toml").exists():
        command = "uv tool install --reinstall"
    elif sys.prefix != sys.base_prefix and not (environment / "pipx_metadata.json").exists():
        command = f"{shlex.quote(sys.executable)} -m pip install"
    return f"In a checkout of lockdoctor, run `{command} '.[{extra}]'`"
