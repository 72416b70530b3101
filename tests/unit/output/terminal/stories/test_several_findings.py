"""What a scan shows of several findings, for a user who arrives long after the leak."""

import re
from collections import defaultdict
from itertools import product

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess, LogLocation, SeenReplies
from lockdoctor.core.evidence.short_holds import SlowExpiry
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.cluster_map import Instance
from lockdoctor.core.report.code_list import CodeList, ListedPlace
from lockdoctor.core.report.findings import rank_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.output.messages.code_lines import list_lines
from lockdoctor.output.messages.groups import group_locks
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.terminal.blocks import render_line
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.support.commands.incident import keys_of, revoke_steps, unwrapped
from tests.support.factories.processes import code_lead, with_code_lists
from tests.support.factories.report_examples import a_healthy_lock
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
    incident.run(*revoke_steps(screen), typed="/jobs/999\nq\n")

    first_row = next(line for line in screen.splitlines() if line.startswith("/jobs/"))
    assert first_row.startswith("/jobs/999 ")
    assert "·" not in first_row  # its TTL history has no gaps
    assert keys_of(incident) == job_keys


@pytest.mark.parametrize("scope", ["/jobs/", "", "--all-keys", "/jobs/ /other/ --no-history"])
def test_user_can_skip_a_job_with_a_waiter_and_free_a_leak_without_one(incident, scope):
    incident.lock("/jobs/backup")
    incident.lock("/jobs/backup")
    job_keys = keys_of(incident)
    incident.lock("/jobs/mail")

    screen = incident.run(f"scan {scope}")
    (step,) = revoke_steps(screen)
    incident.run(step, typed="\n/jobs/mail\n")

    assert not re.search("backup|mail", step)
    assert (incident.status, keys_of(incident)) == (0, job_keys)


def with_verdict(lock, *evidence, **fields):
    return replace(lock, verdicts=(replace(lock.verdict.with_evidence(*evidence), **fields),))


@pytest.mark.parametrize("lock_count", [1, 2])
@pytest.mark.parametrize("state", STATES)
def test_report_says_how_to_tell_only_if_a_leak_is_unproven(state, lock_count):
    screen = unwrapped(screen_of(crowded_report([(state, 1, False)] * lock_count)))

    assert len(re.findall("log for progress|progress in each log", screen)) == (state == SUSPECT)


@pytest.mark.parametrize(("limit_s", "sizes"), [(36000.0, [2, 1]), (None, [3])])
def test_job_within_its_limit_has_a_group_of_its_own(limit_s, sizes):
    job, *others = crowded_report([(SUSPECT, 1, False)] * 3).flagged_locks

    groups = group_locks(a_report(replace(job, max_hold_s=limit_s), *others))

    assert [len(group.locks) for group in groups] == sizes


def test_stuck_hold_is_said_to_wait_and_then_to_have_waited(incident):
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

    step = "lockdoctor revoke --prefix /v/ --max-hold 2m"
    assert revoke_steps(stuck) == revoke_steps(resumed) == [step]
    assert re.search(r"v/1 .*\n  Its session is also waiting for /v/stock", stuck)
    assert re.search(r"v/1 .*\n  Its session recently waited for another lock", resumed)


def test_only_a_lease_that_is_kept_alive_is_said_not_to_expire():
    *alive, other = crowded_report([(SUSPECT, 0, False)] * 3).flagged_locks

    screen = screen_of(a_report(*alive, with_verdict(other, SlowExpiry(600.0, 0.0))))

    _, on_alive, on_unrenewed = unwrapped(screen).split("WARNING ")
    assert "They will not expire" in on_alive
    assert ("can take 10m" in on_unrenewed, "will not" in on_unrenewed) == (True, False)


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
    assert re.search(r"NOTE +/jobs/z: held \S+ of its 10m\. 4 more holds .*\n\n", screen)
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


def test_limit_that_cannot_decide_says_so_beside_many_findings(incident):
    for name in ("old", *WORDS[:8], *WORDS[:8]):
        incident.lock(f"/jobs/{name}")

    assert re.search(r"NOTE +/jobs/old: held", incident.run("scan /jobs/ --max-hold 10m"))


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
def test_local_shows_every_pid_in_its_row(shapes):
    screen = screen_of(with_holders(crowded_report(shapes)), shows_all=len(shapes) > MAX_ROWS)

    pids = [str(4_000_000 + index) for index in range(len(shapes))]
    table = re.split("\nHolders|\nNext", screen)[0]
    assert sorted(re.findall(r"4\d{6}\b", table)) == pids


@pytest.mark.parametrize(("process_count", "cell"), [(1, "700"), (2, "several")])
def test_folded_row_is_not_attributed_to_its_first_holder(process_count, cell):
    report = crowded_report([(SUSPECT, 0, True)] * 30)

    screen = screen_of(with_holders(report, lambda index: 700 + index % process_count))

    assert re.search(rf"\(24\) .* {cell}\n", screen)


@pytest.mark.parametrize(("lock_count", "misses"), [(1, 1), (2, 0)])
def test_unknown_key_beside_several_findings_has_no_line_for_a_missing_holder(lock_count, misses):
    key = a_key(b"rx/manifest", lease_id=0x99)
    lock = a_lock(
        key.key, holder=key, recipe=Recipe.SINGLE_KEY, kind=Kind.UNKNOWN, layout="single-key-empty"
    )
    unknown = a_lock_report(lock, a_verdict(VerdictKind.UNDETERMINED, lock=lock))
    report = with_holders(crowded_report([(SUSPECT, 1, False)] * lock_count))

    screen = screen_of(replace(report, lock_groups=(*report.lock_groups, unknown)))

    assert screen.count("not found") == misses


@pytest.mark.parametrize("lock_count", [1, 2])
def test_log_is_shown_once_and_is_escaped(lock_count):
    report = with_holders(crowded_report([(SUSPECT, 1, False)] * lock_count))
    first, *others = report.local_processes
    path = "/var/log" + "/a directory" * 9
    logs = LogLocation((path,)), LogLocation(("journalctl", "-u", "a\x1b[2J"), is_guess=True)

    screen = screen_of(replace(report, local_processes=(replace(first, logs=logs), *others)))

    assert screen.count("a directory'\n") == 1
    assert screen.count(r"probably journalctl -u $'a\033[2J'") == 1


def test_search_that_finds_nothing_marks_each_row_and_explains_that_once():
    screen = screen_of(crowded_report([(SUSPECT, 0, False)] * 5, local_processes=()))

    assert (screen.count("  not found\n"), screen.count("on another host")) == (5, 1)


@pytest.mark.parametrize("lock_count", [1, 4])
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
        ),
        shows_all=lock_count > 1,
    )

    assert re.search(r"\nrx/manifest +unknown ", screen)
    assert screen.count("pid 777") == 1


def with_leads(report, line_of):
    """Return the report as after --source. `line_of` maps a lock's rank to its line, or None."""
    locks = list(report.lock_groups)
    for index, lock in enumerate(report.flagged_locks):
        if line := line_of(index):
            verdict = lock.verdict.with_evidence(
                code_lead(file="pay.go", line=line, function=f"pay{line}")
            )
            locks[index] = replace(lock, verdicts=(verdict,))
    return with_code_lists(replace(report, lock_groups=tuple(locks)))


@pytest.mark.parametrize("is_in_family", [False, True])
@pytest.mark.parametrize(
    ("line_of", "lines"),
    [
        (lambda _: 70, [70]),
        (lambda index: 70 if index == 15 else None, [70]),
        (lambda index: 70 + index % 3, [70, 71, 72, 72, 70, 71]),  # the folded row has all
    ],
    ids=["shared", "only the last lock's", "three lines"],
)
def test_rows_with_one_place_share_its_line_among_sixteen_findings(line_of, lines, is_in_family):
    shapes = [(SUSPECT, int(index < 4), is_in_family) for index in range(16)]

    screen = screen_of(with_leads(crowded_report(shapes), line_of))

    assert list(map(int, re.findall(r"pay\.go:(\d+)", screen))) == lines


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


def test_long_path_stays_on_one_line_with_its_number():
    path = "src/" * 20 + "Lock.java"
    listed = CodeList(places=(ListedPlace(path, 26, fact="mentions it"),))

    lines = render_lines(map(render_line, list_lines(listed, ".")), width=80, color=False)

    assert [line.split() for line in lines] == [["Code:", f"{path}:26"], ["mentions", "it"]]


def test_heading_of_several_locks_says_only_what_is_true_of_each(incident):
    cluster = incident.cluster
    for name, ttl_s in (("/l/hour", 3600), ("/l/day", 86400)):
        incident.lock(name, cluster.grant(ttl_s))
    for name in ("/l/one", "/l/two"):
        cluster.put(f"{name}/694d9b0000821541".encode())
        incident.lock(name)

    screen = incident.run("scan /l/ --window 5s")

    headings = re.findall(r"^(?:WARNING|CRITICAL) +(.*)", screen, re.MULTILINE)
    assert sorted(headings) == ["Each has a long TTL.", "Each never expires: its key has no lease."]
