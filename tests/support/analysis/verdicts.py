"""Picks verdicts from what the rules say about a lock."""

from lockdoctor.core.model.verdict import Verdict, VerdictKind
from lockdoctor.core.rules.diagnose import diagnose
from lockdoctor.core.rules.lock_context import LockContext


def state(context: LockContext) -> Verdict:
    """Return the lock's primary verdict."""
    return diagnose(context)[0]


def of_kind(context: LockContext, kind: VerdictKind) -> Verdict:
    """Return the only verdict of this kind."""
    (verdict,) = (candidate for candidate in diagnose(context) if candidate.kind is kind)
    return verdict
