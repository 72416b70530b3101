"""A lasting watch of fixed worlds: all that it reports is true."""

from __future__ import annotations

import pytest

from lockdoctor.analysis.live_events import EventKind
from tests.simulation.events import OF_CLUSTER, OF_KEY, watched
from tests.simulation.scenes import SCENES
from tests.support.factories.live_states import CHANGES


def test_every_kind_of_event_has_a_predicate() -> None:
    """A new kind fails here until it has one."""
    assert {*OF_KEY, *OF_CLUSTER, *CHANGES} == set(EventKind)


@pytest.mark.slow
@pytest.mark.parametrize("name", SCENES)
def test_nothing_that_a_watch_reports_is_false(name: str) -> None:
    """Neither an event nor a sentence of its reports; `make audit-short` has worlds at random."""
    tally = watched(SCENES[name])

    assert tally.first_false == []
    assert tally.checked
