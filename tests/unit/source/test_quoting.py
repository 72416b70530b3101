"""A quoted line shows its code and the string that matched, and nothing that may be a secret."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.source.quoting import MAX_QUOTE_CHARS, QuotedFile, is_program_source

NAME = b"/locks/a"


def quote(path, source, text=NAME):
    """Quote the first line that contains the lock's name."""
    line = next(n for n, line in enumerate(source.split("\n"), 1) if NAME.decode() in line)
    return QuotedFile(path, source.encode()).quote(line, text)


@pytest.mark.parametrize(
    ("path", "source", "expected"),
    [
        ("a.js", "  take('/locks/a', \"s3cret\"); // s3cret", "take('/locks/a', \"…\");"),
        ("a.js", "take(`/locks/a${id}`, `${user}:s3cret`)", "take(`/locks/a${id}`, `${user}…`)"),
        ("a.py", "lock('/locks/a', f'{host} s3cret')  # s3cret", "lock('/locks/a', f'{host}…')"),
        ("a.py", "lock('/locks/a', '{s3cret}', f'{{s3cret}}')", "lock('/locks/a', '…')"),
        ("a.py", "lock('/locks/a', f'{{s3cret}}')", "lock('/locks/a', f'…')"),
        ("a.js", "f(`/locks/a${env('T', 's3cret')}`)", "f(`/locks/a…`)"),
        ("a.py", 'f(f"/locks/a{tenant}?password=s3cret")', 'f(f"/locks/a{tenant}…")'),
        ("a.js", "f('/locks/a', /'/, 's3cret', /'/)", "f('/locks/a', /'…'/)"),
        ("a.py", 'x = """one\ns3cret""", "/locks/a"', '"…", "/locks/a"'),
        ("A.java", 'lock("/locks/a", /* s3cret */ "s3\\"cret");', 'lock("/locks/a", "…");'),
        ("a.go", 'f(`\\`, "/locks/a", `{s3cret}`)', 'f(`…`, "/locks/a", `…`)'),
        ("a.go", 'f("/locks/a", "/locks/a-s3cret")', 'f("/locks/a", "…")'),
        ("a.go", '\tName   = "/locks/a"\r', 'Name = "/locks/a"'),
    ],
)
def test_only_the_matching_literal_is_shown(path, source, expected):
    assert quote(path, source) == expected


@pytest.mark.parametrize(
    ("path", "source"),
    [
        ("a.py", 'CONFIG = """\nlock: "/locks/a", password: s3cret\n"""'),
        ("a.py", "run('locker --password s3cret /locks/a')"),
        ("a.go", 'const c = `{"lock": "/locks/a", "password": "s3cret"}`'),
        ("a.js", '/*\n * "/locks/a" s3cret\n */'),
        ("a.js", "take('/locks/a', x.replace(/'/g, 's3cret'))"),
        ("a.py", 'lock("/locks/a", f"{env("s3#cret")}", 5)'),
        ("a.py", 'lock(f"/locks/a{env("s3cret")}")'),
        ("a.js", "const tick = /`/;\nconst config = `\npassword: s3cret lock: '/locks/a'\n`;"),
        ("a.kt", 'f("${env("T") ?: "s3cret"}", "/locks/a")'),
        ("a.js", "f('/locks/a', `${a ? `s3cret` : b}`)"),
    ],
)
def test_line_whose_literals_are_uncertain_is_not_quoted(path, source):
    assert quote(path, source) == ""


def test_use_of_a_constant_shows_no_literal():
    assert quote("a.js", "take(ROOT, '/locks/a')", text=b"") == "take(ROOT, '…')"


def test_minified_line_is_cut_around_the_match():
    shown = quote("a.js", "f();" * 100_000 + "take('/locks/a');" + "g();" * 100_000)

    assert "take('/locks/a')" in shown
    assert len(shown) == MAX_QUOTE_CHARS + 2


def test_line_that_is_gone_is_not_quoted():
    assert QuotedFile("a.js", b"").quote(7, NAME) == ""


@pytest.mark.parametrize("path", ["a.yaml", "a.sh", "README.md", ".env", "a.json", "a.rs"])
def test_only_programs_are_quoted(path):
    assert (is_program_source(path), is_program_source(f"{path}.ts")) == (False, True)


NOISE = st.text("ab /*#'\"`\\{}$\n", max_size=8)


def escape(text, mark):
    return text.replace("\\", "\\\\").replace(mark, f"\\{mark}").replace("\n", "\\n")


@given(
    st.sampled_from(["a.py", "a.js", "A.java", "a.go"]),
    st.lists(st.tuples(NOISE, NOISE, st.sampled_from("\"'"), st.sampled_from([" ", "\n"]))),
    st.integers(0, 9),
)
def test_no_other_literal_is_ever_shown(path, literals, position):
    arguments = [
        f"{mark}{escape(f'{before}-SECRET-{after}', mark)}{mark},{space}"
        for before, after, mark, space in literals
    ]
    arguments.insert(position, '"/locks/a", ')

    shown = quote(path, f"take({''.join(arguments)})")

    has_placeholder = any("{" in argument for argument in arguments)
    assert '"/locks/a"' in shown or has_placeholder
    assert "SECRET" not in shown
