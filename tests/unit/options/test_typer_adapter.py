"""Dataclasses as option groups for Typer commands."""

import inspect
from dataclasses import dataclass
from itertools import pairwise
from typing import Any, ClassVar

import pytest
import typer

from lockdoctor.commands.check.options import CheckFlags
from lockdoctor.commands.revoke.options import RevokeFlags
from lockdoctor.commands.show.options import ShowFlags
from lockdoctor.options.parsers import option
from lockdoctor.options.run import ScanFlags
from lockdoctor.options.typer_adapter import SectionedCommand, to_typer_callback


@dataclass(frozen=True, kw_only=True)
class Fruit:
    """A group of options."""

    heading: ClassVar[str] = "Fruit in a bowl"
    apples: int = option("--apples", "Red ones.", 1)
    pears: list[str] = option("--pear", "Green ones.", [], rich_help_panel="Options")


@dataclass(frozen=True, kw_only=True)
class Bowl:
    """A second group of options."""

    wooden: bool = option("--wooden", "A bowl of wood.", False)


seen: list[tuple[Fruit, Bowl]] = []


def fill(fruit: Fruit, bowl: Bowl) -> int:
    """Fill the bowl."""
    seen.append((fruit, bowl))
    return fruit.apples


def parse(*argv: str) -> Any:
    app = typer.Typer(add_completion=False, rich_markup_mode=None)
    app.command("fill", cls=SectionedCommand)(to_typer_callback(fill))
    return typer.main.get_command(app).main(list(argv), "bowl", standalone_mode=False)


def test_parsing_fills_groups_and_defers_command() -> None:
    seen.clear()
    run_command = parse("--apples", "3", "--pear", "a", "--pear", "b", "--wooden")

    assert not seen
    assert run_command() == 3
    assert seen == [(Fruit(apples=3, pears=["a", "b"]), Bowl(wooden=True))]


def test_omitted_options_use_field_defaults() -> None:
    seen.clear()
    parse()()

    assert seen == [(Fruit(), Bowl())]


def test_help_groups_options_under_headings() -> None:
    command = typer.Typer(add_completion=False, rich_markup_mode=None)
    command.command("fill", cls=SectionedCommand)(to_typer_callback(fill))
    click_command = typer.main.get_command(command)
    text = click_command.get_help(click_command.make_context("bowl", [], resilient_parsing=True))

    assert "Fill the bowl." in text
    assert "Fruit in a bowl:\n  --apples" in text
    assert "Options:\n  --pear" in text


@pytest.mark.parametrize("flags", [ScanFlags, CheckFlags, ShowFlags, RevokeFlags])
def test_combined_groups_share_no_option(flags: type) -> None:
    """Only a subclass may redefine an option. Otherwise the first group would silently win."""
    owners: dict[str, list[type]] = {}
    for group in flags.__mro__:
        for name in set(inspect.get_annotations(group)) - {"heading"}:
            owners.setdefault(name, []).append(group)

    for name, groups in owners.items():
        assert all(issubclass(*pair) for pair in pairwise(groups)), name
