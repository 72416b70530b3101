"""A mistyped connection string is never taken for a path, which messages would print."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.errors import ConfigError
from lockdoctor.files.history_location import parse_history_location
from tests.support.commands.incident import open_incident

CONNECTION_STRINGS = [
    "postgresql://ops:geheim@db/locks",
    "postgresql://db/locks?user=ops&password=geheim",
    "postgresql://db/locks?user=ops;password=geheim",
    "postgresql://db/locks&password=geheim",
    "postgresql://db/locks password=geheim",
    "postgresql://ops:geheim/locks",
    "mysql://ops:geheim@db/locks",
    "ops:geheim@db/locks",
    "host=db password=geheim",
    "host=db,password=geheim",
    "user=ops password = 'geheim'",
    "Host=db;Pwd=geheim",
]


@given(
    st.sampled_from(["", '"', "'", " ", "jdbc:", "URL=", "//"]),
    st.sampled_from(CONNECTION_STRINGS),
    st.sampled_from([str, str.upper]),
    st.sampled_from(["", '"', "'", "\n"]),
)
def test_password_is_in_neither_a_location_nor_an_error(before, text, change_case, after):
    try:
        shown = str(parse_history_location(before + change_case(text) + after))
    except ConfigError as error:
        shown = str(error)

    assert "geheim" not in shown.lower()


@pytest.mark.parametrize("text", ["/home/ann@corp/h.db", "passwords/h.db", "12:00/a@b", "a//b"])
def test_path_with_similar_characters_is_a_path(text):
    assert parse_history_location(text) == Path(text)


@pytest.mark.parametrize("source", ["flag", "variable", "file"])
@pytest.mark.parametrize(("command", "status"), [("check /l/", 3), ("history show /l", 2)])
def test_command_refuses_it_without_the_password(tmp_path, capfd, source, command, status):
    text = '"postgresql://ops:geheim@db/locks"'
    with open_incident(tmp_path, capfd) as incident, pytest.MonkeyPatch.context() as patch:
        patch.setenv("LOCKDOCTOR_HISTORY", text if source == "variable" else "")
        if source == "file":
            Path("lockdoctor.toml").write_text(f"history = '{text}'\n")
        screen = incident.run(f"{command} --history '{text}'" if source == "flag" else command)

    assert (incident.status, "geheim" in screen) == (status, False)
    assert "postgresql://USER@HOST/DATABASE" in screen
