"""Terminal output of `journal restore`."""

from typing import Any

from lockdoctor.commands.journal.query import MAX_KEYS
from lockdoctor.commands.journal.restore import render_restore_plan, render_restore_result
from lockdoctor.core.locks.actions import Result
from lockdoctor.remediation.plan.journal_entry import Entry, EntryId
from lockdoctor.remediation.plan.model import (
    ActionResult,
    RestorePlan,
    RestoreSkipReason,
    SkippedKey,
)
from tests.support.factories.output import page
from tests.support.factories.reports import a_key, an_intent, an_outcome

CONFIG = a_key(b"/app/\x1b[31mconfig", value=b"v")
DONE = Entry(an_intent(keys=(CONFIG, a_key())), an_outcome())


def render_plan(*, will_act: bool = False, width: int = 80, **fields: Any) -> str:
    plan_fields = {"entry": DONE, "keys": (CONFIG,), "left": (), "ttl_s": None, **fields}
    return page(render_restore_plan(RestorePlan(**plan_fields), will_act=will_act), width)


def test_long_key_list_is_truncated_with_a_count() -> None:
    keys = tuple(a_key(b"/%d" % n) for n in range(MAX_KEYS + 1))

    assert "… and 1 more key\n" in render_plan(keys=keys)


def test_yes_is_suggested_only_when_it_would_restore_something() -> None:
    skipped = (SkippedKey(CONFIG, RestoreSkipReason.CUT),)

    assert "--yes" in render_plan()
    assert "--yes" not in render_plan(will_act=True)
    assert "--yes" not in render_plan(keys=(), left=skipped)


def test_only_flag_is_suggested_only_for_several_keys() -> None:
    assert "--only" not in render_plan(keys=(a_key(),))
    assert "--only" in render_plan(keys=(a_key(), CONFIG))


def test_control_characters_in_keys_and_errors_are_escaped() -> None:
    failed = ActionResult(
        target=RestorePlan(entry=DONE, keys=(CONFIG,), left=(), ttl_s=None),
        entry_id=EntryId("f00d"),
        result=Result.FAILED,
        skipped=(SkippedKey(CONFIG, RestoreSkipReason.REFUSED),),
        failure="no \x1banswer",
        unrecorded="no \x1broom",
        took_s=0.1,
    )
    for text in (render_plan(), page(render_restore_result(failed))):
        assert all(line.isprintable() for line in text.splitlines())
