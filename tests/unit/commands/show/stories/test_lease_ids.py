"""`show` of a lease: by the end of its ID that a table prints, and after its key is gone."""

import re
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, unwrapped

LEASE = 0x694D9B0000821547
KEY = f"/locks/orders/{LEASE:x}"


@pytest.fixture(autouse=True)
def _held_lock(incident):
    incident.cluster.renew_every(incident.cluster.grant(15, LEASE), 5)
    incident.lock("/locks/orders", LEASE)


@pytest.mark.parametrize("ending", ["…821547", "...821547", "~821547", "821547", "…1547"])
def test_unique_ending_stands_for_the_lease(incident, ending):
    assert KEY in incident.run(f"show {ending} --window 0")


@pytest.mark.parametrize("word", ["…821547", "694d9b", "…547"])
def test_shared_ending_or_a_beginning_is_an_error(incident, word):
    incident.cluster.grant(60, 0x1000000000821547)

    assert "No lock, key or lease" in incident.run(f"show {word}")


def test_name_of_a_free_lock_is_not_taken_for_an_ending(incident):
    lease = incident.lock("1547")
    incident.run("list")
    incident.cluster.revoke(lease)

    assert "is free" in incident.run("show 1547")


def test_revoke_needs_the_whole_id_and_takes_y_for_yes(incident):
    assert f"Did you mean lease {LEASE:x}?" in incident.run("revoke …821547 --force -y")
    assert keys_of(incident) == {KEY}

    incident.run(f"revoke {LEASE:x} --force -y")

    assert keys_of(incident) == set()


def test_keyless_lease_is_shown_with_the_last_key_that_a_run_saw(incident):
    unused = incident.cluster.session(15)
    incident.lock("/locks/stock", LEASE)
    for name in ("/locks/stock", "/locks/orders"):
        incident.run("check /locks/")
        incident.unlock(name, LEASE)

    assert f"had the key {KEY} at" in unwrapped(incident.run(f"show {LEASE:x}"))
    assert "had the key" not in incident.run(f"show {unused:x}")


def test_lease_whose_keys_are_all_data_shows_its_ttl(incident):
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/cache/"\nkind = "ignore"\n')
    lease = incident.cluster.grant(600)
    for key in (b"/cache/a", b"/cache/b"):
        incident.cluster.put(key, b"1", lease)

    screen = unwrapped(incident.run(f"show {lease:016x} --config lockdoctor.toml"))

    assert re.search(r"TTL of 59\d/600s, and 2 keys", screen)
    assert "is free" not in screen
    assert "TTL of" not in incident.run(f"show {LEASE:x} --window 0")
