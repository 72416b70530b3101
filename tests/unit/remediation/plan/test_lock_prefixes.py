"""A [[prefix]] that is only there for one lock does not expose its neighbors to scripts."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, open_incident, put

PREFIX = '[[prefix]]\nprefix = "n/eu"\n'
LOCK = '[[lock]]\nname = "n/eu"\nkind = "lock"\n'
NEIGHBOR = '[[lock]]\nname = "n/eu-west"\n'
CASES = {
    "bare prefix": (PREFIX + LOCK, "", True),
    "file-wide setting": ("pile_up = 50\n" + PREFIX + LOCK, "", True),
    "forced": (PREFIX + LOCK, "--force", True),
    "neighbor with only a kind": (PREFIX + LOCK + NEIGHBOR + 'kind = "lock"', "", True),
    "neighbor with its own limit": (PREFIX + LOCK + NEIGHBOR + 'max_hold = "3s"', "", False),
    "prefix with a setting": (PREFIX + 'max_hold = "3s"\n' + LOCK, "", False),
    "no lock of that name": (PREFIX, "--kind lock", False),
    "wider prefix": (PREFIX + LOCK + '[[prefix]]\nprefix = "n/"', "", False),
    "neighbor's prefix": (PREFIX + LOCK + '[[prefix]]\nprefix = "n/eu-west/"', "", False),
    "prefix flag": (PREFIX + LOCK, "--prefix n/eu", False),
}


@pytest.mark.parametrize(("config", "flags", "is_spared"), CASES.values(), ids=CASES)
def test_script_spares_only_a_neighbor_that_nothing_else_selects(
    tmp_path, capfd, config, flags, is_spared
):
    with open_incident(tmp_path, capfd) as incident:
        Path("lockdoctor.toml").write_text(config)
        put(incident, "n/eu")
        neighbor = incident.lock("n/eu-west")

        screen = incident.run(f"revoke --yes --max-hold 3s {flags}")

        assert keys_of(incident) == ({f"n/eu-west/{neighbor:x}"} if is_spared else set())
        assert ("Left alone: 1 lock" in screen, incident.status) == (is_spared, 0)
