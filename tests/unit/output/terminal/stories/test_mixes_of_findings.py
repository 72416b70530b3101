"""What holds for the screen of any mix of findings."""

import re
from collections import Counter

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, Part
from lockdoctor.core.evidence.process_data import LocalProcess, LogLocation
from lockdoctor.core.locks.alarms import ClusterAlarm
from lockdoctor.core.report.findings import rank_lock
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.finding_steps import is_offered
from lockdoctor.output.messages.groups import group_locks
from lockdoctor.output.messages.incident_steps import point_to_show
from lockdoctor.output.messages.situations import Situation
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.terminal.summary import scan_parts
from tests.support.effort import examples
from tests.support.factories.offers import HOLDS_BY_SITUATION
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_deadlock, a_healthy_lock, leaked_sessions
from tests.support.factories.reports import a_report, with_alarms

WORDS = [first + second for first in "ghjklmnp" for second in "qrstv"]
"""Forty names that form no family."""

ORDER = ("lockdoctor scan|py-spy|lockdoctor help", "lockdoctor revoke(?!.* --sessions)")
ORDER += ("lockdoctor revoke.* --sessions", "lockdoctor init")
"""The commands that look closer, free, end leaked sessions and declare."""

FAILED = CoverageGap(what=Part.LEASES, count=3, why="the time is over", is_failure=True)
EVERY_KIND = [(name, False) for name in HOLDS_BY_SITUATION] * 2

_shapes = st.tuples(st.sampled_from(list(HOLDS_BY_SITUATION)), st.booleans())
shape_lists = st.integers(2, 40).flatmap(lambda n: st.lists(_shapes, min_size=n, max_size=n))
"""Each lock's situation, and whether it belongs to the one family."""

extra_sets = st.sets(st.sampled_from(["cycle", "sessions", "local", "endpoints"]))


def a_mix(shapes, extras):
    holds = [
        HOLDS_BY_SITUATION[kind](f"cart/{1000 + index}" if is_in_family else f"{WORDS[index]}/run")
        for index, (kind, is_in_family) in enumerate(shapes)
    ]
    holds += a_deadlock(b"/l/x", b"/l/y").lock_groups[:2] if "cycle" in extras else ()
    leak = leaked_sessions()
    processes = [
        LocalProcess(
            pid=700 + index,
            program=("python3", "shop")[index % 2],
            user="app",
            leases=frozenset({hold.lock.holder.lease_id, *(leak.leases if index == 1 else ())}),
            logs=(LogLocation((f"/var/log/shop/{index}.log",)),),
        )
        for index, hold in enumerate(holds)
    ]
    endpoints = ("--endpoints", "etcd-1.example.org:2379") if "endpoints" in extras else ()
    return a_report(
        *sorted(holds, key=rank_lock),
        a_healthy_lock(b"/l/fine"),
        prefixes=(b"/l/",),
        session_verdicts=(leak,) if "sessions" in extras else (),
        local_processes=tuple(processes) if "local" in extras else None,
        user_flags=UserFlags(endpoints, has_local="local" in extras),
    )


def count_by_row(screen):
    """Return how many locks each row of the table stands for."""
    rows = re.findall(r"^(?:/l/|\w+/|[xy] |\*|\(\d+ others).*", screen, re.MULTILINE)
    return [int(found[1]) if (found := re.match(r"(?:\S+ )?\((\d+)", row)) else 1 for row in rows]


@examples(25)
@given(shape_lists, extra_sets, st.integers(60, 160))
@example(EVERY_KIND, {"cycle", "sessions", "local", "endpoints"}, 80)
def test_screen_is_bounded_and_accounts_for_every_lock(shapes, extras, width):
    report = a_mix(shapes, extras)
    groups = group_locks(report)

    screen = page(scan_parts(report), width)

    counts = count_by_row(screen)
    assert sum(counts) == len(report.flagged_locks) == len(shapes) + 2 * ("cycle" in extras)
    assert len(counts) <= max(MAX_ROWS, 2 * len(groups))
    for group in groups:  # its worst lock, or that lock's family
        name = group.locks[0].lock.name.decode().removeprefix("/l/")
        assert re.search(rf"^(/l/)?({name}\s|cart/)", screen, re.MULTILINE)
    assert Counter(id(it) for group in groups for it in group.locks) == Counter(
        map(id, report.flagged_locks)
    )
    assert [it for it in screen.splitlines() if len(it) > width and "lockdoctor " not in it] == []
    assert "No problems" not in screen

    steps = re.split(r"\n  (\d)  ", screen.partition("\nNext")[2].replace("\\\n", ""))[1:]
    ranks = [
        next(rank for rank, command in enumerate(ORDER) if re.search(command, step))
        for step in steps[1::2]
    ]
    assert steps[::2] == list("1234"[: len(ranks)])
    assert ranks == sorted(set(ranks))
    assert (1 in ranks) is any(is_offered(lock, report) for lock in report.flagged_locks)
    for group in groups:
        if group.situation is Situation.PRESUMED_LEADER:
            assert 3 in ranks
        elif not all(is_offered(lock, report) for lock in group.locks):
            assert point_to_show(group, report).command in screen


@examples(5)
@given(shape_lists, extra_sets)
def test_content_does_not_depend_on_the_height(shapes, extras):
    screens = set()
    for height in ("5", "200"):
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("LINES", height)
            screens.add(page(scan_parts(a_mix(shapes, extras))))

    assert len(screens) == 1


TROUBLES = {
    "sessions": lambda report: replace(report, session_verdicts=(leaked_sessions(),)),
    "alarm": lambda report: with_alarms(report, ClusterAlarm("NOSPACE", 1)),
    "interrupted": lambda report: replace(report, interrupted="Ctrl-C"),
    "failed": lambda report: replace(report, coverage_gaps=(FAILED,)),
    **{
        name: lambda report, name=name: replace(
            report, lock_groups=(HOLDS_BY_SITUATION[name](name), *report.lock_groups)
        )
        for name in HOLDS_BY_SITUATION
    },
}


@pytest.mark.parametrize("trouble", [None, *TROUBLES])
def test_no_problems_is_said_only_of_a_whole_scan_without_any(trouble):
    report = a_report(a_healthy_lock())

    screen = page(scan_parts(TROUBLES[trouble](report) if trouble else report))

    assert ("No problems" in screen) is (trouble is None)
