"""Translate the flags of `revoke` into what it selects, and the scan that this needs."""

import math
import os
import sys

from msgspec.structs import replace

from lockdoctor.commands.revoke.next_commands import parse_lock_keys
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import try_parse_lease_id
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS, Caller
from lockdoctor.errors import ConfigError
from lockdoctor.options.cluster import list_configured_prefixes, select_prefixes
from lockdoctor.output.messages.suggested_commands import DEFAULT_MAX_TARGETS
from lockdoctor.output.status import BLOCKING, SUSPECT, kind_status
from lockdoctor.remediation.plan.model import (
    Selection,
)
from lockdoctor.scan.prepare import Run
from lockdoctor.scan.request import ScanRequest, Subject

_VERDICT_BY_FLAG_VALUE = {
    word: kind for kind in SELECTABLE_VERDICTS for word in (kind.value, kind_status(kind))
}
"""Maps the values of --verdict, both verdict names and statuses, to verdict kinds."""
_STATUS_BY_FLAG_VALUE = {
    SUSPECT: SUSPECT,
    BLOCKING: BLOCKING,
    VerdictKind.BLOCKED_QUEUE.value: BLOCKING,
}
"""The values of --verdict that select only the suspected leaks with a certain STATUS."""


def build_selection(flags: RevokeFlags, *, may_prompt: bool = False) -> Selection:
    """
    Translate the flags of `revoke` into a Selection.

    Args:
        may_prompt: Whether it prompts before it writes, and so may offer unconfirmed leaks.
    """
    if "" in flags.target or "" in flags.lock_key:
        raise ConfigError("A name is empty. Give the name of a lock, a key or a lease.")
    lease_by_argument = {argument: try_parse_lease_id(argument) for argument in flags.target}
    leases = tuple(
        (lease, os.fsencode(text)) for text, lease in lease_by_argument.items() if lease is not None
    )
    verdicts = frozenset(
        _VERDICT_BY_FLAG_VALUE[value]
        for value in flags.verdict
        if value not in _STATUS_BY_FLAG_VALUE
    )
    how = flags.how or (Action.REVOKE.value if flags.outside_keys else None)
    # A leak can leave thousands of sessions, and a person confirms them in groups.
    is_uncapped = may_prompt and flags.sessions and not flags.whole_prefix
    return Selection(
        action=Action(how) if how else None,
        leases=tuple(lease for lease, _ in leases),
        lease_arguments=leases,
        names=tuple(
            os.fsencode(text) for text, lease in lease_by_argument.items() if lease is None
        ),
        keys=tuple(parse_lock_keys(flags)),
        sessions=flags.sessions,
        verdicts=verdicts,
        statuses=frozenset(
            _STATUS_BY_FLAG_VALUE[value]
            for value in flags.verdict
            if value in _STATUS_BY_FLAG_VALUE
        ),
        caller=Caller.PROMPT if may_prompt else Caller.SCRIPT,
        min_held_s=flags.min_held_s,
        max_targets=flags.max_targets or (sys.maxsize if is_uncapped else DEFAULT_MAX_TARGETS),
        pids=frozenset(flags.pid if flags.sessions else ()),
        quarantine_s=max(1, math.ceil(flags.quarantine_s)),
        force=flags.force,
        outside_keys=flags.outside_keys,
        max_keys=flags.max_keys,
        whole_prefix=flags.whole_prefix,
    )


def build_revoke_scan_request(run: Run[RevokeFlags], selection: Selection) -> ScanRequest:
    """
    Build the request for the scan that precedes a plan.

    Named targets and --sessions do not need a prefix.
    """
    flags, config = run.flags, run.config
    policy = replace(
        run.policy,
        named_locks=frozenset(selection.names),
        named_keys=frozenset((*selection.keys, *selection.names)),
    )
    # A recent scan's keepalives may be reused only if a person confirms the plan. Scripts and
    # --sessions must observe a keepalive in this run.
    may_follow_up = run.may_follow_up and not (flags.yes or flags.plan or flags.sessions)
    window_s = flags.window_s
    # Without --how, a script must still watch: only that shows a holder's retries, and deleting
    # just the key of a deadlocked holder would let both jobs run.
    has_chosen = selection.action is not None or selection.caller is Caller.PROMPT
    is_forced = selection.is_named and selection.force and has_chosen
    if is_forced and flags.window is None and not (selection.min_held_s or selection.sessions):
        # --force needs no evidence, so do not wait for a keepalive
        window_s, may_follow_up = 0.0, True
    request = ScanRequest(
        policy=policy,
        window_s=window_s,
        addresses=run.history_addresses,
        mode=run.mode,
        may_follow_up=may_follow_up,
        is_script=selection.caller is Caller.SCRIPT,
    )
    if selection.is_named and not (flags.selects_keys or selection.sessions):
        subjects = (
            *(
                Subject(name=argument, lease_id=lease_id, may_be_gone=True)
                for lease_id, argument in selection.lease_arguments
            ),
            *(Subject(name=argument) for argument in selection.names),
            *(Subject(name=key, is_key=True) for key in selection.keys),
        )
        return replace(request, subjects=subjects)
    has_prefix = flags.selects_keys or list_configured_prefixes(config.tables)
    only_sessions = selection.sessions and not (selection.is_named or has_prefix)
    return replace(
        request,
        prefixes=() if only_sessions else select_prefixes(flags, config.tables),
        scans_sessions=selection.sessions or bool(selection.leases),
        decides_all_sessions=True,
        watches_lease_use=selection.sessions,
    )


def validate_flags(selection: Selection, flags: RevokeFlags) -> None:
    """Raise ConfigError for flags that contradict each other."""
    action = None if selection.action is Action.REVOKE else selection.action
    selects_targets = (
        replace(selection, caller=Caller.SCRIPT, action=action) != Selection() or flags.selects_keys
    )
    for flag, value in (("--from-plan", flags.from_plan), ("--undo", flags.undo)):
        if value is not None and selects_targets:
            raise ConfigError(f"{flag} has its own targets. Remove the flags that select targets.")
    if flags.undo is not None and (flags.from_plan or flags.plan or flags.dry_run):
        raise ConfigError("--undo has no plan. Remove --plan, --from-plan and --dry-run.")
    if flags.plan is not None and (flags.yes or flags.from_plan is not None):
        raise ConfigError("--plan only saves a plan. Execute it afterwards with --from-plan.")
    if selection.whole_prefix and not (flags.prefix or flags.prefix_hex):
        raise ConfigError("--whole-prefix needs --prefix on the command line.")
    if selection.whole_prefix and selection.is_named:
        raise ConfigError("--whole-prefix selects every lock. Remove it, or the named targets.")
