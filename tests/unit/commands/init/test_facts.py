"""A question says whose holds were released."""

import pytest

from lockdoctor.commands.init.facts import list_facts
from lockdoctor.commands.init.family import Family
from lockdoctor.core.formatting import brief_name
from tests.support.factories.past_holds import a_past_hold

HOLDS = (a_past_hold(1), a_past_hold(2))
RELEASED = HOLDS[0].lock.name


@pytest.mark.parametrize(
    ("name", "fact"),
    [
        (b"/jobs/9", "Clients have released 2 locks similar to /jobs/9."),
        (RELEASED, f"{brief_name(RELEASED)} was released twice."),
    ],
)
def test_releases_of_similar_locks_are_not_attributed_to_the_lock(name, fact):
    family = Family(subject=name, names=frozenset({name}), holds=HOLDS)

    assert next(list_facts(family)) == fact
