"""--source leads to the function that holds a lock, beside each piece of recent syntax."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Recipe
from lockdoctor.source.by_identifier.search import IdentifierSearch
from lockdoctor.source.tree import WantedName
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.lint.new_syntax import GO, JAVA, NAME, PYTHON
from tests.support.source import add_source

LANGUAGES = [
    ("a.go", GO, NAME, Recipe.GO_MUTEX),
    ("a.py", PYTHON, f"/locks/{NAME}", Recipe.PYTHON_ETCD3),
    ("Shelf.java", JAVA, NAME, Recipe.GO_MUTEX),
]


@pytest.mark.parametrize(
    ("path", "program", "name", "recipe"),
    [
        pytest.param(path, program, name.encode(), recipe, id=f"{path} {syntax}")
        for path, programs, name, recipe in LANGUAGES
        for syntax, program in programs.items()
    ],
)
def test_holder_is_listed_first(path, program, name, recipe, tmp_path):
    (tmp_path / path).write_text(program)
    leak, warnings = a_leak(name), []
    leak = replace(leak, lock=replace(leak.lock, recipe=recipe))

    report = add_source(tmp_path, a_report(leak), warnings.append)

    first = report.lock_code[leak.lock.id].places[0]
    assert (first.function, first.is_finding, warnings) == ("count", path != "Shelf.java", [])
    assert first.reached_bytes


@pytest.mark.parametrize("syntax", PYTHON)
def test_python_name_is_followed_without_lint(syntax, tmp_path):
    """The holder of a lock from tooz, for example, is found by the identifier search alone."""
    (tmp_path / "a.py").write_text(PYTHON[syntax].replace("etcd3", "tooz"))
    name = NAME.encode()

    places = IdentifierSearch(tmp_path, [name], ()).list_places(WantedName(name))

    assert [place.function for place in places.holders] == ["count"]
