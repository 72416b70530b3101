"""
Build the follow-up commands that `revoke` suggests, from the flags that the user gave.

A suggestion changes only the flags that it has to. It never contains --yes, so the suggested
command shows its own plan and asks for confirmation. It never selects a key that may be data.
"""

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from msgspec import Struct
from msgspec.structs import replace

from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.durations import format_duration
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.policy import to_flag
from lockdoctor.core.model.history_rows import StoredScan
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.core.write_policy import reasons
from lockdoctor.options.cluster import LimitFlags, decode_hex_flag, select_prefixes
from lockdoctor.output.messages.suggested_commands import (
    DEFAULT_MAX_TARGETS,
    MAX_NAME_BYTES,
    Flags,
    FlagValue,
    Target,
    build_command,
    is_nameable,
    revoke_command,
    scan_command,
    show_name_command,
)
from lockdoctor.remediation.plan.model import ApprovedHold, Refusal, RevokePlan

MAX_NAMED_KEYS = 10
"""The maximum number of keys that one suggested command names."""

_DEFAULTS = RevokeFlags()

_REPEATED_FIELDS = (
    *("sessions", "verdict", "min_held_s", "max_targets", "how", "quarantine_s"),
    *("force", "outside_keys", "max_keys", "whole_prefix"),
    *("dry_run", "plan", "verify_s", "pause_s", "continue_on_error"),
    *("window_s", "timeout_s", "quiet", "history", "no_history", "pid", "local"),
)
"""
The fields of RevokeFlags that suggestions repeat.

The connection, journal and limit flags are not listed, because `UserFlags` has them.
"""

_IRREGULAR_FLAGS = {
    "max_targets": "--max",
    "quarantine_s": "--quarantine-for",
    "outside_keys": "--include-outside-keys",
}
"""The flags that are not named after their field."""

_HISTORY_FLAGS = ("--history", "--no-history")
_EXECUTION_FLAGS = ("--verify", "--pause", "--continue-on-error", *_HISTORY_FLAGS)
_END_SESSION_FLAGS = ("--max-keys", "--dry-run", "--local", *_HISTORY_FLAGS)
_NO_OTHER_TARGETS: Flags = {"--lock-key": None, "--sessions": None, "--whole-prefix": None}
"""Flag changes that drop every other way of selecting targets; None removes a flag."""


class RevokeSuggestions(Struct, frozen=True):
    """Builds the follow-up commands that one run of `revoke` suggests."""

    flags: RevokeFlags = _DEFAULTS
    user_flags: UserFlags = NO_USER_FLAGS

    def override_refusal(self, refusal: Refusal, how: Action | None = None) -> str | None:
        """Return a command that overrides a refusal for just that target; None if none is safe."""
        changes: dict[str, FlagValue] = {"--how": how.value} if how else {}
        # The new command names the target instead of using --whole-prefix. That flag had the effect
        # of --force, so add --force.
        if self.flags.whole_prefix:
            changes["--force"] = True
        for reason in refusal.reasons:
            overrides = reason.find_way_out().flags
            if overrides is None:
                return None
            changes |= overrides
        if isinstance(status := changes.get("--verdict"), str):
            # Keep the earlier --verdict values (or the default), because the other keys on the
            # lease were selected by them.
            kept = (self.flags.verdict or ["leaked"]) if refusal.more_keys else []
            changes["--verdict"] = list(dict.fromkeys((*kept, status)))
        keys = [] if refusal.key is None else [refusal.key, *refusal.more_keys]
        if not keys or max(map(len, keys)) > MAX_NAME_BYTES:
            flags = {**_NO_OTHER_TARGETS, **changes}
            return self._build_revoke(flags, [refusal.lease_id]) if refusal.lease_id else None
        # With --force, name the exact key. The lock's name could select a healthy new holder by the
        # time the user runs the command.
        is_forced = self.flags.force or "--force" in changes
        if (name := _find_name(refusal)) and not (is_forced or refusal.more_keys):
            return self._build_revoke({**_NO_OTHER_TARGETS, **changes}, [name])
        return self._build_revoke({**_NO_OTHER_TARGETS, "--lock-key": keys, **changes}, count=1)

    def ask_about(self, count: int) -> str:
        """Return this command as one that asks about each of `count` locks. Any may be a job."""
        flags = {**reasons.PROMPT_FLAGS, "--force": None, "--whole-prefix": None}
        return self._build_revoke(flags, count=count)

    def inspect_as_lock(self, refusal: Refusal) -> str | None:
        """Return the `show` command that gives a verdict on a named key of unknown kind."""
        is_named = self.flags.target or parse_lock_keys(self.flags)
        is_only_unknown = all(type(reason) is reasons.KindUnknown for reason in refusal.reasons)
        name = _find_name(refusal)
        if not (name and is_named and is_only_unknown and refusal.may_be_a_lock):
            return None
        flags = {"--kind": "lock", **self._pick_flags(_HISTORY_FLAGS)}
        return show_name_command(name, self.user_flags.without("--journal"), flags)

    def raise_max(self, total: int) -> str:
        """Return this command with a --max that covers every selected target."""
        return self._build_revoke({"--max": total}, list(map(os.fsencode, self.flags.target)))

    def end_session(self, name: bytes) -> str | None:
        """Return the command that asks to end a lock's session; None if it cannot be named."""
        # Without this run's prefixes and overrides: the lock may be outside those prefixes.
        flags = {"--how": Action.REVOKE.value, **self._pick_flags(_END_SESSION_FLAGS)}
        user_flags = self.user_flags.for_lock(name)
        return revoke_command(user_flags, [name], flags) if is_nameable(name) else None

    def journal(self) -> str:
        flags = {"--journal": os.fsencode(self.flags.journal)} if self.flags.journal else {}
        return build_command("journal", NO_USER_FLAGS, (), flags)

    def revoke_keyless_lease(self, lease_id: LeaseId) -> str:
        """Return the command that asks about a lease whose last key was just deleted."""
        user_flags = replace(self.user_flags, limits=NO_USER_FLAGS.limits)
        return revoke_command(user_flags, [lease_id], self._pick_flags(_HISTORY_FLAGS))

    def select_prefix(self, prefix: bytes) -> str:
        """Return this command with --prefix, for a prefix that the user named as a lock."""
        flags = {**self._flags_to_repeat(), **_NO_OTHER_TARGETS, "--force": None}
        return revoke_command(self.user_flags.for_other_keys(), (), flags, prefixes=[prefix])

    def execute_saved_plan(self, path: Path) -> str:
        flags = {"--from-plan": os.fsencode(path), **self._pick_flags(_EXECUTION_FLAGS)}
        return build_command("revoke", self.user_flags, (), flags)

    def undo(self, entry_id: str) -> str:
        return build_command("revoke", self.user_flags, (), {"--undo": entry_id})

    def check_result(self, plan: RevokePlan, last: StoredScan | None) -> list[str]:
        """
        Return the commands that check the plan's locks after they were freed.

        A suggested scan covers at least the prefixes of `last`, the last scan that this login could
        repeat. Otherwise an OK from the smaller scan would be mistaken for an all-clear.

        This run's --kind and limit flags are repeated only if they would apply to the same keys.
        """
        user_flags = self.user_flags.without("--journal")
        flags = self._pick_flags((*_HISTORY_FLAGS, "--local"))
        is_named = self._names_targets
        if last and all(prefix.startswith(last.prefixes) for prefix in plan.prefixes):
            limits: dict[str, Any] = {**last.limit_flags}
            if not is_named and all(prefix.startswith(plan.prefixes) for prefix in last.prefixes):
                limits |= self.flags.limits()
            user_flags = replace(user_flags, limits=format_limit_flags(LimitFlags(**limits)))
            return [scan_command(last.prefixes, user_flags, flags)]
        if not is_named:
            return [scan_command(plan.prefixes, user_flags, flags)]
        if self.flags.selects_keys:
            return [scan_command(plan.prefixes, user_flags.for_other_keys(), flags)]
        names = dict.fromkeys(
            hold.lock.name for target in plan.targets for hold in target.approved_holds
        )
        short = [
            name for name in names if name and len(name) <= MAX_NAME_BYTES and b"\0" not in name
        ]
        return [show_name_command(name, user_flags, flags) for name in short[:2]]

    def monitor(self, holds: Sequence[ApprovedHold], plan: RevokePlan) -> str | None:
        """Return the `init` command for freed and skipped locks; None if none can be named."""
        # A queue gets a trailing slash, so that /jobs/orders/ does not match /jobs/orders-archive.
        locks = dict.fromkeys(
            hold.lock.name.removesuffix(b"/") + b"/" if hold.has_queue else hold.lock.name
            for hold in holds
            if is_nameable(hold.lock.name)
        )
        if not locks:
            return None
        # Several locks get the step that `scan` prints. But --kind is only for the chosen keys.
        is_chosen = self._names_targets or "kind" in self.flags.limits()
        is_scan = len(locks) > len(plan.prefixes) and not is_chosen
        prefixes = plan.prefixes if is_scan else list(locks)[:MAX_NAMED_KEYS]
        user_flags, flags = self.user_flags.without("--journal"), self._pick_flags(_HISTORY_FLAGS)
        return scan_command(prefixes, user_flags, flags, name="init")

    @property
    def _names_targets(self) -> bool:
        return bool(self.flags.target or self.flags.from_plan or parse_lock_keys(self.flags))

    def _build_revoke(
        self, changes: Flags, targets: Sequence[Target] = (), *, count: int = 0
    ) -> str:
        """
        Return this run's `revoke` command with some flags changed.

        Args:
            count: How many targets the command should select; --max is raised to fit.
        """
        flags = {**self._flags_to_repeat(), **changes}
        if count > (self.flags.max_targets or DEFAULT_MAX_TARGETS):
            flags["--max"] = count
        scanned = select_prefixes(self.flags, ()) if self.flags.selects_keys else ()
        return revoke_command(self.user_flags, targets, flags, prefixes=scanned)

    def _pick_flags(self, names: Sequence[str]) -> Flags:
        """Return the flags in `names` that the user set to a non-default value."""
        return {flag: value for flag, value in self._flags_to_repeat().items() if flag in names}

    def _flags_to_repeat(self) -> dict[str, FlagValue]:
        """Return the flags to repeat in a suggestion: those that differ from their defaults."""
        repeated: dict[str, FlagValue] = {"--lock-key": parse_lock_keys(self.flags)}
        for field in _REPEATED_FIELDS:
            value = getattr(self.flags, field)
            if value != getattr(_DEFAULTS, field):
                repeated[_IRREGULAR_FLAGS.get(field) or to_flag(field)] = _format_flag_value(value)
        return repeated


def parse_lock_keys(flags: RevokeFlags) -> list[bytes]:
    """Return the keys named with --lock-key and --lock-key-hex, as bytes."""
    in_hex = (decode_hex_flag("--lock-key-hex", text) for text in flags.lock_key_hex)
    return [*map(os.fsencode, flags.lock_key), *in_hex]


def _find_name(target: Refusal) -> bytes | None:
    """Return the lock's name if it is a valid argument that selects only the target's key."""
    name = target.lock
    return name if name is not None and target.is_sole_holder and is_nameable(name) else None


def _format_flag_value(value: object) -> FlagValue:
    """Convert a parsed flag value back to its command-line form. Floats are durations."""
    match value:
        case int():
            return value
        case float():
            return format_duration(value)
        case list():
            return [str(item) for item in value]
    return str(value)
