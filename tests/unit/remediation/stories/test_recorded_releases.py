"""`revoke` stores each force-release in time for a running `watch` or `serve` to see it."""

from lockdoctor.errors import HistoryBusyError
from lockdoctor.history.sqlite_store import SqliteHistory

NAMES = [f"/jobs/{name}" for name in "abcd"]
REVOKE = f"revoke {' '.join(NAMES)} --force --yes --how release --pause 5s"
LOCK_WAIT_S = 5


def record_calls(incident, monkeypatch, *, is_locked=False):
    """Return a list that gets, for each record, its number of holds and of keys left in etcd."""
    calls = []

    def note_freed(_history, _cluster_id, freed, _addresses):
        calls.append((len(freed), len(incident.cluster.key_names)))
        if is_locked:
            incident.cluster.clock.advance(LOCK_WAIT_S)
            raise HistoryBusyError("the history is locked")

    monkeypatch.setattr(SqliteHistory, "note_freed", note_freed)
    for name in NAMES:
        incident.lock(name)
    return calls


def test_each_release_is_stored_before_the_pause(incident, monkeypatch):
    calls = record_calls(incident, monkeypatch)

    incident.run(REVOKE)

    assert calls == [(1, 3), (1, 2), (1, 1), (1, 0)]


def test_locked_history_does_not_delay_each_write(incident, monkeypatch):
    calls = record_calls(incident, monkeypatch, is_locked=True)

    incident.run(REVOKE)

    assert (incident.status, calls) == (0, [(1, 3), (3, 0)])
