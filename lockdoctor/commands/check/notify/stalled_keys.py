"""
Send a note when a leased key of unknown kind stops changing holders.

For example, jobs/export had a new create revision in several checks, but has now had the same one
for an hour. That may be a stuck lock. It may also be the registration of a service that has come
out of a crash loop. A check does not watch the keys and cannot tell the two apart, so it sends a
note instead of reporting a finding.

A cluster can have any number of short-lived keys, so only a limited number are tracked.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice

from msgspec.structs import replace

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import CheckResult
from lockdoctor.commands.check.notify.model import Notification, make_note
from lockdoctor.core.formatting import brief_name, format_hold_time
from lockdoctor.core.locks.hand_made import is_named_like_leader, looks_like_registration
from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.core.model.notifications import AlertRecord, FollowedKey
from lockdoctor.core.report.unknown_keys import UnclassifiedKey, directory_of, rank_leased_keys

MIN_HANDOVERS = 3

MAX_EXAMINED_KEYS, MAX_NEW_KEYS = 1000, 100
"""How many new keys one check considers, and how many of those it starts to track."""

MAX_EARLIER_KEYS = 200
"""
How many keys from earlier checks stay tracked.

A key that is missing now is not dropped at once, because a lock has no key while it is free.
"""

MAX_NAME_BYTES = 256


def follow_unknown_keys(
    record: AlertRecord, check: CheckResult, at: float
) -> tuple[AlertRecord, list[Notification]]:
    """Track the keys of unknown kind. Return the new record, and a note for each stalled key."""
    followed = {entry.name: entry for entry in record.followed_keys}
    new, notes = [], []
    for key in chain.from_iterable(rank_leased_keys(check.report.lock_groups)):
        name = key.lock.name
        if name in followed:
            limit_s = check.policy.thresholds_for(name).suspect_after_s
            followed[name] = _advance(followed[name], key, limit_s, at)
            if followed[name].handovers >= MIN_HANDOVERS and key.age_s >= limit_s:
                notes.append(_note_stalled(key))
        elif key.lock.keys[0].create_revision > record.revision:
            new.append(key)
    kept = (*_keep_likeliest(followed.values(), at), *islice(_admit(new, at), MAX_NEW_KEYS))
    return replace(record, followed_keys=kept), notes


def _advance(entry: FollowedKey, key: UnclassifiedKey, limit_s: float, at: float) -> FollowedKey:
    revision, handovers = key.lock.keys[0].create_revision, entry.handovers
    if revision != entry.create_revision:
        # A long hold resets the count of handovers. This keeps keys that usually last long, such as
        # leader keys or deduplication markers, from being reported.
        handovers = handovers + 1 if entry.held_s < limit_s / 2 else 0
    return replace(
        entry, create_revision=revision, handovers=handovers, held_s=key.age_s, seen_at=at
    )


def _admit(keys: Sequence[UnclassifiedKey], at: float) -> Iterator[FollowedKey]:
    for rank, (lock, age_s) in enumerate(keys[:MAX_EXAMINED_KEYS], 1):
        name, key = lock.name, lock.keys[0]
        if len(name) > MAX_NAME_BYTES or is_named_like_leader(name) or looks_like_registration(key):
            continue
        yield FollowedKey(
            name=name, create_revision=key.create_revision, held_s=age_s, seen_at=at, rank=rank
        )


def _keep_likeliest(entries: Iterable[FollowedKey], at: float) -> list[FollowedKey]:
    """
    Return the tracked keys that are most likely to be locks, at most MAX_EARLIER_KEYS.

    The keys that have been missing longest are dropped first. A key with many similar keys, such as
    a cache entry, is dropped sooner, unless it has been seen to change holders.
    """

    def weigh(entry: FollowedKey) -> tuple[float, float]:
        if entry.handovers:
            return at - entry.seen_at, -entry.handovers
        # Include the key's age, so that a key that never changes is eventually dropped.
        return (at - entry.seen_at + entry.held_s) * entry.rank, 0

    return sorted(entries, key=weigh)[:MAX_EARLIER_KEYS]


def _note_stalled(key: UnclassifiedKey) -> Notification:
    name = key.lock.name
    note = make_note(
        f"{brief_name(name)} may be a stuck lock.\n"
        f"Earlier checks saw it change hands, and now it has stayed for"
        f" {format_hold_time(key.age_s)}. A registration looks the same after a few restarts.\n"
        "This is not repeated for its directory. To be warned each time, run `lockdoctor init`"
        " with its name.",
        digest(b"stalled", directory_of(family_pattern(name))),
        is_lasting=True,
    )
    return replace(note, lock_to_show=key.lock)
