"""Finding the line number of a key in a TOML document."""

import random

import pytest

from lockdoctor.config.toml_lines import find_line, tomllib

TEXT = '''\
# a comment with max_hold = "1s" in it
[connection]
endpoints = [
  "a:1",   # "pile_up" = 9

  "b:2",
]
user = """
[[prefix]]
"""

[[prefix]]
prefix = "/a/"
max_hold = "1s"

[[prefix]]
"max_hold" = "2s"
'''

NESTED = """\
clusters.one.user = "a"
clusters.two = { user = "b", cert = "c" }

[clusters . "three four"]
user = "d"
"""


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (("connection",), 2),
        (("connection", "endpoints"), 3),
        (("connection", "endpoints", 1), 3),
        (("connection", "user"), 8),
        (("prefix",), 12),
        (("prefix", 0, "prefix"), 13),
        (("prefix", 0, "max_hold"), 14),
        (("prefix", 1), 16),
        (("prefix", 1, "max_hold"), 17),
    ],
)
def test_line_is_found_despite_comments_and_multiline_values(
    path: tuple[str | int, ...], line: int
) -> None:
    assert find_line(TEXT, path) == line


@pytest.mark.parametrize(
    ("path", "line"),
    [
        (("clusters", "one", "user"), 1),
        (("clusters", "two"), 2),
        (("clusters", "two", "cert"), 2),
        (("clusters", "three four"), 4),
        (("clusters", "three four", "user"), 5),
    ],
)
def test_line_is_found_for_dotted_inline_and_quoted_keys(
    path: tuple[str | int, ...], line: int
) -> None:
    assert find_line(NESTED, path) == line


def test_line_is_found_without_trailing_newline() -> None:
    assert find_line("a = 1\nb = 2", ("b",)) == 2


VALUES = (
    *("1", '"a = [b # c"', "'d]\\'", '"\\" ["', '""', "''", "{ a = [1], b = '}' }"),
    *('"""\n[[t]]\nk = \\""" ""\n"""', "'''\n[t] \"\n'''''", '[ # ] "\n [1],\n {x = "="}\n]'),
)


@pytest.mark.parametrize("seed", range(30))
def test_line_is_found_for_every_statement_in_random_document(seed):
    rng = random.Random(seed)  # noqa: S311
    text, expected, table, tables = "", {}, (), 0
    for number in range(40):
        text += rng.choice(["", "\n", "  ", "# [x] = \"'\n"])
        line = text.count("\n") + 1
        name = rng.choice([f"k{number}", f"k{number} ]=.#"])
        key = f'"{name}"' if " " in name else name
        match rng.randrange(5):
            case 0:
                text, table, tables = f"{text}[[ t ]] # ]\n", ("t", tables), tables + 1
                expected[table] = line
            case 1 if tables:
                text, table = f"{text}[t.{key}]\n", ("t", tables - 1, name)
                expected[table] = line
            case _:
                text += f"{key} = {rng.choice(VALUES)}\n"
                expected[(*table, name)] = line

    assert tomllib.loads(text)
    assert {path: find_line(text, path) for path in expected} == expected
