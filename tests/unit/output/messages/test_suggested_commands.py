"""The commands that a report suggests, and their shell quoting."""

import shlex

import pytest
from msgspec.structs import replace

from lockdoctor.cli import main
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.revoke.selection import build_selection
from lockdoctor.core.locks.locks import Basis, Kind, Recipe
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.output.messages.finding_commands import suggest_commands
from lockdoctor.output.messages.suggested_commands import (
    DEFAULT_MAX_TARGETS,
    add_connection_flags,
    revoke_command,
)
from tests.support.factories.report_examples import a_deadlock, an_eternal_lock, leaked_sessions
from tests.support.factories.reports import a_finding, a_key, a_lock, a_lock_report, a_verdict

INSPECT = "etcdctl lease timetolive --keys 32698f1c0a1b2c3d"


def _lines(finding: Finding) -> list[str]:
    return [line for step in suggest_commands(finding) for line in step.lines]


REVOKE = "lockdoctor revoke"
NAME = a_lock().name.decode()


def test_leak_suggests_inspecting_then_revoking() -> None:
    leak = a_lock_report()
    limited = replace(leak, max_hold_s=90.0)
    suspected = a_lock_report(None, a_verdict(VerdictKind.SUSPECTED_LEAK))

    assert _lines(a_finding(leak)) == [INSPECT, f"{REVOKE} {NAME}"]
    assert _lines(a_finding(limited))[1] == f"{REVOKE} {NAME}"  # its config has the limit
    assert _lines(a_finding(suspected))[1] == f"{REVOKE} {NAME}"
    assert [step.is_revoke for step in suggest_commands(a_finding(leak))] == [False, True]


def test_leaseless_key_is_selected_with_lock_key() -> None:
    assert _lines(a_finding(an_eternal_lock(b"-it's"))) == [
        """etcdctl get -w json -- '-it'"'"'s'""",
        f"""{REVOKE} --lock-key '-it'"'"'s'""",
    ]


def test_key_with_nul_is_passed_in_hex() -> None:
    """NUL terminates an argument, so a truncated key would be deleted instead."""
    assert _lines(a_finding(an_eternal_lock(b"a\x00b"))) == [f"{REVOKE} --lock-key-hex 610062"]


def test_key_that_may_be_data_gets_no_revoke_command() -> None:
    bare = a_key(b"data", lease_id=0)
    for key in (bare, a_key(b"data")):
        own = a_lock(b"data", holder=key, kind=Kind.UNKNOWN, recipe=Recipe.LEASED_KEY)
        blocked = a_lock(b"x", holder=key, foreign_holder=True, foreign_kind=Kind.REGISTRATION)
        for lock in (own, blocked):
            for kind in VerdictKind:
                report = a_lock_report(lock, a_verdict(kind, lock=lock))
                (line,) = _lines(a_finding(report))

                inspect_prefix = (
                    "etcdctl get -w json --" if key is bare else "etcdctl lease timetolive --keys"
                )
                assert line.startswith(inspect_prefix)


def test_configured_kind_is_repeated_in_the_revoke_command() -> None:
    """Without --kind, `revoke` would not recognize the key as a lock."""
    lock = a_lock(b"x", holder=a_key(b"x"), recipe=Recipe.SINGLE_KEY, basis=Basis.POLICY)

    assert _lines(a_finding(a_lock_report(lock, a_verdict(lock=lock))))[-1] == (
        f"{REVOKE} x --kind lock"
    )


@pytest.mark.parametrize("prefix", [b"", b"/a b/", b"-x", b"a\x00", b"\xff"])
def test_suggested_commands_parse(prefix: bytes) -> None:
    for lock in (a_lock_report(prefix=prefix), an_eternal_lock(b"-it's"), an_eternal_lock(b"\x00")):
        *_, line = _lines(a_finding(lock))
        if "$'" not in line:  # shlex cannot parse ANSI-C quoting
            assert callable(main._parse(shlex.split(line)[1:]))


@pytest.mark.parametrize(
    "kind", [VerdictKind.BLOCKED_QUEUE, VerdictKind.LATE_RENEWAL, VerdictKind.LONG_TTL]
)
def test_possibly_active_holder_gets_no_revoke_command(kind: VerdictKind) -> None:
    lock = a_lock(waiters=1)
    verdict = a_verdict(
        kind, lock=lock, key=lock.waiters[0].key, leases=(lock.waiters[0].lease_id,)
    )

    assert _lines(a_finding(a_lock_report(lock, verdict))) == [INSPECT]


def test_deadlock_suggests_no_lease_to_revoke() -> None:
    deadlock, *others = a_deadlock().located_findings
    (stuck,) = (finding for finding in others if not finding.cycle)

    assert _lines(deadlock) == [
        "etcdctl lease timetolive --keys 00000000000000b1",
        "etcdctl lease timetolive --keys 00000000000000b2",
    ]
    assert _lines(stuck)[-1] == "lockdoctor revoke /my-lock/c"


def test_negative_lease_id_follows_a_double_dash() -> None:
    """A client may choose any 64-bit ID, and etcdctl would parse its minus sign as a flag."""
    lock = a_lock(holder=a_key(lease_id=-5))

    assert _lines(a_finding(a_lock_report(lock))) == [
        "etcdctl lease timetolive --keys -- -000000000000005",
        f"{REVOKE} {NAME}",
    ]
    assert revoke_command(NO_USER_FLAGS, [-5], {"--dry-run": True}) == (
        f"{REVOKE} --dry-run -- -000000000000005"
    )


@pytest.mark.parametrize("kind", [VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP])
def test_session_leak_suggests_only_counting_leases(kind: VerdictKind) -> None:
    """Some of the keyless leases may belong to a healthy pool."""
    verdict = replace(leaked_sessions(40), kind=kind)

    assert _lines(Finding(verdict, None)) == ["etcdctl lease list | head -n 1"]


def test_revoke_command_keeps_user_flags_but_drops_yes() -> None:
    user_flags = UserFlags(("--cluster", "lab"), limits=("--max-hold", "5m"))
    flags = {"--how": "quarantine", "--dry-run": True, "--yes": True}

    assert revoke_command(user_flags, [b"job"], flags) == (
        f"{REVOKE} job --max-hold 5m --how quarantine --dry-run --cluster lab"
    )


@pytest.mark.parametrize(
    ("count", "flags", "expected"),
    [(10, {}, ""), (32, {}, " --max 32"), (32, {"--max": 5}, " --max 5")],
)
def test_revoke_command_raises_max_unless_the_user_set_it(count, flags, expected) -> None:
    line = revoke_command(NO_USER_FLAGS, flags=flags, prefixes=[b"/a/"], count=count)

    assert line == f"{REVOKE} --prefix /a/{expected}"
    assert build_selection(RevokeFlags()).max_targets == DEFAULT_MAX_TARGETS


@pytest.mark.parametrize(
    ("line", "completed"),
    [
        ("lockdoctor revoke --undo 1a", "lockdoctor revoke --config 'my file' --undo 1a"),
        ("etcdctl lease revoke 1a", "ETCDCTL_ENDPOINTS=a:1,b:2 etcdctl lease revoke 1a"),
        ("# no command", "# no command"),
    ],
)
def test_command_is_completed_with_connection_flags(line: str, completed: str) -> None:
    user_flags = UserFlags(("--config", "my file"), ("--endpoints", "a:1,b:2"))

    assert add_connection_flags(line, user_flags) == completed
    assert add_connection_flags(line, NO_USER_FLAGS) == line


def test_every_command_of_a_finding_gets_connection_flags() -> None:
    user_flags = UserFlags(("--cluster", "lab"), ("--endpoints", "a:1"))
    lines = [
        line
        for step in suggest_commands(a_finding(a_lock_report()), user_flags)
        for line in step.lines
    ]

    assert lines == [
        f"ETCDCTL_ENDPOINTS=a:1 {INSPECT}",
        f"{REVOKE} {NAME} --cluster lab",
    ]
