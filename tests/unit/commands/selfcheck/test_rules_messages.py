"""Messages of `selfcheck`."""

from lockdoctor.commands.selfcheck.rules import BUG_EFFECTS
from lockdoctor.etcd.versions import LEASE_BUGS


def test_known_lease_bugs_and_their_messages_match() -> None:
    assert {bug.source for bug in LEASE_BUGS} == set(BUG_EFFECTS)
