"""Finds which goroutines created a process's sessions, and where in the code."""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field

from lockdoctor.core.evidence.process_data import (
    CreatorSite,
    Frame,
    GoroutineCounts,
    SessionCreator,
)
from lockdoctor.core.locks.leases import LeaseId

MAX_SITES = 5
"""The maximum number of call sites listed. Those that added the most sessions come first."""


@dataclass(slots=True, kw_only=True)
class CreatorHistory:
    """The goroutines that created a process's sessions, across all its debug=2 dumps so far."""

    first_dump: GoroutineCounts | None = None
    """The first dump, which is the baseline for counting new sessions."""
    last_stacks: dict[int, tuple[Frame, ...]] = field(default_factory=dict)
    """The last known stack of each creator, by goroutine number, innermost call first."""
    dump_count: int = 0
    """The number of dumps."""
    paused_at_most_s: float = 0.0
    """An upper bound on the time for which these dumps paused the process."""

    def add(self, counts: GoroutineCounts, took_s: float) -> None:
        """Record a dump and how long it took to fetch."""
        self.first_dump = self.first_dump or counts
        self.dump_count += 1
        self.paused_at_most_s += took_s
        self.last_stacks |= {
            number: creator.frames for number, creator in counts.creators.items() if creator.frames
        }


def match_creators_to_leases(
    process: str, counts: GoroutineCounts, last_stacks: Mapping[int, tuple[Frame, ...]]
) -> Iterator[tuple[LeaseId, SessionCreator]]:
    """
    Yield each lease ID in a dump with the goroutine that created its session.

    Args:
        last_stacks: Stacks from earlier dumps, for goroutines that have since exited.
    """
    leases_by_creator: dict[int, list[LeaseId]] = defaultdict(list)
    for lease, number in counts.opened_by.items():
        leases_by_creator[number].append(lease)
    for number, leases in leases_by_creator.items():
        creator = counts.creators[number]
        # A member grants IDs in ascending order, after 16 bits of its own ID. Source: Generator in
        # etcd's pkg/idutil/id.go.
        is_ordered = len(leases) == creator.sessions and len({lease >> 48 for lease in leases}) == 1
        for later, lease in enumerate(sorted(leases, reverse=True)):
            yield (
                lease,
                SessionCreator(
                    process,
                    number,
                    creator.has_ended,
                    creator.frames or last_stacks.get(number, ()),
                    creator.parked_in,
                    stack=creator.stack,
                    sessions=creator.sessions,
                    later_sessions=later if is_ordered else None,
                    origin=counts.origins.get(lease, ()),
                    wait=creator.wait,
                ),
            )


def rank_creator_sites(
    counts: GoroutineCounts, sightings: CreatorHistory
) -> tuple[CreatorSite, ...]:
    """Group the live sessions by the call site that created them, and return the top MAX_SITES."""
    first_creators = sightings.first_dump.creators if sightings.first_dump else {}
    totals: dict[Frame | None, Counter[str]] = defaultdict(Counter)
    for number, creator in counts.creators.items():
        frames = creator.frames or sightings.last_stacks.get(number, ())
        total = totals[frames[0] if frames else None]
        total["sessions"] += creator.sessions
        total["ended"] += creator.sessions * creator.has_ended
        before = first_creators[number].sessions if number in first_creators else 0
        total["added"] += max(0, creator.sessions - before)
    call_sites = [
        CreatorSite(
            frame=frame,
            sessions=total["sessions"],
            added=total["added"] if sightings.dump_count > 1 else None,
            ended=total["ended"],
        )
        for frame, total in totals.items()
    ]
    return tuple(sorted(call_sites, key=_site_rank)[:MAX_SITES])


def _site_rank(site: CreatorSite) -> tuple[int, int, str]:
    """Sort key: most new sessions first, then most sessions, then by location."""
    return (-(site.added or 0), -site.sessions, site.frame.text if site.frame else "")
