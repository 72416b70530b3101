"""The note on keys whose recognized kind overrides the configured one."""

from lockdoctor.core.locks.locks import Basis, Kind, Lock, Recipe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.notes import KindNotApplied, find_unapplied_kinds
from tests.support.factories.reports import a_key

LEADER = Lock(
    name=b"/service/shop/leader",
    recipe=Recipe("patroni"),
    kind=Kind.ELECTION,
    basis=Basis.LAYOUT,
    holder=a_key(b"/service/shop/leader", lease_id=7, value=b"pg2"),
)
POLICY = Policy(overrides={"kind": Kind.LOCK})


def test_recognized_kind_overrides_the_configured_kind_with_a_note() -> None:
    kept = KindNotApplied(Kind.LOCK, Kind.ELECTION, key_count=1, example=LEADER.name)

    assert list(find_unapplied_kinds([LEADER], POLICY)) == [kept]


def test_lock_without_keys_gets_no_kind_note() -> None:
    """A lost lock stays in check reports for an hour after its key is gone."""
    gone = Lock(name=LEADER.name, recipe=LEADER.recipe, kind=LEADER.kind, holder=None)

    assert list(find_unapplied_kinds([gone], POLICY)) == []
