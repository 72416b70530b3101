"""Details about a lock's owner, extracted from the value of its key."""

import json
import uuid

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.recipes.owner_notes import NoteKind, OwnerNote, extract_owner_notes
from tests.support.factories.reports import a_key

LOCK_UUID = uuid.UUID("5a2b4c6e-1f2d-11ef-8a3b-0242ac120002")


def notes_for(value: bytes) -> tuple[OwnerNote, ...]:
    return extract_owner_notes(a_key(b"/locks/orders", value=value))


def test_uuid1_yields_timestamp_and_mac_address() -> None:
    for value in (LOCK_UUID.bytes, str(LOCK_UUID).encode()):
        created, card = notes_for(value)

        assert created.what is NoteKind.CREATED_AT
        assert isinstance(created.value, float)
        assert 1_717_000_000 < created.value < 1_718_000_000
        assert card == OwnerNote(NoteKind.NETWORK_CARD, "02:42:ac:12:00:02")


def test_uuid1_with_random_node_yields_no_mac_address() -> None:
    """A random node ID has the multicast bit set."""
    random_node_uuid = uuid.uuid1(node=0x0123456789AB)

    assert [note.what for note in notes_for(random_node_uuid.bytes)] == [NoteKind.CREATED_AT]


def test_vitess_and_milvus_json_yield_owner_fields() -> None:
    vitess = {"Action": "Reparent", "HostName": "vtctld-1", "UserName": "ops", "Status": "Running"}
    milvus = {"ServerID": 17, "ServerName": "rootcoord", "Address": "10.0.0.7:53100", "Tags": []}

    assert {note.field: note.value for note in notes_for(json.dumps(vitess).encode())} == {
        "action": "Reparent",
        "host": "vtctld-1",
        "user": "ops",
    }
    assert {note.field: note.value for note in notes_for(json.dumps(milvus).encode())} == {
        "number": "17",
        "service": "rootcoord",
        "address": "10.0.0.7:53100",
    }


def test_only_short_printable_text_is_shown() -> None:
    assert notes_for(b"node-a") == (OwnerNote(NoteKind.TEXT, "node-a"),)
    assert notes_for(b"\x1b[31m") == ()
    assert notes_for(b"x" * 201) == ()


def test_truncated_or_empty_value_yields_nothing() -> None:
    """Truncated JSON could end in the middle of a name."""
    assert notes_for(b"") == ()
    assert extract_owner_notes(_truncated_key(b'{"HostName": "vtctld-1"}')) == ()


@given(st.binary(max_size=64) | st.text(max_size=64).map(str.encode))
def test_arbitrary_value_never_raises_or_yields_empty_note(value: bytes) -> None:
    for note in notes_for(value):
        assert note.value != ""


def _truncated_key(value: bytes) -> LockKey:
    return replace(a_key(b"/locks/orders", value=value), value_size=len(value) + 1)
