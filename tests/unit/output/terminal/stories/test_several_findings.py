"""What a scan shows of several findings, for a user who arrives long after the leak."""

import re
from collections import defaultdict
from itertools import product

import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess, LogLocation, SeenReplies
from lockdoctor.core.evidence.short_holds import ShortHolds, SlowExpiry
from lockdoctor.core.locks.locks import Kind, Recipe
from lockdoctor.core.model.verdict import Severity, VerdictKind
from lockdoctor.core.report.cluster_map import Instance
from lockdoctor.core.report.code_list import CodeList, ListedPlace
from lockdoctor.core.report.findings import rank_lock
from lockdoctor.core.report.notes import KeysOutside
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.block import list_blocks
from lockdoctor.output.messages.code_lines import list_lines
from lockdoctor.output.messages.next_steps import next_steps
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.terminal.blocks import render_line
from lockdoctor.output.terminal.layout import render_lines
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.golden.approved import incidents
from tests.support.commands.incident import keys_of, read_sessions, revoke_steps, unwrapped
from tests.support.factories.processes import code_lead, with_code_lists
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
    incident.run(*revoke_steps(screen), typed="/jobs/999\nq\n")

    first_row = screen.splitlines()[1]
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
    assert unwrapped(screen).count("log for progress") == 1
    assert (incident.status, keys_of(incident)) == (0, job_keys)


def with_verdict(lock, *evidence, **fields):
    return replace(lock, verdicts=(replace(lock.verdict.with_evidence(*evidence), **fields),))


@pytest.mark.parametrize("lock_count", [1, 2])
@pytest.mark.parametrize("state", STATES)
def test_report_says_how_to_tell_only_if_a_leak_is_unproven(state, lock_count):
    screen = unwrapped(screen_of(crowded_report([(state, 1, False)] * lock_count)))

    assert screen.count("log for progress") == (state == SUSPECT)


@pytest.mark.parametrize(("limit_s", "orphan_count"), [(36000.0, 2), (1.0, 3), (None, 3)])
def test_job_within_its_limit_is_not_counted_as_orphaned(limit_s, orphan_count):
    job, *others = crowded_report([(SUSPECT, 1, False)] * 3).flagged_locks

    screen = screen_of(a_report(replace(job, max_hold_s=limit_s), *others))

    assert f"{orphan_count} leases may be orphaned" in screen
    assert ("1 lock is within its limit so far" in screen) is (orphan_count == 2)


def test_stuck_hold_has_its_own_step_while_it_waits_and_in_its_grace_period(incident):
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

    own = "lockdoctor revoke /v/1 --max-hold 2m"
    assert revoke_steps(stuck) == ["lockdoctor revoke /v/stock /v/2 /v/3 /v/4 --max-hold 2m", own]
    assert read_sessions(stuck) == [["/v/1", "/v/stock"]]
    assert revoke_steps(resumed) == ["lockdoctor revoke /v/2 /v/3 /v/4 --max-hold 2m", own]
    assert "/v/1: Its session recently waited for another lock." in unwrapped(resumed)


def test_deadlock_keeps_its_step_beside_a_worse_leak():
    report = incidents.sampled(incidents.mixed_locks, b"/mix/", runs=2)

    revokes = [step.command.split(maxsplit=2)[2] for step in next_steps(report) if step.is_revoke]

    assert revokes == ["/mix/billing", "/mix/acct-a", "/mix/acct-b"]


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


def test_holds_that_stand_out_are_told_apart_from_possible_jobs():
    locks = crowded_report([(SUSPECT, 0, False)] * 5).flagged_locks
    short_holds = ShortHolds(holds=9, median_s=0.3, is_own=False)
    stuck = [replace(lock, short_holds=short_holds, is_much_longer=True) for lock in locks[3:]]

    report = a_report(*sorted([*locks[:3], *stuck], key=rank_lock))
    screen, narrow = screen_of(report), screen_of(report, width=40)

    names = [lock.lock.name.decode() for lock in locks]
    assert f"longer than similar holds: {', '.join(names[3:])} A leak" in unwrapped(narrow)
    assert f"a leader: {', '.join(names[:3])} " in unwrapped(narrow)
    assert ("USUAL" in narrow, [screen.count(name) for name in names]) == (False, [1] * 5)
    assert ("USUAL" in screen, screen.count("0.3s")) == (True, 2)
    assert "USUAL" not in screen_of(a_report(*locks))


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
def test_local_shows_every_pid_in_its_details_and_its_row(shapes):
    screen = screen_of(with_holders(crowded_report(shapes)), shows_all=len(shapes) > MAX_ROWS)

    pids = [str(4_000_000 + index) for index in range(len(shapes))]
    details, table, *_ = screen.split("\n\n")
    assert re.findall(r"4\d{6}\b", details) == re.findall(r"4\d{6}\b", table) == pids


@pytest.mark.parametrize(("process_count", "cell"), [(1, "700"), (2, "700, 701"), (3, "several")])
def test_folded_row_has_the_pids_of_its_holders(process_count, cell):
    report = crowded_report([(SUSPECT, 0, True)] * 30)

    screen = screen_of(with_holders(report, lambda index: 700 + index % process_count))

    assert re.search(rf"\(24\) .*  {cell}\n", screen)
    assert "PID" not in screen_of(report)


def test_commands_of_the_steps_are_aligned():
    steps = screen_of(crowded_report([(SUSPECT, 0, False)] * 3), 100).split("\n\n")[-1]

    assert len({line.index("lockdoctor") for line in steps.splitlines()}) == 1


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


@pytest.mark.parametrize("width", [60, 80, 160])
def test_each_of_twelve_blocks_has_its_whole_process_line_and_fix(width):
    report = with_leads(crowded_report([(SUSPECT, 1, False)] * 15), lambda index: 70 + index)

    screen = unwrapped(screen_of(with_holders(report), width))

    assert {screen.count(text) for text in ("send_reminders.py (pid", "pay.go:", "Fix:")} == {12}
    assert "3 more locks" in screen


@pytest.mark.parametrize("shows_all", [False, True])
def test_details_come_first_and_are_followed_by_the_plain_report(shows_all):
    report = crowded_report([(SUSPECT, 1, False)] * 3)
    traced = with_holders(report)

    details, table, *summary, _ = screen_of(traced, shows_all=shows_all).split("\n\n")

    assert details.splitlines()[::2] == [lock.lock.name.decode() for lock in report.flagged_locks]
    assert table.startswith("LOCK")
    assert summary == screen_of(report, shows_all=shows_all).split("\n\n")[1:-1]


@pytest.mark.parametrize("lock_count", [1, 2])
def test_log_is_shown_only_under_its_holder_and_can_be_pasted(lock_count):
    report = with_holders(crowded_report([(SUSPECT, 1, False)] * lock_count))
    first, *others = report.local_processes
    path = "/var/log" + "/a directory" * 9
    logs = LogLocation((path,)), LogLocation(("journalctl", "-u", "a\x1b[2J"), is_guess=True)

    screen = screen_of(replace(report, local_processes=(replace(first, logs=logs), *others)))

    assert re.findall("Log: +(.*)", screen) == [f"'{path}'", r"probably journalctl -u $'a\033[2J'"]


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

    assert re.search(r"\nrx/manifest +unknown ", screen)
    assert screen.count("pid 777") == 1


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
    return with_code_lists(replace(report, lock_groups=tuple(locks)))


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


def test_steps_for_many_long_ttls_classify_only_the_first():
    """A report can have thousands, and only the first gets steps."""
    long_ttl, waiters, is_in_family = (VerdictKind.LONG_TTL, Severity.WARNING), 0, True
    report = crowded_report([(long_ttl, waiters, is_in_family)] * 3)
    blocks = list_blocks(report)

    assert next_steps(report, blocks) == blocks[0].steps
    assert ["situation" in block.__dict__ for block in blocks] == [True, False, False]
