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


def test_screen_says_once_that_the_other_names_have_no_mention(incident):
    for name in ("/shop/a", "/shop/b", "/shop/c"):
        incident.lock(name)
    Path("a.js").write_text("lock('/shop/a')")

    screen = incident.run("scan /shop/ --source .")

    assert (screen.count("a.js:1"), screen.count("no mention")) == (1, 1)
