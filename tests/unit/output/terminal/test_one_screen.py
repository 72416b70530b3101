"""What one screen shows of many findings, for a user who arrives long after the leak."""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import product

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.evidence.short_holds import ShortHolds
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.findings import rank_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.block import fold_blocks, merge_plain_blocks
from lockdoctor.output.messages.summary import block_messages
from lockdoctor.output.terminal.layout import count_screen_lines, render_lines
from lockdoctor.output.terminal.one_screen import fit_on_one_screen
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.factories.processes import code_lead
from tests.support.factories.report_examples import a_healthy_lock, leaked_sessions
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report, a_verdict

WORDS = ["".join(letters) for letters in product("ghjkl", "mnpq", "xz")]
"""Forty names that form no family."""

SUSPECT = VerdictKind.SUSPECTED_LEAK, Severity.WARNING
STATES = [
    SUSPECT,
    (VerdictKind.LEAKED_LOCK, Severity.CRITICAL),
    (VerdictKind.ETERNAL_LOCK, Severity.WARNING),
    (VerdictKind.LONG_TTL, Severity.WARNING),
]

finding_shapes = st.tuples(st.sampled_from(STATES), st.integers(0, 3), st.booleans())
"""A finding's state, its waiters, and whether its lock belongs to the one family."""


def crowded_report(shapes, **fields):
    locks = []
    for number, ((kind, severity), waiters, is_in_family) in enumerate(shapes):
        name = f"/tenant/{1000 + number}" if is_in_family else f"/{WORDS[number]}/run"
        holder = a_lock(name.encode()).holder
        holder = replace(holder, lease_id=holder.lease_id + number)
        lock = a_lock(name.encode(), holder=holder, waiters=waiters)
        verdict = a_verdict(kind, lock=lock, severity=severity, has_blocked=bool(waiters))
        locks.append(a_lock_report(lock, verdict))
    return a_report(*sorted(locks, key=rank_lock), a_healthy_lock(), **fields)


def screen_of(report, width=80, height=24):
    parts = fit_on_one_screen(report, width, height)
    assert count_screen_lines(parts, width) < height
    return "\n".join(render_lines(parts, width=width, color=False))


@settings(max_examples=40, derandomize=True, phases=[Phase.explicit, Phase.generate])
@given(
    shapes=st.integers(1, 40).flatmap(lambda n: st.lists(finding_shapes, min_size=n, max_size=n)),
    size=st.just((80, 24)) | st.tuples(st.integers(80, 200), st.integers(24, 70)),
    is_noisy=st.booleans(),
)
@example(shapes=[(SUSPECT, 1, False)] * 7, size=(80, 24), is_noisy=True)
@example(shapes=[(SUSPECT, 1, False)] * 12, size=(80, 24), is_noisy=False)
def test_no_finding_is_unnamed_while_another_is_said_twice(shapes, size, is_noisy):
    noise = {
        "session_verdicts": (leaked_sessions(),),
        "notes": (KeysOutside(5, 5),),
        "user_flags": UserFlags(("--endpoints", "etcd.example.org:2379")),
    }
    report = crowded_report(shapes, **(noise if is_noisy else {}))

    screen = screen_of(report, *size)

    text = re.sub(r"lockdoctor .*", "", screen)  # a command says nothing about its lock
    mentions = [text.count(lock.lock.name.decode()) for lock in report.flagged_locks]
    counted = re.search(r"(\d+) more finding", text)
    assert mentions[0]
    assert all(mentions) or max(mentions) == 1
    assert all(mentions) or len(shapes) > size[1] - (17 if is_noisy else 12)
    assert (int(counted[1]) if counted else 0) == mentions.count(0)
    assert ("session leak" in text) is is_noisy
    assert report.severity.name in text


def test_rows_displace_a_note_on_other_keys_but_not_a_warning_or_a_failure():
    remarks = {"notes": (KeysOutside(5, 5), "A recipe was skipped."), "interrupted": "Ctrl-C"}
    few, many = (screen_of(crowded_report([(SUSPECT, 0, False)] * n, **remarks)) for n in (2, 30))

    assert "outside /" in few
    assert "outside /" not in many
    assert "A recipe was skipped." in many
    assert "PARTIAL" in many


def test_large_family_does_not_hide_a_lesser_finding():
    report = crowded_report([(SUSPECT, 0, False), *[(SUSPECT, 1, True)] * 39])

    assert f"\n/{WORDS[0]}/run " in screen_of(report)


@pytest.mark.parametrize("is_one_session", [False, True])
@pytest.mark.parametrize("jobs", [WORDS[:24], range(24)], ids=["unrelated", "family"])
def test_old_leak_comes_before_new_jobs_and_its_steps_free_no_job(incident, jobs, is_one_session):
    lease = incident.lock("/jobs/999")
    for job in jobs:
        incident.lock(f"/jobs/{job}", lease if is_one_session else None)
    job_keys = {key for key in keys_of(incident) if "/999/" not in key}

    screen = incident.run("scan /jobs/")
    shown = incident.run(re.search(r"Inspect the first: +(.*)", screen)[1])
    incident.run(*revoke_steps(shown), typed="/jobs/999\n")

    first_row = screen.splitlines()[1]
    assert first_row.startswith("/jobs/999 ")
    assert "·" not in first_row  # its TTL history has no gaps
    assert not revoke_steps(screen)
    assert "24 revisions" in shown
    assert keys_of(incident) == job_keys


def test_blocking_locks_are_freed_together_and_a_suspect_is_only_inspected(incident):
    for name in "xyyzz":
        incident.lock(f"/jobs/{name}")

    screen = incident.run("scan /jobs/")

    assert revoke_steps(screen) == ["lockdoctor revoke /jobs/y /jobs/z"]
    assert screen.endswith("lockdoctor show /jobs/x\n")


def test_blocking_lock_that_the_step_leaves_is_inspected_before_a_suspect(incident):
    for name in "uvvwwxxyyzz":
        incident.lock(f"/jobs/{name}")

    screen = incident.run("scan /jobs/")

    assert revoke_steps(screen) == ["lockdoctor revoke /jobs/v /jobs/w /jobs/x"]
    assert screen.endswith("lockdoctor show /jobs/y\n")


def test_limit_that_cannot_decide_names_the_oldest_and_the_scan_that_can(incident):
    for name in "zyxwv":
        incident.lock(f"/jobs/{name}")
    incident.cluster.clock.advance(840)

    screen = incident.run("scan /jobs/ --max-hold 10m")

    assert incident.status == 0
    assert re.search(r"UNKNOWN  /jobs/z: held \S+ of its 10m\. 4 more holds .*\n\n", screen)
    *time, command = re.search(r"Scan again after (..):(..):(..) UTC: +(.*)", screen).groups()
    hours, minutes, seconds = map(int, time)
    wait_s = (hours * 3600 + minutes * 60 + seconds - incident.cluster.clock.now()) % 86400
    assert 570 < wait_s <= 600
    incident.cluster.clock.advance(wait_s)
    assert incident.run(command).count("  leaked  ") == 5


def test_limit_promises_no_later_answer_without_a_history(incident):
    incident.lock("/jobs/z")

    screen = unwrapped(incident.run("scan /jobs/ --max-hold 10m --no-history"))

    assert " after " not in screen
    assert "  leaked  " in incident.run(re.search("lockdoctor .*", screen)[0])


def test_holds_that_stand_out_are_told_apart_from_possible_jobs():
    locks = crowded_report([(SUSPECT, 0, False)] * 5).flagged_locks
    short_holds = ShortHolds(holds=9, median_s=0.3, is_own=False)
    stuck = [replace(lock, short_holds=short_holds, is_much_longer=True) for lock in locks[3:]]

    screen = screen_of(a_report(*sorted([*locks[:3], *stuck], key=rank_lock)))

    _, on_stuck, on_others = unwrapped(screen.rpartition("\n\n")[0]).split("WARNING ")
    assert all(lock.lock.name.decode() in on_stuck for lock in stuck)
    assert ("0.3s" in on_stuck, "job" in on_stuck) == (True, False)
    assert ("0.3s" in on_others, "job" in on_others) == (False, True)
    assert on_others.startswith("3 other locks ")


def test_limit_that_cannot_decide_says_so_beside_many_findings(incident):
    for name in ("old", *WORDS[:8], *WORDS[:8]):
        incident.lock(f"/jobs/{name}")

    assert "UNKNOWN  /jobs/old" in incident.run("scan /jobs/ --max-hold 10m")


def with_holders(report, pid_of=lambda index: 4_000_000 + index):
    """Return the report as after --local, with a Python process behind each flagged lock."""
    leases = defaultdict(set)
    for index, lock in enumerate(report.flagged_locks):
        leases[pid_of(index)].add(lock.lock.holder.lease_id)
    processes = (
        LocalProcess(
            pid=pid,
            program="python3",
            script="send_reminders.py",
            user="app",
            replies=SeenReplies(new=frozenset(held)),
        )
        for pid, held in leases.items()
    )
    return replace(report, local_processes=tuple(processes))


@settings(max_examples=20, derandomize=True, phases=[Phase.explicit, Phase.generate])
@given(st.integers(2, 16).flatmap(lambda n: st.lists(finding_shapes, min_size=n, max_size=n)))
@example([(SUSPECT, 1, False)] * 4)
@example([(SUSPECT, 1, True)] * 16)
def test_local_shows_every_pid_once(shapes):
    screen = screen_of(with_holders(crowded_report(shapes)))

    assert sorted(map(int, re.findall(r"4\d{6}\b", screen))) == [
        4_000_000 + index for index in range(len(shapes))
    ]


@pytest.mark.parametrize(("lock_count", "has_column"), [(3, False), (4, True)])
def test_holders_move_from_their_blocks_to_a_column_after_three(lock_count, has_column):
    screen = screen_of(with_holders(crowded_report([(SUSPECT, 0, False)] * lock_count)))

    assert ("HOLDER" in screen, "Holder:" in screen) == (has_column, not has_column)


@pytest.mark.parametrize("lock_count", [1, 2, 4, 8])
def test_holder_of_an_unknown_key_stays_beside_lines_of_code(lock_count):
    key = a_key(b"rx/manifest", lease_id=0x99)
    lock = a_lock(
        key.key, holder=key, recipe=Recipe.SINGLE_KEY, kind=Kind.UNKNOWN, layout="single-key-empty"
    )
    unknown = a_lock_report(lock, a_verdict(VerdictKind.UNDETERMINED, lock=lock))
    node = LocalProcess(pid=777, program="node", user="app", leases=frozenset({key.lease_id}))
    report = crowded_report([(SUSPECT, 1, False)] * lock_count)
    report = with_holders(with_leads(report, lambda index: 70 + index))

    screen = screen_of(
        replace(
            report,
            lock_groups=(*report.lock_groups, unknown),
            local_processes=(*report.local_processes, node),
        )
    )

    assert re.search(r"\nrx/manifest +unknown ", screen)
    assert len(re.findall(r"\b777\b", screen)) == 1


def test_family_with_several_holders_is_not_attributed_to_the_first():
    report = with_holders(crowded_report([(SUSPECT, 0, True)] * 5), lambda index: 1 + index % 2)

    first, *_ = block_messages(merge_plain_blocks(fold_blocks(report)))

    assert first.text.startswith("/tenant/1000 is ")


@pytest.mark.parametrize("is_in_family", [False, True])
def test_rows_that_fill_the_screen_leave_room_for_what_they_have_in_common(is_in_family):
    screen = screen_of(crowded_report([(SUSPECT, 0, is_in_family)] * 40))

    assert "WARNING  40 locks are kept alive" in screen


def with_leads(report, line_of):
    """Return the report as after --source. `line_of` maps a lock's rank to its line, or None."""
    locks = list(report.lock_groups)
    for index, lock in enumerate(report.flagged_locks):
        if line := line_of(index):
            verdict = lock.verdict.with_evidence(code_lead(file="pay.go", line=line))
            locks[index] = replace(lock, verdicts=(verdict,))
    return replace(report, lock_groups=tuple(locks))


@pytest.mark.parametrize("is_in_family", [False, True])
@pytest.mark.parametrize(
    ("line_of", "lines"),
    [
        (lambda _: 70, [70]),
        (lambda index: 70 if index == 15 else None, [70]),
        (lambda index: 70 + index % 3, [70, 71, 72]),
    ],
    ids=["shared", "only the last lock's", "three lines"],
)
def test_source_shows_each_line_once_among_sixteen_findings(line_of, lines, is_in_family):
    shapes = [(SUSPECT, int(index < 4), is_in_family) for index in range(16)]

    screen = screen_of(with_leads(crowded_report(shapes), line_of))

    assert list(map(int, re.findall(r"pay\.go:(\d+)", screen))) == lines


def test_line_counts_the_locks_that_share_it_and_have_no_block():
    shapes = [(SUSPECT, int(index < 4), False) for index in range(16)]

    screen = screen_of(with_leads(crowded_report(shapes), lambda _: 70))

    assert "4 locks are blocking" in screen
    assert "the same line for 12 more locks" in screen


def test_leader_without_a_keepalive_that_blocks_a_candidate_gets_its_expiry(incident):
    cluster = incident.cluster
    for lease in (cluster.grant(3600), cluster.session(15)):
        cluster.put(b"/e/leader/%x" % lease, b"node", lease)
    cluster.clock.advance(600)

    screen = unwrapped(incident.run("scan /e/"))

    assert re.search(
        r"expires in (49m5\ds|50m) unless renewed. Until then it blocks 1 waiter", screen
    )
    assert "Scan again" not in screen
