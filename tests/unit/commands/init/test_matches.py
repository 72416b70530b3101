"""What `init` says about the other locks that a pattern covers."""

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.matches import Match, describe_matches
from lockdoctor.core.locks.policy import Limits


def test_free_locks_are_named_beside_one_that_is_held():
    job = Family(
        subject=b"/silo-*", names=frozenset({b"/silo-2"}), table=Limits(max_hold_s=8 * 3600)
    )
    matches = [Match(b"/silo-1", 90), Match(b"/silo-3", 90), Match(b"/silo-4", 0, is_held=True)]

    assert list(describe_matches(job, matches)) == [
        "The pattern /silo-* also covers these, and any later ones:",
        "  /silo-4, held now",
        "It also covers /silo-1 and /silo-3.",
    ]
