"""A finding and a plan name the limit that lost."""

import pytest

from lockdoctor.core.analysis.limit_source import find_limit_source
from lockdoctor.core.evidence.holds import LimitSource
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope

PREFIX = ConfigTable(b"/locks/export", {"max_hold_s": 21600.0})
PATTERN = ConfigTable(b"/locks/*", {"max_hold_s": 600.0}, scope=Scope.PATTERN)
NAME = ConfigTable(b"/locks/export", {"max_hold_s": 60.0}, scope=Scope.NAME)


@pytest.mark.parametrize(
    ("tables", "flags", "source"),
    [
        ((PREFIX, PATTERN), {}, LimitSource("[[lock]]", "[[prefix]]", 21600.0)),
        ((PREFIX, PATTERN), {"max_hold_s": 5.0}, LimitSource("[[lock]]", "[[prefix]]", 21600.0)),
        ((PATTERN, NAME), {}, LimitSource("[[lock]]", "[[lock]]", 600.0)),
        ((ConfigTable(b"/", {"max_hold_s": 5.0}), PATTERN), {}, LimitSource("[[lock]]")),
        ((), {}, None),
    ],
)
def test_longer_limit_of_another_table_is_named_and_a_shorter_one_is_not(tables, flags, source):
    assert find_limit_source(Policy(tables=tables, overrides=flags), b"/locks/export") == source
