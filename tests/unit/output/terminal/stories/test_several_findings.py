"""What a scan shows of several findings, for a user who arrives long after the leak."""

from __future__ import annotations

import re
from collections import defaultdict
from itertools import product

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CreatorState, LeakingCode, StillRunning
from lockdoctor.core.evidence.holds import FarBeyondPast
from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.cluster_map import Instance
from lockdoctor.core.report.findings import rank_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.golden.approved import incidents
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


def screen_of(report, width=80, **view):
    return "\n".join(render_lines(scan_parts(report, View(**view)), width=width, color=False))


@settings(max_examples=15, derandomize=True, phases=[Phase.explicit, Phase.generate])
@given(
    shapes=st.integers(2, 40).flatmap(lambda n: st.lists(finding_shapes, min_size=n, max_size=n)),
    width=st.integers(60, 200),
    is_noisy=st.booleans(),
)
@example(shapes=[(SUSPECT, 1, False)] * 7, width=80, is_noisy=True)
@example(shapes=[(SUSPECT, 1, False)] * 12, width=80, is_noisy=False)
def test_each_finding_is_in_one_of_twelve_rows(shapes, width, is_noisy):
    noise = {
        "session_verdicts": (leaked_sessions(),),
        "notes": (KeysOutside(5, 5),),
        "user_flags": UserFlags(("--endpoints", "etcd.example.org:2379")),
    }
    report = crowded_report(shapes, **(noise if is_noisy else {}))

    text = screen_of(report, width)

    _, *rows = text.partition("\n\n")[0].splitlines()
    folded = [int(number) for row in rows for number in re.findall(r"\((\d+)", row)]
    assert rows[0].startswith(report.flagged_locks[0].lock.name.decode())
    assert len(rows) <= MAX_ROWS
    assert len(rows) - len(folded) + sum(folded) == len(shapes)
    assert bool(folded) is (len(shapes) > MAX_ROWS)
    assert len(next_steps(report)) <= 4
    assert ("session leak" in text) is is_noisy
    assert report.severity.name in text


def test_rows_displace_no_note():
    remarks = {"notes": (KeysOutside(5, 5), "A recipe was skipped."), "interrupted": "Ctrl-C"}
    few, many = (screen_of(crowded_report([(SUSPECT, 0, False)] * n, **remarks)) for n in (2, 30))

    assert "outside /" in few
    assert "outside /" in many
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
    shown = incident.run(re.search(r"Inspect a suspect lock: +(.*)", screen)[1])
    incident.run(*revoke_steps(shown), typed="/jobs/999\n")

    first_row = screen.splitlines()[1]
    assert first_row.startswith("/jobs/999 ")
    assert "·" not in first_row  # its TTL history has no gaps
    assert not revoke_steps(screen)
    assert "24 revisions" in shown
    assert keys_of(incident) == job_keys


def test_without_evidence_only_the_worst_lock_is_offered_and_with_a_condition(incident):
    for name in "xyyzz":
        incident.lock(f"/jobs/{name}")

    screen = incident.run("scan /jobs/")

    assert revoke_steps(screen) == ["lockdoctor revoke /jobs/y"]
    assert "If it is not a long job" in screen


def far_longer(lock):
    return replace(lock, short_holds=ShortHolds(9, 0.3, is_own=True), is_much_longer=True)


def with_verdict(lock, *evidence, **fields):
    return replace(lock, verdicts=(replace(lock.verdict.with_evidence(*evidence), **fields),))


def like_no_similar(lock):
    return replace(lock, short_holds=ShortHolds(9, 0.3, is_own=False), is_much_longer=True)


def returned(lock):
    """Add a stack on which the function that acquired the lock has returned."""
    code = LeakingCode("a.go", 9, "run", "lock-not-released", 1, None, None)
    return with_verdict(lock, replace(code, creator=CreatorState.RETURNED))


def running(lock):
    return with_verdict(lock, StillRunning("a.go", 9, "run"))


EVIDENCE = {
    "": lambda lock: lock,
    "limit": lambda lock: with_verdict(lock, kind=VerdictKind.LEAKED_LOCK),
    "returned": returned,
    "usual": far_longer,
    "history": lambda lock: with_verdict(lock, reason=FarBeyondPast(9, 2.0)),
    "sessions": lambda lock: replace(lock, leaks_sessions=True),
    "line": lambda lock: with_verdict(lock, code_lead(file=lock.lock.name.decode())),
    "helper": lambda lock: with_verdict(lock, code_lead()),
    "similar": like_no_similar,
    "usual, helper": lambda lock: with_verdict(far_longer(lock), code_lead()),
    "usual, running": lambda lock: running(far_longer(lock)),
    "sessions, running": lambda lock: running(replace(lock, leaks_sessions=True)),
    "similar, running": lambda lock: running(like_no_similar(lock)),
}


def four_holds(cluster):
    """/l/a has two waiters, and /l/b has one. /l/c and /l/d have none."""
    for name in "aaabbcd":
        incidents.take(cluster, f"/l/{name}".encode())


@pytest.fixture(scope="module")
def four_findings():
    return incidents.sampled(four_holds, b"/l/")


@pytest.mark.parametrize(
    ("evidence", "freed", "unless_job", "shown"),
    [
        ({}, "", "a", "a"),
        ({"cd": "limit"}, "cd", "", "a"),
        ({"cd": "returned"}, "cd", "", "a"),
        ({"cd": "usual"}, "cd", "", "a"),
        ({"cd": "history"}, "cd", "", "a"),
        ({"cd": "sessions"}, "cd", "", "a"),
        ({"cd": "usual, helper"}, "cd", "", "a"),
        ({"cd": "line"}, "", "cd", "a"),
        ({"cd": "helper"}, "", "a", "ac"),
        ({"cd": "similar"}, "", "a", "ac"),
        ({"c": "usual, running", "d": "sessions, running"}, "", "a", "a"),
        ({"b": "similar"}, "", "ab", "a"),
        ({"b": "similar, running"}, "", "a", "a"),
        ({"bc": "helper"}, "", "ab", "ac"),
        ({"a": "similar"}, "", "ab", "b"),
        ({"b": "similar", "d": "limit"}, "d", "b", "a"),
        ({"ab": "helper", "d": "helper"}, "", "ab", "d"),
        ({"ab": "limit", "d": "similar"}, "ab", "", "d"),
        ({"a": "usual, helper", "b": "limit", "c": "similar", "d": "helper"}, "ba", "", "d"),
    ],
    ids=str,
)
def test_each_hold_gets_the_step_for_its_evidence(
    four_findings, evidence, freed, unless_job, shown
):
    by_name = {name: EVIDENCE[kind] for names, kind in evidence.items() for name in names}
    locks = [
        by_name.get(name, EVIDENCE[""])(lock)
        for name, lock in zip("abcd", four_findings.lock_groups, strict=True)
    ]

    steps = next_steps(replace(four_findings, lock_groups=tuple(locks)))

    def name_locks(label):
        commands = (step.command for step in steps if step.label.startswith(label))
        return "".join(re.findall(r" /l/(\w)", " ".join(commands)))

    assert name_locks("Free") == freed
    assert name_locks(("If it is not a long job", "If they are not long jobs")) == unless_job
    assert name_locks("Inspect") == shown


@pytest.mark.parametrize("evidence", ["similar", "helper"])
def test_jobs_without_waiters_are_not_offered_on_weak_evidence(evidence):
    locks = crowded_report([(SUSPECT, 0, False)] * 2).flagged_locks

    screen = screen_of(a_report(*map(EVIDENCE[evidence], locks)))

    assert revoke_steps(screen) == []
    assert "Inspect a suspect lock" in screen


@pytest.mark.parametrize("has_releases", [False, True])
def test_condition_mentions_leaders_unless_every_lock_is_known_to_be_a_job(has_releases):
    first, second = map(like_no_similar, crowded_report([(SUSPECT, 1, False)] * 2).flagged_locks)
    locks = replace(first, family_releases=9), replace(second, family_releases=9 * has_releases)

    screen = screen_of(a_report(*locks))

    assert f"If they are not long jobs{'' if has_releases else ' or leaders'}, free" in screen


def test_blocking_locks_of_one_session_are_offered_together(incident):
    incident.lock("/jobs/y", incident.lock("/jobs/x"))
    for name in "xxyzz":
        incident.lock(f"/jobs/{name}")

    (step,) = revoke_steps(incident.run("scan /jobs/"))

    assert step == "lockdoctor revoke /jobs/x /jobs/y --how release"


@pytest.mark.parametrize(("other", "is_offered"), [("leader", True), ("y", False)])
def test_suspect_is_offered_only_if_no_other_hold_could_be_the_leak(incident, other, is_offered):
    incident.lock("/jobs/x")
    incident.lock(f"/jobs/{other}")

    assert revoke_steps(incident.run("scan /jobs/")) == ["lockdoctor revoke /jobs/x"] * is_offered


def test_stuck_hold_is_offered_neither_while_it_waits_nor_in_its_grace_period(incident):
    worker = incident.lock("/v/1")
    for name in ("/v/2", "/v/3", "/v/4", "/v/1", "/v/1"):
        incident.lock(name)
    leaked = incident.lock("/v/stock")
    incident.lock("/v/stock", worker)
    incident.run("scan /v/ --max-hold 2m")
    incident.cluster.clock.advance(300)

    stuck = incident.run("scan /v/ --max-hold 2m")
    incident.cluster.revoke(leaked)
    resumed = incident.run("scan /v/ --max-hold 2m")

    assert revoke_steps(stuck) == ["lockdoctor revoke /v/stock /v/2 /v/3 /v/4 --max-hold 2m"]
    assert "May be stuck behind /v/stock: /v/1" in unwrapped(stuck)
    assert revoke_steps(resumed) == ["lockdoctor revoke /v/2 /v/3 /v/4 --max-hold 2m"]
    assert "may be finishing: /v/1" in unwrapped(resumed)


def test_deadlock_keeps_its_step_beside_a_worse_leak():
    report = incidents.sampled(incidents.mixed_locks, b"/mix/", runs=2)

    revokes = [step.label for step in next_steps(report) if step.is_revoke]

    assert revokes == ["Free the lock over the limit", "Break it"]


def test_only_a_lease_that_is_kept_alive_is_said_not_to_expire():
    *alive, other = crowded_report([(SUSPECT, 0, False)] * 3).flagged_locks

    screen = screen_of(a_report(*alive, with_verdict(other, SlowExpiry(600.0, 0.0))))

    _, on_alive, on_unrenewed = unwrapped(screen).split("WARNING ")
    assert (on_alive.startswith("2 leases"), "will not expire" in on_alive) == (True, True)
    assert ("10m to expire" in on_unrenewed, "will not" in on_unrenewed) == (True, False)


def test_map_keeps_only_the_products_with_a_finding():
    products = Instance(product="Vitess", findings=1), Instance(product="Vault")
    report = crowded_report([(SUSPECT, 0, False)] * 2, instances=products)

    assert ("Vitess" in screen_of(report), "Vault" in screen_of(report)) == (True, False)
    assert "Vault" in screen_of(report, shows_all=True)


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

    names = [lock.lock.name.decode() for lock in locks]
    assert f"longer than similar locks: {', '.join(names[3:])} A leak" in unwrapped(screen)
    assert f"a leader: {', '.join(names[:3])} " in unwrapped(screen)
    assert ("USUAL" in screen, screen.count("0.3s")) == (True, 2)
    assert "USUAL" not in screen_of(a_report(*locks))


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
    screen = screen_of(with_holders(crowded_report(shapes)), shows_all=len(shapes) > MAX_ROWS)

    assert sorted(map(int, re.findall(r"4\d{6}\b", screen))) == [
        4_000_000 + index for index in range(len(shapes))
    ]


@pytest.mark.parametrize("width", [60, 80, 160])
def test_each_of_twelve_blocks_has_its_whole_process_line_and_fix(width):
    report = with_leads(crowded_report([(SUSPECT, 1, False)] * 15), lambda index: 70 + index)

    screen = unwrapped(screen_of(with_holders(report), width))

    assert {screen.count(text) for text in ("send_reminders.py (pid", "pay.go:", "Fix:")} == {12}
    assert "3 more locks" in screen


def test_search_that_finds_nothing_keeps_the_table_and_says_so_once():
    screen = screen_of(crowded_report([(SUSPECT, 0, False)] * 5, local_processes=()))

    assert screen.startswith("LOCK ")
    assert screen.count("no process on this host") == 1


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

    assert re.search(r"\nrx/manifest +unknown |\nunknown +rx/manifest", screen)
    assert len(re.findall(r"\b777\b", screen)) == 1


def test_family_with_several_holders_is_not_attributed_to_the_first():
    report = with_holders(crowded_report([(SUSPECT, 0, True)] * 29), lambda index: 1 + index % 2)

    blocks = re.findall(r"\(pid (\d).*\n(?:   .*\n)?  Also: +(.*)", screen_of(report))

    assert blocks == [
        ("1", "/tenant/1002, /tenant/1004 and 12 more."),
        ("2", "/tenant/1003, /tenant/1005 and 11 more."),
    ]


@pytest.mark.parametrize("is_in_family", [False, True])
def test_many_locks_share_one_explanation(is_in_family):
    screen = screen_of(crowded_report([(SUSPECT, 0, is_in_family)] * 40))

    assert "WARNING  40 leases may be orphaned" in screen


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
def test_source_describes_each_line_once_among_sixteen_findings(line_of, lines, is_in_family):
    shapes = [(SUSPECT, int(index < 4), is_in_family) for index in range(16)]

    screen = screen_of(with_leads(crowded_report(shapes), line_of))

    assert list(map(int, re.findall(r"\(pay\.go:(\d+)\)", screen))) == lines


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
