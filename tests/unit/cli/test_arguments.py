"""Command lines typed with the habits of etcdctl and kubectl."""

import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.cli.arguments import CommandLine, normalize
from lockdoctor.cli.main import ALIASES, COMMANDS, load_command, main


def normalized(words: list[str]) -> CommandLine:
    return normalize(words, COMMANDS | ALIASES, load_command)


@pytest.mark.parametrize(
    ("typed", "parsed"),
    [
        ("scan /a --window 0", "scan /a --window 0"),
        ("--endpoints a:1 scan /a", "scan --endpoints a:1 /a"),
        ("--endpoints=a:1 --user ops ls /a", "ls --endpoints=a:1 --user ops /a"),
        ("--cluster demo scan /a", "scan --cluster demo /a"),
        ("--insecure-skip-tls-verify scan /a", "scan --insecure-skip-tls-verify /a"),
        ("-o json scan /a", "scan -o json /a"),
        ("--cluster list journal restore e1", "journal restore --cluster list e1"),
        ("journal --cluster list restore e1", "journal restore --cluster list e1"),
        ("scan /a --json", "scan /a --format json"),
        ("--json history show /a", "history show --format json /a"),
        ("history --json", "history --format json"),
        ("scan --prefix --json", "scan --prefix --json"),
        ("scan /a --password -v", "scan /a --password -v"),
        ("show -- --json -v", "show -- --json -v"),
        ("guard -p /g/ go test -v", "guard -p /g/ -- go test -v"),
        ("guard -q pytest -q --debug --json", "guard -q -- pytest -q --debug --json"),
        ("guard go test -p 1 -count=1", "guard -- go test -p 1 -count=1"),
        ("guard make test --start-etcd --junit x", "guard -- make test --start-etcd --junit x"),
        ("guard cargo test -- --junit x", "guard -- cargo test -- --junit x"),
        ("guard -p /g/ -- make --junit x", "guard -p /g/ -- make --junit x"),
        ("--endpoints a:1 guard -p /g/ make", "guard --endpoints a:1 -p /g/ -- make"),
    ],
)
def test_command_comes_first_and_every_word_keeps_its_owner(typed: str, parsed: str) -> None:
    assert normalized(typed.split()) == (parsed.split(), set())


@pytest.mark.parametrize(
    ("typed", "parsed"),
    [
        ("-v scan /a", "scan /a"),
        ("scan /a -v", "scan /a"),
        ("history -v runs", "history runs"),
        ("guard -v go test -v", "guard -- go test -v"),
        ("-v --version", "--version"),
    ],
)
def test_global_flag_is_taken_from_anywhere(typed: str, parsed: str) -> None:
    assert normalized(typed.split()) == (parsed.split(), {"-v"})


WORDS = st.lists(
    st.sampled_from(
        ["guard", "journal", "restore", "scan", "", "-", "--", "-v", "--user", "--json", "a"]
    ),
    max_size=6,
)


@given(WORDS)
def test_words_after_the_separator_reach_the_child_unchanged(words: list[str]) -> None:
    assert normalized(["--user", "ops", "guard", "--", *words]).args[4:] == words


@given(WORDS)
def test_any_command_line_keeps_its_words_or_names_no_command(words: list[str]) -> None:
    args, flags = normalized(words)

    if args and args[0] in COMMANDS:
        assert {*words} - {"--json"} <= {*args, *flags}


@pytest.mark.parametrize(
    "line", ["--cluster demo check --bogus", "--bogus check", "-p /a check -x"]
)
def test_invalid_check_is_unknown_wherever_its_options_stand(
    line: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main([*line.split(), "--json"]) == 3
    assert "UNKNOWN" in json.dumps(json.loads(capsys.readouterr().out)).upper()
