"""Finding the goroutine that created a session, for each Go version."""

import re
import time

import pytest

from lockdoctor.core.evidence.process_data import CreatorSite, Frame, GoroutineCounts
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from lockdoctor.processes.session_creators import (
    CreatorHistory,
    match_creators_to_leases,
    rank_creator_sites,
)
from tests.support.processes.inputs import CLIENT, session
from tests.support.processes.recordings import Recording, recordings

ALL = {recording.build: recording for recording in recordings()}
NAMES_THE_CREATOR = [b for b in ALL if int(b.partition("-")[0][4:].partition(".")[0]) >= 21]
NAMES_THE_LEASE = [build for build in NAMES_THE_CREATOR if not build.startswith("go1.21")]

ORIGIN = f"""[originating from goroutine 8]:
{CLIENT}/concurrency.NewSession(...)
\t/go/pkg/mod/{CLIENT}@v3.6.8/concurrency/session.go:78 +0x2c5
main.options.session(...)
\t/src/orders/session.go:119 +0x48
main.(*Server[...]).request(...)
\t/src/orders/orders.go:63 +0xa5
created by main.requests
\t/src/orders/orders.go:53 +0x30a
[originating from goroutine 1]:
main.main(...)
\t/src/orders/main.go:5 +0x1
"""


def running(number: int, *calls: str) -> str:
    """Return one goroutine in the program's own code."""
    frames = "".join(f"{call}\n\t/src/orders/orders.go:82 +0x1\n" for call in calls)
    return f"goroutine {number} [select]:\n{frames}\n"


def parsed(*goroutines: str) -> GoroutineCounts:
    return parse_dump("".join(goroutines).encode(), is_saved=False)


@pytest.mark.parametrize("build", NAMES_THE_LEASE)
def test_each_lease_maps_to_the_goroutine_that_created_it(build: str) -> None:
    recording: Recording = ALL[build]
    creators = dict(match_creators_to_leases("p", parse_dump(recording.raw), {}))

    assert set(creators) == recording.leases
    assert all(creators[lease].has_ended for lease in recording.requests)
    assert len({creators[lease].goroutine_id for lease in recording.requests}) == len(
        recording.requests
    )
    assert not creators[recording.holder].has_ended
    assert [frame.function for frame in creators[recording.waiter].frames] == ["main.wait"]
    assert creators[recording.waiter].frames[0].directory.startswith("lockdoctor.test/")


@pytest.mark.parametrize("build", ALL)
def test_creators_need_go_1_21_and_lease_ids_go_1_22(build: str) -> None:
    counts = parse_dump(ALL[build].raw)

    assert sum(creator.sessions for creator in counts.creators.values()) == (
        10 if build in NAMES_THE_CREATOR else 0
    )
    assert bool(counts.opened_by) == (build in NAMES_THE_LEASE)


def test_exited_creator_keeps_frames_from_earlier_profile() -> None:
    before = parsed(
        session(10, 8, 7 << 56),
        running(8, f"{CLIENT}/concurrency.(*Mutex).Lock(0x1)", "main.Take[...](0x2)", "main.do()"),
    )
    after = parsed(session(10, 8, 7 << 56), session(20, 9, 8 << 56), running(30, "main.idle()"))
    sightings = CreatorHistory()
    for counts in (before, after):
        sightings.add(counts, 0.25)

    (first, second) = dict(match_creators_to_leases("p", after, sightings.last_stacks)).values()
    place = Frame("main.Take[...]", "orders.go:82", "/src/orders")
    assert first.frames == (place, Frame("main.do", "orders.go:82", "/src/orders"))
    assert (first.has_ended, second.has_ended, second.frames) == (True, True, ())
    assert rank_creator_sites(after, sightings) == (
        CreatorSite(frame=None, sessions=1, added=1, ended=1),
        CreatorSite(frame=place, sessions=1, added=0, ended=1),
    )
    assert (sightings.dump_count, sightings.paused_at_most_s) == (2, 0.5)


def test_tracebackancestors_locates_exited_creator() -> None:
    counts = parsed(session(10, 8, 7 << 56, origin=ORIGIN))

    (creator,) = counts.creators.values()
    assert creator.has_ended
    assert [frame.text for frame in creator.frames] == [
        "main.options.session (session.go:119)",
        "main.(*Server[...]).request (orders.go:63)",
    ]
    assert (counts.sessions, counts.goroutines) == (1, 2)


def test_vendored_client_frames_are_not_program_code() -> None:
    vendored = f"github.com/acme/orders/vendor/{CLIENT}"
    counts = parsed(
        session(10, 8, 7 << 56, client=vendored),
        running(8, f"{vendored}/concurrency.(*Mutex).Lock(0x1)", "main.request(0x1)"),
    )
    assert [creator.frames[0].function for creator in counts.creators.values()] == ["main.request"]


@pytest.mark.benchmark
def test_profile_of_20_000_goroutines_parses_within_10s() -> None:
    dump = "".join(session(n, n + 1_000_000, (7 << 56) + n) for n in range(0, 20_000, 2))
    began = time.process_time()
    counts = parsed(dump)

    assert time.process_time() - began < 10
    assert (counts.goroutines, len(counts.opened_by)) == (20_000, 10_000)
    assert all(creator.has_ended for creator in counts.creators.values())
    assert re.match(r"goroutine 0 ", dump)


def _session_dump(creator_frames: str, *leases: int) -> bytes:
    """Return a dump in which goroutine 1 has created a session for each lease."""
    client = "go.etcd.io/etcd/client/v3"
    text = f"goroutine 1 [running]:\n{creator_frames}\n"
    for number, lease in enumerate(leases, 1):
        calls = (
            "/concurrency.NewSession.func1()",
            f".(*lessor).keepAliveCtxCloser(0x1, {lease:#x}, 0x2)",
        )
        for offset, call in enumerate(calls):
            text += f"goroutine {2 * number + offset} [select]:\n{client}{call}\n\t/a/b.go:1 +0x1\n"
            text += "created by a.B in goroutine 1\n\t/a/b.go:2 +0x1\n\n"
    return text.encode()


_JOB = "main.job()\n\t/src/main.go:7 +0x1\n"


@pytest.mark.parametrize(
    ("frames", "depth"),
    [
        (_JOB * 9, 9),
        (f"{_JOB}...80 frames elided...\n{_JOB}", None),
        ("\tgoroutine running on other thread; stack unavailable\n", None),
    ],
)
def test_creator_has_a_stack_only_if_the_dump_shows_all_of_it(frames: str, depth: int) -> None:
    stack = parse_dump(_session_dump(frames, 7 << 56)).creators[1].stack

    assert (stack and len(stack)) == depth


@pytest.mark.parametrize(("member", "expected"), [(7, [1, 0]), (8, [None, None])])
def test_sessions_of_one_goroutine_are_ordered_only_if_one_member_granted_them(
    member: int, expected: list[int | None]
) -> None:
    leases = (7 << 56, (member << 56) + 1)
    creators = dict(match_creators_to_leases("p", parse_dump(_session_dump(_JOB, *leases)), {}))

    assert [creators[LeaseId(lease)].later_sessions for lease in leases] == expected
