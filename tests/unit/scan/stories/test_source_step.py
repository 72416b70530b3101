"""In a project's directory, the printed steps include `--source .`, whatever its language."""

from pathlib import Path

import pytest


@pytest.mark.parametrize(
    ("file", "is_offered"),
    [
        ("go.mod", True),
        ("pom.xml", True),
        ("package.json", True),
        ("pyproject.toml", True),
        ("notes.txt", False),
    ],
)
def test_source_is_offered_beside_a_projects_build_file(incident, file, is_offered):
    incident.lock("/shop/a")
    Path(file).touch()

    assert ("--local --source ." in incident.run("scan /shop/")) is is_offered


def test_full_screen_keeps_a_mention_and_leaves_out_a_search_that_found_none(incident, monkeypatch):
    for name in ("/shop/a", "/shop/b", "/shop/c"):
        incident.lock(name)
    Path("a.js").write_text("lock('/shop/a')")

    screens = []
    for height in ("12", "60"):
        monkeypatch.setenv("LINES", height)
        screens.append(incident.run("scan /shop/ --source ."))

    assert ["a.js:1" in screen for screen in screens] == [True, True]
    assert ["no mention" in screen for screen in screens] == [False, True]
