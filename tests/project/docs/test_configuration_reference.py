"""configuration.md lists each key of lockdoctor.toml in exactly the tables that take it."""

import re
from pathlib import Path

from lockdoctor.config import file
from lockdoctor.config.tables import LOCK_KEYS, PREFIX_KEYS
from lockdoctor.core.locks.recipes.declaration import MATCHING_FIELDS, PRODUCT_FIELDS
from tests.project.docs.pages import SPAN, Page
from tests.support.paths import ROOT

PAGE = Page(ROOT / "docs/reference/configuration.md")
KEY_TABLE = re.compile(r"^\| key \| where \|.*\n.*\n((?:\|.*\n)+)", re.MULTILINE)
TABLES = {
    "connection": ("[connection]", file._CONNECTION),
    "clusters": ("[clusters.NAME]", file._CONNECTION),
    "notify": ("[notify]", file._NOTIFY),
    "prefix": ("[[prefix]]", PREFIX_KEYS),
    "lock": ("[[lock]]", LOCK_KEYS),
    "accept": ("[[accept]]", file._ACCEPT),
    "recipe": ("[[recipe]]", (*MATCHING_FIELDS, *PRODUCT_FIELDS)),
}


def test_page_lists_every_key_where_it_may_stand() -> None:
    """A table that is missing from TABLES counts as an undocumented top-level key."""
    accepted = [("top level", key) for key in file._TOP_LEVEL_KEYS if key not in TABLES]
    accepted += [(place, key) for place, keys in TABLES.values() for key in keys]
    rows = [
        row.split(" | ") for table in KEY_TABLE.findall(PAGE.prose) for row in table.splitlines()
    ]

    documented = [
        (place.strip("`"), key)
        for keys, places, *_ in rows
        for key in SPAN.findall(keys)
        for place in places.split(", ")
    ]

    assert sorted(documented) == sorted(accepted)


def test_example_is_valid_and_has_no_idle_setting(tmp_path: Path) -> None:
    (example,) = PAGE.blocks("toml")
    path = tmp_path / "lockdoctor.toml"
    path.write_text(example)

    config = file.read_config(path)

    assert config.tables
    assert config.warnings == ()


def test_no_example_of_an_acceptance_expires_while_the_manual_is_in_use() -> None:
    files = [*(ROOT / "docs").rglob("*.md"), *(ROOT / "docs").rglob("*.toml"), ROOT / "README.md"]
    texts = (path.read_text(encoding="utf-8") for path in files)

    years = {year for text in texts for year in re.findall(r"until = \"?(\d{4})-", text)}

    assert years == {"2099"}
