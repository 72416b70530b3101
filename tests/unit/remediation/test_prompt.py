"""The interactive confirmation prompt."""

import io

import pytest
from msgspec.structs import replace

from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.remediation.prompt import confirm_plan, confirm_restore
from tests.support.factories.plans import (
    a_plan,
    a_session_target,
    a_target,
    an_approved_hold,
    an_unleased_key,
    hostile_plan,
)

ORDERS = "/my-lock/orders"


def answered(plan, typed):
    """Return the confirmed targets, and what the user saw."""
    prompts = io.StringIO()
    confirmed = confirm_plan(plan, io.StringIO(typed), prompts)
    assert confirmed.offered == ()
    return confirmed.targets, prompts.getvalue()


def lock(name):
    return a_target(approved_holds=(an_approved_hold(name),))


@pytest.mark.parametrize("typed", ["", "\n", "y\n", "yes\n", "1\n", "/my-lock/order\n"])
def test_anything_but_the_lock_name_confirms_nothing(typed):
    targets, screen = answered(a_plan(), typed)

    assert targets == ()
    assert screen.endswith("Nothing was changed.\n")


def test_name_confirms_despite_surrounding_spaces():
    assert answered(a_plan(), f" {ORDERS} \n")[0] == a_plan().targets


@pytest.mark.parametrize(
    ("name", "typed", "is_confirmed"),
    [
        ("/shop/production/locks/holds/east", "holds/east", True),
        (f"/{'a' * 60}/holds/east", "holds/east", True),
        ("/shop/production/locks/holds/east", "s/east", False),
        ("/shop/production/locks/holds/east", "hol…east", False),
        ("/locks/y", "y", False),
        ("/locks/yes", "yes", False),
        ("/locks/no", "no", False),
    ],
)
def test_only_lock_is_confirmed_by_its_name_in_the_table(name, typed, is_confirmed):
    assert bool(answered(a_plan(lock(name.encode())), f"{typed}\n")[0]) is is_confirmed


@pytest.mark.parametrize(("typed", "is_confirmed"), [("a", True), ("b", False)])
def test_lease_with_several_locks_is_confirmed_only_by_the_one_in_the_question(typed, is_confirmed):
    target = a_target(approved_holds=(an_approved_hold(b"/l/a"), an_approved_hold(b"/l/b")))

    assert bool(answered(a_plan(target), f"{typed}\n")[0]) is is_confirmed


def test_ctrl_d_skips_the_remaining_questions():
    targets, screen = answered(a_plan(offered=(lock(b"/c"),)), "")

    assert (targets, "[1/2]" in screen, "[2/2]" in screen) == ((), True, False)


def test_several_leaks_are_confirmed_by_their_count():
    plan = a_plan(*[a_target()] * 12)

    assert answered(plan, "12\n")[0] == plan.targets
    assert answered(plan, "10\n")[0] == ()


@pytest.mark.parametrize(
    ("typed", "confirmed"),
    [
        ("2\n/c\n/d\n", "abcd"),
        ("2\n", "ab"),
        ("\n\n/d\n", "d"),
        ("4\n4\n4\n", ""),
        ("\n/d\n\n/c\n", ""),
        ("3\n2\n/x\n/c\nno\n", "abc"),  # a typo is asked again
        ("2\nq\n/c\n/d\n", "ab"),
        ("n\n/c\nQ\n/d\n", "c"),
    ],
)
def test_each_offer_needs_its_own_name(typed, confirmed):
    plan = a_plan(lock(b"/a"), lock(b"/b"), offered=(lock(b"/c"), lock(b"/d")))

    assert answered(plan, typed)[0] == tuple(lock(f"/{letter}".encode()) for letter in confirmed)


def test_offered_keyless_leases_share_one_question():
    plan = replace(a_plan(), targets=(), offered=(a_session_target(),) * 3)

    assert answered(plan, "3\n")[0] == plan.offered


def test_leaked_sessions_are_confirmed_apart_from_idle_ones():
    leaked = (replace(a_session_target(), verdict=VerdictKind.LEAKED_SESSION),) * 3
    idle = (replace(a_session_target(), verdict=VerdictKind.IDLE_SESSION),) * 20
    plan = replace(a_plan(), targets=(), offered=leaked + idle)

    assert answered(plan, "3\n\n")[0] == leaked


def test_ctrl_c_at_a_later_prompt_discards_earlier_answers():
    class Interrupted(io.StringIO):
        def readline(self, *_):
            if line := super().readline():
                return line
            raise KeyboardInterrupt

    prompts = io.StringIO()
    with pytest.raises(KeyboardInterrupt):
        confirm_plan(a_plan(offered=(lock(b"/c"),)), Interrupted(f"{ORDERS}\n"), prompts)

    assert prompts.getvalue().endswith("\nInterrupted. Nothing was changed.\n")


def test_invalid_utf8_answer_confirms_nothing():
    answers = io.TextIOWrapper(io.BytesIO(b"\xff\n"), "utf-8")

    assert confirm_plan(a_plan(), answers, io.StringIO()).targets == ()


@pytest.mark.parametrize(
    ("target", "answer"),
    [
        (lock(b"/" + b"x" * 70), "32698f1c0a1b2c3d"),
        (lock(b""), "32698f1c0a1b2c3d"),
        (lock(b"no"), "32698f1c0a1b2c3d"),
        (lock(b"/a "), "32698f1c0a1b2c3d"),
        (lock(b"/" + b"x" * 40), "/" + "x" * 40),
        (a_session_target(), "51"),
        (an_unleased_key(), "/my-lock/stale"),
    ],
)
def test_lease_id_replaces_a_name_that_cannot_be_typed(target, answer):
    targets, screen = answered(a_plan(target), f"{answer}\n")

    assert targets == (target,)
    assert answer in screen or len(answer) < 16  # the table may have elided a long one
    assert answered(a_plan(target), "\n")[0] == ()


def test_hostile_names_are_escaped():
    for target in hostile_plan().targets:
        assert answered(a_plan(target), "y\n")[1].replace("\n", "").isprintable()


def test_restore_confirms_one_key_by_name_and_several_by_count():
    keys = [an_approved_hold(name).hold for name in (b"/a", b"/" + b"x" * 70)]

    def confirms(keys, typed):
        return confirm_restore(keys, io.StringIO(f"{typed}\n"), io.StringIO())

    assert confirms(keys[:1], keys[0].key.decode())
    assert confirms(keys[1:], "1")
    assert confirms(keys, "2")
    assert not any(confirms(some, "y") for some in (keys, keys[:1], keys[1:]))
