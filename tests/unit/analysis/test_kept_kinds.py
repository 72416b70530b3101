"""Which keys keep their kind though another one is stated."""

from __future__ import annotations

from lockdoctor.analysis.notes import KindKept, kept_kinds
from lockdoctor.locks.locks import Basis, Kind, Lock, Recipe
from lockdoctor.locks.policy import Policy
from tests.support.factories.reports import a_key

LEADER = Lock(
    name=b"/service/shop/leader",
    recipe=Recipe("patroni"),
    kind=Kind.ELECTION,
    basis=Basis.LAYOUT,
    holder=a_key(b"/service/shop/leader", lease_id=7, value=b"pg2"),
)
POLICY = Policy(overrides={"kind": Kind.LOCK})


def test_a_key_of_a_known_kind_keeps_it() -> None:
    """The note counts the keys, and names one."""
    kept = KindKept(Kind.LOCK, Kind.ELECTION, keys=1, example=LEADER.name)

    assert list(kept_kinds([LEADER], POLICY)) == [kept]


def test_a_lock_that_is_gone_has_no_key_to_keep_its_kind() -> None:
    """A check reports for an hour that it was lost."""
    gone = Lock(name=LEADER.name, recipe=LEADER.recipe, kind=LEADER.kind, holder=None)

    assert list(kept_kinds([gone], POLICY)) == []
