"""`revoke` says that it skipped the keys of unknown kind, which a scan lists as possible locks."""

import pytest

from tests.support.commands.incident import put, unwrapped


@pytest.mark.parametrize("flags", ["--dry-run", "--yes", "--yes --max-hold 1s"])
@pytest.mark.parametrize("locks", [[], ["/l/job"]], ids=["alone", "beside a lock"])
def test_only_an_empty_plan_counts_them_and_says_how_to_name_one(incident, flags, locks):
    put(incident, "lots/L1", "lots/L2", value="")
    for name in locks:
        incident.lock(name)

    screen = unwrapped(incident.run(f"revoke --all-keys {flags}"))

    is_empty = "Nothing to revoke" in screen
    assert is_empty == (not locks or flags == "--yes")
    assert screen.count("2 leased keys of unknown kind") == is_empty
    assert ("revoke KEY --kind lock" in screen) == is_empty


@pytest.mark.parametrize("selection", ["lots/L1", "--prefix lots/ --whole-prefix"])
def test_key_that_is_selected_and_refused_does_not_count_as_skipped(incident, selection):
    put(incident, "lots/L1", value="")

    assert "Skipped" not in incident.run(f"revoke {selection} --dry-run")
