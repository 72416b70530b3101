"""A mistyped connection string is never taken for a path, which messages would print."""

import traceback
from pathlib import Path
from urllib.parse import unquote

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.errors import ConfigError, HistoryError
from lockdoctor.files.history_location import parse_history_location
from lockdoctor.history.sqlite_store import open_history
from tests.support.commands.incident import open_incident
from tests.support.factories.history import a_clock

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
    "ops:geheim/geheim@db/locks",
    "ops:12/geheim@db",
    "host=db user=ops:geheim",
    "host=ops:geheim@db",
    "dbname=postgresql://ops:geheim@db/locks",
    "postgresql://db/locks?user=ops%3Ageheim",
    "Host=db;Pwd=geheim",
]


@pytest.mark.parametrize("text", CONNECTION_STRINGS)
@example("", str, "")
@given(
    st.sampled_from(["", '"', "'", " ", "jdbc:", "URL=", "//"]),
    st.sampled_from([str, str.upper]),
    st.sampled_from(["", '"', "'", "\n"]),
)
def test_password_is_in_neither_a_location_nor_an_error(text, before, change_case, after):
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


def test_new_file_in_an_existing_directory_is_a_path(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("etcd:2379").mkdir()

    assert parse_history_location("etcd:2379/ann@corp.db") == Path("etcd:2379/ann@corp.db")


@pytest.mark.parametrize("host", ["::1", "fe80::1%eth0,db", "/cloudsql/shop:eu:main"])
def test_colons_of_a_host_are_no_password(host):
    assert unquote(str(parse_history_location(f"host={host}"))) == f"postgresql://?host={host}"


def test_role_with_a_colon_is_still_sent():
    assert "user=IAM:ann" in parse_history_location("host=db user=IAM:ann").full_url


@pytest.mark.parametrize(("user", "is_named"), [("ops:geheim", False), ("geheim", True)])
def test_servers_error_names_a_role_unless_it_may_contain_a_password(postgres, user, is_named):
    address = parse_history_location(f"host=127.0.0.1 port={postgres.port} user={user} password=x")

    with pytest.raises(HistoryError) as refusal:
        open_history(address, a_clock())

    assert ('geheim"' in "".join(traceback.format_exception(refusal.value))) is is_named
