"""Parsers for option values."""

import dataclasses

import pytest
import typer

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import LIMITS
from lockdoctor.options.cluster import LimitFlags
from lockdoctor.options.parsers import (
    argument,
    bool_option,
    choices,
    duration,
    option,
    option_group,
    positive_int,
)


def names(group: type) -> set[str]:
    return {field.name for field in dataclasses.fields(group)}


@option_group
class Order:
    """A group with a required argument, a list and a secret."""

    dish: str = argument("DISH", "What to order.")
    sides: list[str] = option("--side NAME", "A side dish; repeatable.", [])
    card: str | None = option("--card NUMBER", "The card to pay with.")


def test_option_group_fills_in_defaults_and_shares_no_list() -> None:
    Order(dish="soup").sides.append("bread")

    assert vars(Order(dish="stew")) == {"dish": "stew", "sides": [], "card": None}


def test_option_groups_are_equal_if_their_values_are() -> None:
    assert Order(dish="soup") == Order(dish="soup", sides=[])
    assert Order(dish="soup") != Order(dish="stew")


def test_option_group_has_no_hash_that_could_differ_between_equal_groups() -> None:
    with pytest.raises(TypeError, match="unhashable"):
        hash(Order(dish="soup"))


def test_option_group_rejects_a_missing_or_unknown_option() -> None:
    with pytest.raises(TypeError, match="needs a value for dish"):
        Order()
    with pytest.raises(TypeError, match="has no option drink"):
        Order(dish="soup", drink="tea")


def test_repr_of_an_option_group_shows_no_value() -> None:
    assert "hunter2" not in repr(Order(dish="soup", card="hunter2"))


def test_limit_flag_names_match_limit_fields() -> None:
    assert names(LimitFlags) == {name for name, limit in LIMITS.items() if limit.flag_help}


def test_unset_limits_are_omitted_but_zero_is_kept() -> None:
    assert LimitFlags().limits() == {}
    assert LimitFlags(max_hold_s=0.0, kind=Kind.LOCK).limits() == {
        "max_hold_s": 0,
        "kind": Kind.LOCK,
    }


def test_duration_is_converted_to_seconds_and_needs_unit() -> None:
    assert duration("1m") == 60
    assert duration(7.0) == 7
    with pytest.raises(typer.BadParameter, match="has no unit"):
        duration("60")


@pytest.mark.parametrize("text", ["0", "-1", "1.5", "x", ""])
def test_count_must_be_positive_integer(text: str) -> None:
    assert positive_int("1") == positive_int(1) == 1
    with pytest.raises(typer.BadParameter, match="is not a positive integer"):
        positive_int(text)


@pytest.mark.parametrize("text", ["1", "t", "T", "true", "True", "TRUE"])
def test_booleans_accept_same_forms_as_etcdctl(text: str) -> None:
    opposite = {"1": "0", "t": "f", "T": "F", "true": "false", "True": "False", "TRUE": "FALSE"}
    assert bool_option(text) is True
    assert bool_option(opposite[text]) is False
    with pytest.raises(typer.BadParameter, match="'yes' is not true or false"):
        bool_option("yes")


def test_choice_is_parsed_by_value_and_error_lists_choices() -> None:
    read = choices(Kind.LOCK, Kind.ELECTION)["parser"]

    assert read("lock") is Kind.LOCK
    with pytest.raises(typer.BadParameter, match="'ignore' is not one of: lock, election"):
        read("ignore")
