"""Tests for `show --explain-kind` when etcd is unreachable and only the key name is known."""

import json
from pathlib import Path

import pytest

from lockdoctor.cli.main import main

UNREACHABLE = ("--endpoints", "127.0.0.1:1", "--dial-timeout", "100ms")
KEY = "/jobs/mail/694d7aef9c2b3a01"


def document(capsys: pytest.CaptureFixture[str], *args: str) -> dict[str, object]:
    assert main(["show", KEY, "--explain-kind", "--format", "json", *UNREACHABLE, *args]) == 0
    explanation: dict[str, object] = json.loads(capsys.readouterr().out)
    return explanation


def test_unreachable_etcd_still_lists_matching_recipes_and_conditions(
    capsys: pytest.CaptureFixture[str],
) -> None:
    explanation = document(capsys)
    assert isinstance(explanation["recipes"], list)
    recipes = {recipe["name"]: recipe for recipe in explanation["recipes"]}

    assert (explanation["is_in_etcd"], explanation["kind"], explanation["taken_by"]) == (
        False,
        None,
        None,
    )
    assert "connection refused" in str(explanation["not_read"])
    assert recipes["mutex"]["outcome"] == "if"
    assert recipes["mutex"]["conditions"][0] == "the key has a lease"
    assert recipes["vitess"]["outcome"] == "pattern"


def test_custom_recipe_without_conditions_matches_first(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_text('[[recipe]]\nname = "jobs"\nmatch = "/jobs/{rest}"\nkind = "election"\n')
    explanation = document(capsys, "--config", str(file))
    assert isinstance(explanation["recipes"], list)

    assert explanation["taken_by"] == "jobs"
    assert explanation["recipes"][0]["kind_basis"] == "own-recipe"
    assert main(["show", KEY, "--explain-kind", *UNREACHABLE, "--config", str(file)]) == 0
    assert "Matches." in capsys.readouterr().out


def test_html_flag_is_rejected(capsys: pytest.CaptureFixture[str], tmp_path: Path) -> None:
    assert main(["show", KEY, "--explain-kind", "--html", str(tmp_path / "x.html")]) == 2
    assert "cannot be combined with --html" in capsys.readouterr().err


def test_zero_padded_key_has_its_conditions_described(
    capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    file = tmp_path / "lockdoctor.toml"
    file.write_text('[[lock]]\npattern = "/jobs/mail/*"\nmax_hold = "1h"\n')
    key = KEY.replace("/6", "/0")

    assert main(["show", key, "--explain-kind", *UNREACHABLE, "--config", str(file)]) == 0

    screen = " ".join(capsys.readouterr().out.split())
    assert "in hex with leading zeros" in screen
    assert "lockdoctor.toml does not name the keys" in screen
