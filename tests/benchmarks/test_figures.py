"""Tests for spreads and ratios of repeated measurements."""

from tests.benchmarks.figures import Spread, ratios


def test_spread_of_unsorted_values_has_min_median_and_max() -> None:
    assert Spread.of([30.0, 10.0, 20.0]) == Spread(10.0, 20.0, 30.0)


def test_spread_formats_median_first_and_applies_spec_to_each_number() -> None:
    assert f"{Spread(1000.4, 2000.0, 3000.0):,.0f}" == "2,000 (1,000-3,000)"


def test_ratio_is_unaffected_by_uniformly_slow_repeat() -> None:
    rates = {"ours": [200.0, 20.0], "theirs": [100.0, 10.0]}
    assert ratios(rates, "ours") == {"theirs": Spread(2.0, 2.0, 2.0)}
