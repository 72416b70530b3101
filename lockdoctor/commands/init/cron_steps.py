"""Word the steps around the cron line: grants, whose login it has, and whether it is needed."""

import shlex
from collections.abc import Iterator
from pathlib import Path

from msgspec.structs import replace

from lockdoctor.commands.init.cron_line import Instruction
from lockdoctor.commands.init.login import USER_SETTINGS, Access
from lockdoctor.commands.init.plan import Line, Login, Plan, Setup
from lockdoctor.commands.init.scope import Prefixes, reaches
from lockdoctor.core.formatting import brief_name, safe
from lockdoctor.core.locks.policy import to_flag
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.suggested_commands import scan_command
from lockdoctor.runtime.program import name_program

EXTEND_LINE = "If your crontab already checks these locks, just add this --config to that line."


def list_grant_steps(plan: Plan, access: Access, user_flags: UserFlags) -> Iterator[Instruction]:
    """Yield the grants that cron lacks, and the command that then completes the setup."""
    for prefix in plan.grants:
        error = access.denied[prefix]
        advice = " Grant that, with its role as ROLE:" if error.grant else ""
        sentence = f"Cron will not check {_name(prefix)}: {safe(error.problem)}{advice}"
        # The command gets a line of its own, because a wrapped one cannot be pasted.
        yield Instruction(sentence, error.grant)
    if plan.grants:
        yield Instruction("Then run:", _build_init(plan.grants, plan.login, user_flags))


def list_existing_line_steps(
    setup: Setup, plan: Plan, file: Path, user_flags: UserFlags
) -> Iterator[Instruction]:
    """Yield how the checks that already read a named lock get its new settings."""
    is_read = any(reaches(setup.checked, prefix) for prefix in setup.scanned)
    if is_read and plan.line is not Line.WHOLE:
        sentence = "Your checks must read this file. If their cron line lacks this flag, add it:"
        yield Instruction(sentence, f"--config {shlex.quote(str(file.absolute()))}")
    if plan.line is Line.EXISTING:
        # A team's line may have its own user, for keys that the config's user may not read.
        login = plan.login if setup.denied.isdisjoint(plan.line_prefixes) else Login.THIS_RUN
        command = _build_init(plan.line_prefixes, login, user_flags)
        yield Instruction("If you have no cron line yet, this prints one:", command)


def list_line_caveats(setup: Setup, plan: Plan, *, has_file: bool) -> Iterator[Instruction]:
    """Yield when the printed line would repeat an existing one. `init` cannot see the crontab."""
    is_in_file = all(reaches(setup.saved or (), prefix) for prefix in plan.line_prefixes)
    shared = [prefix for prefix in setup.checked if prefix.startswith(plan.line_prefixes)]
    if plan.line is Line.NEW_LOCKS and is_in_file and not setup.is_new_file:
        yield Instruction(
            "A check that uses the file's prefixes now covers this. The line below is needed only"
            " if your existing line lists its own prefixes."
        )
    if shared and not may_extend_line(setup, plan, has_file=has_file):
        yield Instruction(
            f"A check has already read {_name(shared[0])}. Two lines that cover a lock both mail"
            " its leaks."
        )


def is_line_running(setup: Setup, plan: Plan) -> bool:
    """Return whether the history has just seen the check that the printed line would run."""
    # A line with only --config read the file's old prefixes, and now reads any that were added.
    reads_file = set(plan.line_prefixes) == set(setup.saved or ())
    scopes = [set(plan.line_prefixes), *([set(setup.configured)] if reads_file else [])]
    return not setup.is_new_file and any(set(seen) in scopes for seen in setup.just_checked)


def may_extend_line(setup: Setup, plan: Plan, *, has_file: bool) -> bool:
    """Return whether a line for these locks may exist already, and lack only the config file."""
    return plan.line is Line.WHOLE and has_file and bool(setup.is_new_file or setup.wider)


def _name(prefix: bytes) -> str:
    return brief_name(prefix) if prefix else "all keys"


def _build_init(prefixes: Prefixes, login: Login, user_flags: UserFlags) -> str:
    """Return an `init` command without this run's limits, or a login that cron must not get."""
    if login is Login.CONFIG:
        for name in USER_SETTINGS:
            user_flags = user_flags.without(to_flag(name))
    user_flags = replace(user_flags, limits=(), program=name_program())
    return scan_command(prefixes, user_flags, name="init")
