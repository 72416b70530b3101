"""
The commands that `revoke` suggests, built from the flags that the user gave.

A suggestion changes only the flags that it has to. It never contains --yes, so it prints its own
plan and asks, and it never selects a key that might be data.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from pathlib import Path

from msgspec import Struct

from lockdoctor.analysis.notes import NO_USER_FLAGS, UserFlags
from lockdoctor.locks.durations import format_duration
from lockdoctor.options.cluster import from_hex, prefixes
from lockdoctor.output.messages.suggested_commands import (
    Flags,
    FlagValue,
    Target,
    command,
    revoke_command,
    scan_command,
)
from lockdoctor.remediation.plan import refusals
from lockdoctor.remediation.plan.model import LeftAlone, Refusal, RevokePlan
from lockdoctor.remediation.revoke_options import RevokeFlags

MAX_NAMED = 10
"""The most keys that one suggestion names."""

_DEFAULTS = RevokeFlags()

_FLAG_NAMES = {
    "sessions": "--sessions",
    "verdict": "--verdict",
    "min_held_s": "--min-held",
    "most": "--max",
    "how": "--how",
    "quarantine_s": "--quarantine-for",
    "even_if_healthy": "--force",
    "outside_keys": "--include-outside-keys",
    "most_keys": "--max-keys",
    "whole_prefix": "--whole-prefix",
    "dry_run": "--dry-run",
    "plan": "--plan",
    "verify_s": "--verify",
    "pause_s": "--pause",
    "continue_on_error": "--continue-on-error",
    "window_s": "--window",
    "timeout_s": "--timeout",
    "quiet": "--quiet",
    "history": "--history",
    "no_history": "--no-history",
    "pid": "--pid",
    "local": "--local",
}
"""The flags to repeat, by field. `UserFlags` has the connection, the journal and the limits."""

_HISTORY = ("--history", "--no-history")
_EXECUTION = ("--verify", "--pause", "--continue-on-error", *_HISTORY)
_NO_OTHER_TARGETS: Flags = {"--lock-key": None, "--sessions": None, "--whole-prefix": None}


class Commands(Struct, frozen=True):
    """Builds the follow-up commands of one run."""

    flags: RevokeFlags = _DEFAULTS
    given: UserFlags = NO_USER_FLAGS

    def allowing(self, refusal: Refusal) -> str | None:
        """Return the command that plans just this refused target; None if there is no safe one."""
        changes: dict[str, FlagValue] = {}
        if self.flags.whole_prefix:  # it stood in for --force
            changes["--force"] = True
        for reason in refusal.reasons:
            overrides = _overrides(reason)
            if overrides is None:
                return None
            changes |= overrides
        if isinstance(selectors := changes.get("--verdict"), list):
            # The lease's other holds may have needed the default, or the user's own --verdict.
            kept = (self.flags.verdict or ["leaked"]) if refusal.more_keys else []
            changes["--verdict"] = list(dict.fromkeys(map(str, (*kept, *selectors))))
        if refusal.key is None:
            return self._revoke({**_NO_OTHER_TARGETS, **changes}, [refusal.lease_id])
        # By key: the lease may hold other locks, and the name may have a new holder by then.
        keys = [refusal.key, *refusal.more_keys]
        return self._revoke({**_NO_OTHER_TARGETS, "--lock-key": keys, **changes}, count=1)

    def including(self, left_alone: Sequence[LeftAlone]) -> Iterator[str]:
        """Yield the commands that plan the locks that this run left alone."""
        by_status = [lock.status for lock in left_alone if not lock.needs_name]
        if by_status:
            yield self._revoke({"--verdict": sorted(set(by_status))}, count=len(by_status))
        if keys := [lock.key for lock in left_alone if lock.needs_name][:MAX_NAMED]:
            yield self._revoke({"--lock-key": keys, "--verdict": None}, count=len(keys))

    def beyond_max(self, total: int) -> str:
        """Return this command with a --max that covers every selected target."""
        return self._revoke({"--max": total}, [os.fsencode(word) for word in self.flags.target])

    def all_idle_sessions(self, total: int) -> str:
        """Return the command that plans every kept-alive keyless lease, and no lock."""
        return self._revoke({**_NO_OTHER_TARGETS, "--sessions": True, "--force": True}, count=total)

    def under_prefix(self, prefix: bytes) -> str:
        """Return this command for a prefix that the user gave as if it were a lock."""
        flags = {**self._repeated(), **_NO_OTHER_TARGETS, "--force": None}
        return revoke_command(self.given, (), flags, prefixes=[prefix])

    def from_plan(self, path: Path) -> str:
        """Return the command that executes a saved plan."""
        flags = {"--from-plan": os.fsencode(path), **self._only(_EXECUTION)}
        return command("revoke", self.given, (), flags)

    def undo(self, entry_id: str) -> str:
        """Return the command that undoes a quarantine."""
        return command("revoke", self.given, (), {"--undo": entry_id})

    def scan(self, plan: RevokePlan) -> str:
        """Return the scan that shows what became of a plan's locks."""
        # The queue of a lock named /my-lock/ is /my-lock//, which would look like a typo.
        scanned = [p[:-1] if p.endswith(b"//") and p.strip(b"/") else p for p in plan.prefixes]
        return scan_command(scanned, self.given.without("--journal"), self._only(_HISTORY))

    def _revoke(self, changes: Flags, targets: Sequence[Target] = (), *, count: int = 0) -> str:
        flags = {**self._repeated(), **changes}
        if count > self.flags.most:
            flags["--max"] = count
        scanned = prefixes(self.flags, ()) if self.flags.are_given else ()
        return revoke_command(self.given, targets, flags, prefixes=scanned)

    def _only(self, names: Sequence[str]) -> Flags:
        return {flag: value for flag, value in self._repeated().items() if flag in names}

    def _repeated(self) -> dict[str, FlagValue]:
        """Return the flags that differ from their defaults."""
        repeated: dict[str, FlagValue] = {"--lock-key": lock_keys(self.flags)}
        for field, flag in _FLAG_NAMES.items():
            value = getattr(self.flags, field)
            if value != getattr(_DEFAULTS, field):
                repeated[flag] = _flag_value(value)
        return repeated


def lock_keys(flags: RevokeFlags) -> list[bytes]:
    """Return the exact bytes of --lock-key and --lock-key-hex."""
    in_hex = (from_hex("--lock-key-hex", text) for text in flags.lock_key_hex)
    return [*map(os.fsencode, flags.lock_key), *in_hex]


def _flag_value(value: object) -> FlagValue:
    match value:
        case int():
            return value
        case float():
            return format_duration(value)
        case list():
            return [str(item) for item in value]
    return str(value)


def _overrides(reason: refusals.RefusalReason) -> Flags | None:
    """Return the flags that remove a reason; None if none does, or none is safe to suggest."""
    match reason:
        case refusals.NotJudged(selector=str(selector)):
            return {"--verdict": [selector]}
        case refusals.NotJudged() | refusals.HolderIsWaiting():
            return {"--force": True}
        case (
            refusals.TooManyKeys()
            | refusals.OutsideKeys()
            | refusals.UnjudgedKeys()
            | refusals.KeysUnseen()
            | refusals.QueuePositionLost()
        ):
            return {"--how": "release"}
        case refusals.NothingToRelease():
            return {"--how": None}
    return None
