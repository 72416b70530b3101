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
from lockdoctor.output.messages.finding_steps import release_step
from lockdoctor.output.messages.repairs import list_repairs
from lockdoctor.output.messages.suggested_commands import (
    DEFAULT_MAX_TARGETS,
    etcdctl_command,
    revoke_command,
)
from tests.support.factories.report_examples import an_eternal_lock, leaked_sessions
from tests.support.factories.reports import (
    a_finding,
    a_key,
    a_lock,
    a_lock_report,
    a_report,
    a_verdict,
)


def _lines(finding: Finding, user_flags: UserFlags = NO_USER_FLAGS) -> list[str]:
    report = replace(a_report(), user_flags=user_flags)
    steps = *list_repairs(finding, user_flags), release_step(finding, report)
    return [step.command for step in steps if step]


COMPARE = "etcdctl endpoint hashkv --cluster"
REVOKE = "lockdoctor revoke"
NAME = a_lock().name.decode()


def test_leak_suggests_revoking_its_lock() -> None:
    leak = a_lock_report()
    limited = replace(leak, max_hold_s=90.0)
    suspected = a_lock_report(None, a_verdict(VerdictKind.SUSPECTED_LEAK))

    assert _lines(a_finding(leak)) == [f"{REVOKE} {NAME}"]
    assert _lines(a_finding(limited)) == [f"{REVOKE} {NAME}"]  # its config has the limit
    assert _lines(a_finding(suspected)) == [f"{REVOKE} {NAME}"]


def test_leaseless_key_is_selected_with_lock_key() -> None:
    assert _lines(a_finding(an_eternal_lock(b"-it's"))) == [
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

                assert set(_lines(a_finding(report))) <= {COMPARE}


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

    assert _lines(a_finding(a_lock_report(lock, verdict))) == []


def test_negative_lease_id_follows_a_double_dash() -> None:
    """A client may choose any 64-bit ID, and etcdctl would parse its minus sign as a flag."""
    lock = a_lock(holder=a_key(lease_id=-5))
    overdue = a_lock_report(lock, a_verdict(VerdictKind.OVERDUE, lock=lock))

    assert _lines(a_finding(overdue)) == ["etcdctl lease revoke -- -000000000000005"]
    assert revoke_command(NO_USER_FLAGS, [-5], {"--dry-run": True}) == (
        f"{REVOKE} --dry-run -- -000000000000005"
    )


@pytest.mark.parametrize("kind", [VerdictKind.LEAKED_SESSION, VerdictKind.SESSION_PILE_UP])
def test_session_leak_suggests_no_lease_to_revoke(kind: VerdictKind) -> None:
    """Some of the keyless leases may belong to a healthy pool."""
    verdict = replace(leaked_sessions(40), kind=kind)

    assert _lines(Finding(verdict, None)) == []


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


def test_etcdctl_command_is_completed_with_connection_flags() -> None:
    user_flags = UserFlags(("--config", "my file"), ("--endpoints", "a:1,b:2"))
    line = "etcdctl lease revoke 1a"

    assert etcdctl_command("lease revoke 1a", user_flags) == f"ETCDCTL_ENDPOINTS=a:1,b:2 {line}"
    assert etcdctl_command("lease revoke 1a", NO_USER_FLAGS) == line


def test_every_command_of_a_finding_gets_connection_flags() -> None:
    user_flags = UserFlags(("--cluster", "lab"), ("--endpoints", "a:1"))
    dangling = a_lock_report(None, a_verdict(VerdictKind.DANGLING))

    assert _lines(a_finding(a_lock_report()), user_flags) == [f"{REVOKE} {NAME} --cluster lab"]
    assert _lines(a_finding(dangling), user_flags)[0] == f"ETCDCTL_ENDPOINTS=a:1 {COMPARE}"
