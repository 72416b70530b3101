"""The patterns for a lock match it, and none overrides another table unnoticed."""

import math
from itertools import product

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.commands.init.family import Family
from lockdoctor.commands.init.patterns import (
    build_warning_pattern,
    find_overridden_table,
    list_patterns,
)
from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.name_pattern import compile_name_pattern
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope

LONG = {"max_hold_s": 21600.0}


def pattern(text: bytes, limits=None) -> ConfigTable:
    return ConfigTable(text, limits or {"max_hold_s": 600.0}, scope=Scope.PATTERN)


def a_family(table: ConfigTable, member: bytes) -> Family:
    names = frozenset({member})
    return Family(subject=table.prefix, scope=table.scope, names=names, table=table.limits)


@pytest.mark.parametrize(
    ("table", "is_overridden"),
    [
        (ConfigTable(b"/locks/export", LONG), True),
        (ConfigTable(b"/locks/export/", LONG), True),
        (ConfigTable(b"/locks/export/all", LONG), False),
        (ConfigTable(b"/locks/export", {"max_ttl_s": 1.0}), False),
        (ConfigTable(b"/locks/", LONG), False),  # the family's own
        (ConfigTable(b"/locks/export", LONG, scope=Scope.NAME), False),
        (ConfigTable(b"/locks/export", {"critical_hold_s": 21600.0}, scope=Scope.NAME), True),
        (ConfigTable(b"/locks/export", {"kind": Kind.LOCK}, scope=Scope.NAME), True),
        (pattern(b"/*/*rt", LONG), True),
        (pattern(b"/locks/*rt", LONG), False),
    ],
)
def test_table_is_overridden_unless_it_wins_or_lies_elsewhere(table, is_overridden):
    family = a_family(pattern(b"/locks/*"), b"/locks/17")
    found = find_overridden_table(family, Policy(tables=(table,)))

    assert found == (table if is_overridden else None)


@pytest.mark.parametrize(
    ("limits", "is_overridden"),
    [({"suspect_after_s": math.inf}, True), (LONG, False), ({"max_wait_s": 60.0}, False)],
)
def test_warning_overrides_only_another_warning(limits, is_overridden):
    family = a_family(pattern(b"/locks/*", {"suspect_after_s": 120.0}), b"/locks/17")
    table = ConfigTable(b"/locks/export", limits)

    assert (find_overridden_table(family, Policy(tables=(table,))) is table) is is_overridden


@given(st.text("a1/:-.", max_size=12).map(str.encode))
def test_pattern_for_a_warning_matches_its_lock(name):
    assert compile_name_pattern(build_warning_pattern(name)).fullmatch(name)


NAMES = [bytes(name) for size in range(1, 6) for name in product(b"ab/", repeat=size)]
TEXTS = st.text("ab/*", min_size=1, max_size=4).map(str.encode)


@given(TEXTS, TEXTS, st.sampled_from(Scope))
def test_no_change_to_a_lock_of_another_table_goes_unnoticed(ours, theirs, scope):
    new, table, member = (
        pattern(ours),
        ConfigTable(theirs, LONG, scope=scope),
        ours.replace(b"*", b"1"),
    )
    before, after = Policy(tables=(table,)), Policy(tables=(table, new))
    is_changed = any(
        before.settings_for(name).tables and after.thresholds_for(name).max_hold_s == 600
        for name in NAMES
    )

    if is_changed and not before.settings_for(member).tables:
        assert find_overridden_table(a_family(new, member), before) == table


@pytest.mark.parametrize(
    ("name", "patterns"),
    [
        (b"dock/busy:north:gate2", b"dock/busy:north:gate* dock/busy:north:* dock/busy:* dock/*"),
        (b"/bins/north/b09", b"/bins/north/b* /bins/north/* /bins/*/*"),
        (b"/funds/fy27/audio", b"/funds/fy*/audio /funds/fy27/* /funds/*/*"),
        (b"/locks/export-acme", b"/locks/export-* /locks/*"),
        (b"/orders/9b1deb4d-3b7d-4bad-9bdd-2b0d7b3dcb6d", b"/orders/*"),
        (b"/tracks/east-*", b"/tracks/*"),
        (b"my-app:lock:a", b"my-app:lock:* my-app:*"),
        (b"/jobs/a/", b"/jobs/*/"),
        (b"/my-lock/", b""),
    ],
)
def test_patterns_replace_one_more_part_from_the_right(name, patterns):
    assert list_patterns(name) == patterns.split()


@given(st.sampled_from([b"/my-app/", b"app/"]), st.text("a1/:-.", max_size=12).map(str.encode))
def test_every_pattern_matches_its_lock_and_keeps_the_first_segment(first, rest):
    for text in list_patterns(first + rest):
        assert text.startswith(first)
        assert compile_name_pattern(text).fullmatch(first + rest)
