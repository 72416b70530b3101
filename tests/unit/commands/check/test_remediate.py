"""What `check --treat` must set up before it writes. These tests belong in `make test`."""

from pathlib import Path

import pytest

from lockdoctor.errors import JournalError
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.remediation.journal_file import FileJournal

CONFIG = """
[connection]
endpoints = ["staging:2379"]
[[prefix]]
prefix = "/l/"
kind = "lock"
max_hold = "2s"
treat = "release"
treat_min_held = "2s"
treat_min_runs = 2
"""


def treat_a_leak(incident, host):
    Path("lockdoctor.toml").write_text(CONFIG)
    incident.lock("/l/job")
    for _ in range(3):  # one check sees the hold, and two more find it leaked
        incident.run(f"check --treat --journal journal.jsonl --endpoints {host}:2379")
        incident.cluster.clock.advance(60.0)


def test_config_that_may_be_for_another_cluster_frees_nothing(incident):
    treat_a_leak(incident, "prod")

    assert len(incident.cluster.key_names) == 1


def test_journal_is_locked_during_the_write(incident):
    """Otherwise two checks could each use up the daily limit."""
    delete = EtcdWriter.delete

    async def delete_if_locked(_writer, keys):
        other = FileJournal(Path("journal.jsonl"))
        with pytest.raises(JournalError, match="Another lockdoctor"), other.lock_exclusively():
            pass
        return await delete(keys)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(EtcdWriter, "delete", delete_if_locked)
        treat_a_leak(incident, "staging")

    assert incident.cluster.key_names == set()
