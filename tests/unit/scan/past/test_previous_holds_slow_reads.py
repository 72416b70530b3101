"""Old revisions are left unread if reading them is slow, but not because of a few slow answers."""

from types import SimpleNamespace

import pytest

from lockdoctor.scan.past.previous_holds import MAX_PROBES, are_old_reads_slow
from tests.support.eventually import run


class TimedCluster:
    """Answers trivial reads at once, and each read of a queue after the next of some delays."""

    def __init__(self, delays_s):
        self.delays_s = list(delays_s)

    async def read_revision(self, _prefix):
        return SimpleNamespace(asked_at=0.0, answered_at=0.001)

    async def oldest_keys(self, _prefix, _revision):
        return SimpleNamespace(asked_at=0.0, answered_at=self.delays_s.pop(0))


@pytest.mark.parametrize(
    ("delays_s", "is_slow"),
    [
        ([0.002], False),
        ([0.05] * (MAX_PROBES - 1) + [0.002], False),
        ([2.0, 0.002], False),
        ([0.05] * MAX_PROBES, True),
        ([0.6, 0.6], True),
    ],
)
def test_one_fast_read_of_a_few_shows_that_reads_are_fast(delays_s, is_slow) -> None:
    cluster = TimedCluster(delays_s)

    assert run(are_old_reads_slow(cluster, b"/l/", 5)) is is_slow
    assert cluster.delays_s == []
