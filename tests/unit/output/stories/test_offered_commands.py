"""An offered `revoke` selects only the intended keys, with the flags that protect the rest."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Basis, Kind, Recipe, Seniority
from lockdoctor.core.locks.policy import Scope
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.notes import SharedName, UnmatchedTable
from lockdoctor.core.report.user_flags import NO_USER_FLAGS, UserFlags
from lockdoctor.output.messages.finding_steps import release_step
from lockdoctor.output.messages.groups import group_locks
from lockdoctor.output.messages.incident_steps import point_to_show
from lockdoctor.output.messages.steps import MAX_STEP_CHARS
from lockdoctor.output.messages.suggested_commands import (
    MAX_NAME_BYTES,
    release_command,
    revoke_command,
)
from tests.support.factories.offers import (
    NOT_RENEWED,
    a_hold,
    a_leak,
    offered,
    with_lease_keys,
    with_lock,
    with_verdict,
)
from tests.support.factories.report_examples import a_deadlock
from tests.support.factories.reports import a_finding, a_key, a_report

FAMILY = [a_leak(f"job/{number}") for number in (1, 2, 3)]
EACH = "--prefix /l/"
LIMIT = UserFlags(limits=("--max-hold", "5m"))
MAILED = LIMIT.for_other_machine()
LONG_NAME = "n" * MAX_NAME_BYTES


def single_key(hold, **fields):
    """Turn a mutex into a lock that is only one key."""
    key = replace(hold.lock.holder, key=hold.lock.name)
    hold = with_lock(hold, holder=key, has_queue=False, recipe=Recipe.SINGLE_KEY, **fields)
    return with_verdict(hold, key=key.key)


def without_lease(hold):
    hold = with_lock(hold, holder=replace(hold.lock.holder, lease_id=0))
    return with_verdict(hold, kind=VerdictKind.ETERNAL_LOCK, leases=())


@pytest.mark.parametrize("keys", [(), (b"/l/job/1/7", b"/services/web")], ids=["hidden", "shared"])
def test_step_leaves_the_write_to_revoke_whatever_the_lease_has(keys):
    holds = [with_lease_keys(hold, *keys) for hold in FAMILY]

    assert (offered(*holds), offered(holds[0])) == ([EACH], ["/l/job/1"])


def test_kind_of_one_lock_is_not_applied_to_another():
    declared = single_key(a_leak("a"), basis=Basis.POLICY)

    assert (offered(declared), offered(declared, a_leak("b"))) == (["/l/a --kind lock"], [EACH])


@pytest.mark.parametrize("names", ["ab", "ba"])
def test_refused_lock_points_to_show_and_hides_no_other(names):
    holds, notes = list(map(a_leak, names)), (UnmatchedTable(Scope.NAME, b"/l/A", (b"/l/a",)),)
    report = a_report(*holds, notes=notes)

    (group,) = group_locks(report)

    assert point_to_show(group, report).command == "lockdoctor show /l/a"
    assert offered(*holds, notes=notes) == [EACH]


@pytest.mark.parametrize(
    "holds",
    [
        [a_leak("a")],
        [a_leak("a"), a_leak("b")],
        [a_hold("a", VerdictKind.EXPIRING, NOT_RENEWED)],
        a_deadlock().lock_groups,
    ],
)
def test_command_that_cannot_be_shortened_is_not_offered(holds):
    """A truncated command could lose the flags that select its cluster."""
    flags = UserFlags(("--endpoints", "e" * MAX_STEP_CHARS))

    assert offered(*holds)
    assert offered(*holds, user_flags=flags) == []


def test_step_for_a_single_leak_is_never_too_long_either():
    leak, flags = a_leak("a"), UserFlags(("--endpoints", "e" * MAX_STEP_CHARS))

    assert release_step(a_finding(leak), a_report(leak, user_flags=flags)) is None


LEAK = a_leak("a", lease_id=7)
OTHER_KEY = a_key(lock=b"/l/a", lease_id=8, create_revision=11)
KEY_LOCK = single_key(LEAK)
CLASH = SharedName(b"/elsewhere")


@pytest.mark.parametrize(
    ("hold", "notes", "command"),
    [
        (LEAK, (CLASH,), "/l/a"),
        (with_lock(LEAK, sharers=(OTHER_KEY,)), (), "--lock-key /l/a/7"),
        (
            with_lock(
                LEAK, foreign_holder=True, foreign_kind=Kind.LOCK, foreign_basis=Basis.LAYOUT
            ),
            (),
            "--lock-key /l/a/7",
        ),
        (KEY_LOCK, ("A recipe was skipped.",), "/l/a"),
        (KEY_LOCK, (CLASH,), "--lock-key /l/a"),
        (single_key(LEAK, basis=Basis.NAME), (CLASH,), "/l/a"),
        (with_lock(KEY_LOCK, name=b"/l"), (), "--lock-key /l/a"),
        (with_lease_keys(LEAK), (), "/l/a"),
        (a_leak(LONG_NAME, lease_id=7), (), f"{7:016x} --how release"),
        (with_lease_keys(a_leak(LONG_NAME), b"/l/other", b"/services/web"), (), None),
        (without_lease(a_leak(LONG_NAME)), (), None),
    ],
)
def test_argument_selects_exactly_the_leaked_key(hold, notes, command):
    assert offered(hold, notes=notes) == [command] * bool(command)


def test_longest_key_that_fits_is_selected_instead_of_its_lease():
    hold = single_key(a_leak(LONG_NAME[3:]))

    assert offered(hold, notes=(CLASH,)) == [f"--lock-key /l/{LONG_NAME[3:]}"]


def test_locks_that_no_argument_selects_are_reached_by_their_prefix():
    assert offered(*(with_lease_keys(a_leak(LONG_NAME + end)) for end in "ab")) == [EACH]


def test_waiter_without_a_lease_is_freed_instead_of_the_holder():
    waiter = a_key(b"/l/a/stale", lease_id=0, create_revision=11)
    hold = with_lock(a_hold("a", VerdictKind.ETERNAL_LOCK), waiters=(waiter,))

    assert offered(with_verdict(hold, key=waiter.key, leases=())) == ["--lock-key /l/a/stale"]


@pytest.mark.parametrize("hold", [with_lock(LEAK, seniority=Seniority.LATER), a_hold("leader")])
def test_possible_waiter_or_leader_has_no_command(hold):
    assert release_command(hold, NO_USER_FLAGS) is None


@pytest.mark.parametrize(
    ("hold", "user_flags", "command"),
    [
        (LEAK, LIMIT, "/l/a --max-hold 5m"),
        (LEAK, MAILED, "/l/a"),
        (a_leak("leader"), MAILED, "/l/leader"),
        (single_key(LEAK, basis=Basis.NAME), MAILED, "/l/a"),
        (single_key(a_leak("leader"), basis=Basis.NAME), MAILED, "/l/leader --max-hold 5m"),
        (replace(LEAK, is_stored=False), NO_USER_FLAGS, "/l/a"),
    ],
)
def test_limit_is_kept_unless_the_command_will_lack_the_history(hold, user_flags, command):
    assert offered(hold, user_flags=user_flags) == [command]


@pytest.mark.parametrize(
    ("user_flags", "is_stored", "command"),
    [
        (NO_USER_FLAGS, True, "/l/a"),
        (NO_USER_FLAGS, False, "/l/a --kind lock"),
        (MAILED, True, "/l/a --kind lock"),
    ],
)
def test_guessed_lock_gets_kind_only_if_revoke_lacks_the_evidence(user_flags, is_stored, command):
    hold = replace(single_key(LEAK, basis=Basis.SHORT_HOLDS), is_stored=is_stored)

    assert offered(hold, user_flags=user_flags) == [command]


def test_empty_prefix_is_written_as_all_keys():
    assert revoke_command(NO_USER_FLAGS, prefixes=[b""]) == "lockdoctor revoke --all-keys"
