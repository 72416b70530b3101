"""etcd's cluster alarms, which make it reject some or all writes."""

from collections.abc import Iterable
from typing import NamedTuple

NOSPACE = "NOSPACE"
"""The alarm for a database at its quota: etcd rejects every write that would grow it."""

CORRUPT = "CORRUPT"
"""The alarm for members that disagree about the data: etcd rejects every write."""

KNOWN_ALARMS = (CORRUPT, NOSPACE)
"""etcd's alarms, most severe first. Source: AlarmType in etcd's api/etcdserverpb/rpc.proto."""


class ClusterAlarm(NamedTuple):
    """An active etcd alarm, and the member that raised it."""

    name: str
    """NOSPACE, CORRUPT, or the name of an alarm that a newer etcd has added."""
    member_id: int
    """0 if etcd's response does not name the member."""


def has_alarm(name: str, alarms: Iterable[ClusterAlarm] | None) -> bool:
    """Return whether the named alarm is active; False if the alarms could not be read (None)."""
    return any(alarm.name == name for alarm in alarms or ())


def sort_alarms(alarms: Iterable[ClusterAlarm]) -> tuple[ClusterAlarm, ...]:
    """Return the distinct alarms, sorted: CORRUPT, NOSPACE, then others by name and member."""
    ranks = {name: rank for rank, name in enumerate(KNOWN_ALARMS)}
    return tuple(sorted(set(alarms), key=lambda alarm: (ranks.get(alarm.name, len(ranks)), *alarm)))
