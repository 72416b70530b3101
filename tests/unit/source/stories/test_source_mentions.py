"""`--source` in any language: the text is searched where no analyzer has a call that fits."""

import os
import sys

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.leads import (
    CodeCallers,
    CodeLead,
    CodeMentions,
    Mention,
    SharedSession,
)
from lockdoctor.core.evidence.process_data import LocalProcess, SeenReplies
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.model.verdict import first_evidence
from lockdoctor.errors import ConfigError
from tests.support.factories.report_examples import a_healthy_lock, a_leak
from tests.support.factories.reports import a_report
from tests.support.lint.go_source import HEAD
from tests.support.output.screen import code_lines
from tests.support.source import add_source

LOCK = a_leak(b"/locks/payouts")
JAVA = 'class Settlement {\n  String name = "/locks/payouts"; // secret\n}\n'
PYTHON = 'import etcd3\n\nself.lock = client.lock("payouts")\n'
GO = (
    HEAD
    + """func pay(ctx context.Context, s *concurrency.Session) error {
	m := concurrency.NewMutex(s, "/locks/payouts")
	return work(m.Lock(ctx))
}
"""
)
ANY_NAME = (
    HEAD
    + """func pay(ctx context.Context, s *concurrency.Session) {
	m := concurrency.NewMutex(s, os.Getenv("LOCK"))
	if err := m.Lock(ctx); err != nil {
		return
	}
	UNLOCK
}
"""
)


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def scan(root, files, lock=LOCK, path=".", **fields):
    """Return the report with the source added, and the warnings."""
    for name, text in files.items():
        (root / name).write_text(text)
    warnings = []
    return add_source(root / path, a_report(lock, **fields), warnings.append), warnings


def added(report):
    return [
        type(fact) for fact in report.all_locks[0].verdict.evidence[len(LOCK.verdict.evidence) :]
    ]


@pytest.mark.parametrize("path", [".", "Settlement.java"])
def test_java_gets_a_line_and_no_other_verdict(path, tmp_path):
    report, warnings = scan(tmp_path, {"Settlement.java": JAVA}, path=path)

    assert [line.text for line in code_lines(report)] == ["Settlement.java:2 mentions this name"]
    verdict = report.all_locks[0].verdict
    assert (replace(verdict, evidence=verdict.evidence[:-1]), warnings) == (LOCK.verdict, [])


def test_python_without_a_lint_finding_gets_its_line(tmp_path):
    lock = replace(LOCK, lock=replace(LOCK.lock, recipe=Recipe.PYTHON_ETCD3))

    report, _ = scan(tmp_path, {"pay.py": PYTHON}, lock)

    assert added(report) == [CodeCallers]
    calls = report.all_locks[0].verdict.evidence[-1]
    assert [call.line for call in calls.callers] == [call.line for call in calls.handed_on] == [3]


@pytest.mark.parametrize(
    ("name", "kinds"), [("payouts", [CodeCallers, SharedSession]), ("other", [CodeMentions])]
)
def test_text_is_searched_only_if_no_call_fits(name, kinds, tmp_path):
    files = {"pay.go": GO.replace("payouts", name), "Settlement.java": JAVA}

    assert added(scan(tmp_path, files)[0]) == kinds


@pytest.mark.parametrize("unlock", ["defer m.Unlock(context.Background())", ""])
@pytest.mark.parametrize("java", [JAVA, ""], ids=["mentioned", "not mentioned"])
def test_call_that_fits_any_name_hides_no_mention_and_stays(java, unlock, tmp_path):
    files = {"pay.go": ANY_NAME.replace("UNLOCK", unlock), "Settlement.java": java}

    code = code_lines(scan(tmp_path, files)[0])[0].text

    assert "pay.go" in code
    assert ("mention" in code, "Settlement.java:2" in code) == (bool(java), bool(java))


def test_shared_session_stays_protected_if_the_name_comes_from_another_file(tmp_path):
    go = ANY_NAME.replace("UNLOCK", "defer m.Unlock(context.Background())")

    report, _ = scan(tmp_path, {"pay.go": go, "app.yaml": "lock: /locks/payouts\n"})

    assert added(report) == [CodeCallers, SharedSession, CodeMentions]


def held_by(program, *, is_remembered):
    """Return the fields of a report that knows the holder of LOCK by its keepalive replies."""
    key = LOCK.lock.holder
    replies = SeenReplies(new=frozenset({key.lease_id}))
    process = LocalProcess(pid=812, program=program, script="Pay", user="app", replies=replies)
    if not is_remembered:
        return {"local_processes": (process,)}
    seen = SeenHolder(
        hold=key.hold, process=process.name, program=program, script="Pay", host="web-1", seen_at=0
    )
    return {"seen_holders": {key.lease_id: seen}}


@pytest.mark.parametrize("is_remembered", [False, True])
@pytest.mark.parametrize(
    ("program", "other_file", "expected"),
    [
        ("java", "go.mod", "the holder is not in this source, which has no Java files."),
        ("java", "Pay.kt", "Pay.kt:2 mentions this name"),
        ("node", "pay.ts", "pay.ts:2 mentions this name"),
        ("python3.12", "pay.yaml", "pay.yaml:2 mentions this name"),
        ("billing", "Pay.java", "pay.go:15 pay "),  # it may be Go's KeepAliveOnce
    ],
)
def test_line_in_another_language_than_the_holders_is_not_blamed(
    program, other_file, expected, is_remembered, tmp_path
):
    files = {"pay.go": GO, other_file: "" if other_file == "go.mod" else JAVA}

    report, _ = scan(tmp_path, files, **held_by(program, is_remembered=is_remembered))

    assert code_lines(report)[0].text.startswith(expected)


@pytest.mark.parametrize(("program", "is_listed"), [("etcdctl", True), ("billing", False)])
@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("pay.py", 'def pay():\n    run(["etcdctl", "lock", "/locks/payouts"])\n'),
        ("pay.js", 'function pay() {\n  spawn("etcdctl", ["lock", "/locks/payouts"]);\n}\n'),
    ],
)
def test_holder_that_is_etcdctl_rules_out_no_language(file, text, program, is_listed, tmp_path):
    leases = frozenset({LOCK.lock.holder.lease_id})
    holder = LocalProcess(pid=812, program=program, user="app", is_go=True, leases=leases)

    alone, _ = scan(tmp_path, {file: text})
    with_holder, _ = scan(tmp_path, {}, local_processes=(holder,))

    assert code_lines(alone)[0].text.startswith(f"{file}:2 pay")
    assert (code_lines(with_holder) == code_lines(alone)) is is_listed


@pytest.mark.parametrize("is_remembered", [False, True])
def test_holders_main_class_is_preferred_to_another_that_uses_the_constant(is_remembered, tmp_path):
    files = {"Names.java": 'static final String PAYOUTS = "/locks/payouts";'}
    files |= dict.fromkeys(["Audit.java", "Pay.java"], "\nnew Lease(Names.PAYOUTS).take();")

    report, _ = scan(tmp_path, files, **held_by("java", is_remembered=is_remembered))

    assert [(place.file, place.line) for place in code_lines(report)[0].places] == [
        ("Pay.java", 2),
        ("Names.java", 1),
    ]


@pytest.mark.parametrize(
    ("wait", "is_explained"),
    [
        (HolderWaits(b"/locks/ledger"), True),
        (HolderWaits(b"/locks/ledger", is_attempt=True, limit_s=60), False),
        (None, False),
    ],
)
def test_holder_that_is_stuck_behind_another_lock_needs_no_look_at_its_release(
    wait, is_explained, tmp_path
):
    go = ANY_NAME.replace('os.Getenv("LOCK")', '"/locks/payouts"')
    go = go.replace("UNLOCK", "other.Keep(m, s)")

    report, _ = scan(tmp_path, {"pay.go": go}, replace(LOCK, waits_for=wait))

    calls = first_evidence(report.all_locks[0].verdicts, CodeCallers)
    assert calls.describe().endswith("pay.go:15).") is is_explained


def test_healthy_lock_is_not_searched_for(tmp_path):
    lock = a_healthy_lock()

    report, _ = scan(tmp_path, {"a.js": repr(lock.lock.name)}, lock)

    assert report.all_locks == (lock,)


def test_search_without_a_result_counts_its_files(tmp_path):
    report, _ = scan(tmp_path, {"a.js": "", "a.jar": "\0"})

    assert report.all_locks[0].verdict.evidence[-1] == CodeMentions(
        searched_files=1, skipped_files=1
    )


@pytest.mark.parametrize(
    ("files", "warning_count"),
    [({"pay.go": GO}, 1), ({"Settlement.java": JAVA}, 1), ({"Pay.cs": JAVA}, 0)],
)
def test_search_needs_no_extra_and_names_it_only_where_it_would_help(
    files, warning_count, tmp_path, monkeypatch
):
    def lack_extra(_sources):
        raise ImportError

    monkeypatch.setattr("lockdoctor.source.by_lint.loading.map_source_sessions", lack_extra)
    monkeypatch.setitem(sys.modules, "tree_sitter_java", None)

    report, warnings = scan(tmp_path, files)

    assert len(report.all_locks[0].verdict.evidence[-1].places) == 1
    assert ["[lint]" in warning for warning in warnings] == [True] * warning_count


@pytest.mark.skipif(os.geteuid() == 0, reason="root can read everything")
def test_unreadable_part_of_the_source_does_not_stop_the_scan(tmp_path):
    (tmp_path / "closed").mkdir(0)
    (tmp_path / "closed.py").touch(0)

    report, (warning,) = scan(tmp_path, {"Settlement.java": JAVA})

    assert report.all_locks[0].verdict.evidence[-1].skipped_files == 2
    assert "closed.py" in warning


@pytest.mark.parametrize("path", ["missing", "pipe"])
def test_path_that_is_no_source_is_refused_before_the_scan(path, tmp_path):
    os.mkfifo(tmp_path / "pipe")

    with pytest.raises(ConfigError, match=path):
        add_source(tmp_path / path, a_report(LOCK))


REPORTS = """import etcd3
def report(client, tenant):
    lock = client.lock(f"report-{tenant}")
    if not lock.acquire():
        return
    rows = query(tenant)
    EXIT
    lock.release()
def backfill(client):
    with client.lock("backfill"), client.lock("report-all"):
        work()
"""


def describe_python_lock(root, name, statement="pass"):
    lock = replace(LOCK, lock=replace(LOCK.lock, name=name, recipe=Recipe.PYTHON_ETCD3))
    report, _ = scan(root, {"jobs.py": REPORTS.replace("EXIT", statement)}, lock)
    return code_lines(report)[0].text


@pytest.mark.parametrize(
    ("name", "beginning"),
    [
        (b"/locks/report-acme", "jobs.py:4 report can raise"),
        (b"/locks/report-all", "jobs.py:4 report may acquire it"),
        (b"/own/report-acme", "jobs.py:4 report may acquire"),
        (b"/locks/backfill", "jobs.py:10 backfill"),
        (b"/locks/old/report-acme", "jobs.py:3 report passes the name to lock"),
    ],
)
def test_python_leak_is_blamed_only_for_names_that_fit(name, beginning, tmp_path):
    assert describe_python_lock(tmp_path, name).startswith(beginning)


@pytest.mark.parametrize(
    ("statement", "problem"),
    [
        ("pass", "can raise at line 6 without"),
        ("if not rows: raise Empty()", "can raise at line 6 or 7 without"),
        ("if not rows: return none()", "can return at line 7, or raise at line 6, without"),
    ],
)
def test_python_lead_tells_an_exception_from_a_return(statement, problem, tmp_path):
    assert problem in describe_python_lock(tmp_path, b"/locks/report-acme", statement)


@pytest.mark.parametrize(("layout", "is_lead"), [("etcd3gw", True), ("single-key-empty", False)])
def test_python_leak_is_a_lead_for_the_single_keys_of_etcd3gw_only(layout, is_lead, tmp_path):
    key = replace(LOCK.lock, name=b"/locks/report-acme", recipe=Recipe.SINGLE_KEY, layout=layout)

    report, _ = scan(tmp_path, {"jobs.py": REPORTS}, replace(LOCK, lock=key))

    assert ("without releasing it" in code_lines(report)[0].text) is is_lead


ROSTER = """import etcd3
AREAS = ["north", "south"]
def publish(client, area):
    lock = client.lock(NAME)
    if lock.acquire():
        try: work()
        finally: lock.release()
"""
HELD = """import etcd3
@contextmanager
def held(name):
    lock = client.lock(name)
    if not lock.acquire(): raise Busy()
    timer = Timer(5, lambda: lock.refresh())
    timer.start()
    yield lock
    timer.cancel()
    lock.release()
"""


def list_python_evidence(root, files, name):
    lock = replace(LOCK, lock=replace(LOCK.lock, name=name, recipe=Recipe.PYTHON_ETCD3))
    report, _ = scan(root, files, lock)
    return report.all_locks[0].verdict.evidence[len(LOCK.verdict.evidence) :]


@pytest.mark.parametrize("template", ["roster/{area}", "{area}/roster"])
def test_python_call_that_fits_comes_before_a_mention(template, tmp_path):
    files = {"roster.py": ROSTER.replace("NAME", f"f{template!r}")}
    name = f"/locks/{template}".format(area="north").encode()

    calls, mentions = list_python_evidence(tmp_path, files, name)

    assert ([call.line for call in calls.callers], calls.handed_on) == ([4], ())
    assert [place.line for place in mentions.places] == [2]


def test_python_call_without_a_leak_is_not_listed_if_it_fits_every_name(tmp_path):
    files = {"roster.py": ROSTER.replace("NAME", "area")}

    (mentions,) = list_python_evidence(tmp_path, files, b"/locks/north")

    assert [place.line for place in mentions.places] == [2]


def test_leaking_context_manager_is_named_with_its_yield_and_its_caller(tmp_path):
    files = {"locks.py": HELD, "jobs.py": 'with held("reminders"): send()'}

    lead, mentions = list_python_evidence(tmp_path, files, b"/locks/reminders")

    assert (lead.function, lead.problem) == ("held", "can raise at line 8 without releasing it")
    assert mentions.places == (Mention(str(tmp_path / "jobs.py"), 1, ending="reminders"),)


@pytest.mark.parametrize(
    ("caller", "is_lead"),
    [
        ('held("reminders")', False),
        ('KIND = "reminders"\nlocks.held(name=f"{KIND}-{day}")', False),
        ('held("reminders"); held("pay" + kind)', True),
        ('held("reminders"); held(argv[1])', True),
        ('held("reminders"); pool.map(held, names)', True),
        ('held("reminders"); from locks import held as hold', True),
        ('held("reminders"); held(', True),
        ("", True),
    ],
)
def test_leaking_helper_is_no_lead_for_a_name_that_no_caller_passes(caller, is_lead, tmp_path):
    files = {"locks.py": HELD, "jobs.py": caller, "pay.py": ROSTER.replace("NAME", '"payouts"')}

    facts = list_python_evidence(tmp_path, files, b"/locks/payouts")

    assert (CodeLead in map(type, facts)) is is_lead


@pytest.mark.parametrize("script", ["", 'held("payouts")'], ids=["outside", "without-suffix"])
def test_leaking_helper_stays_a_lead_if_no_other_call_has_the_name(script, tmp_path):
    files = {"locks.py": HELD, "jobs.py": 'held("reminders")', "pay": script}

    lead, *_ = list_python_evidence(tmp_path, files, b"/locks/payouts")

    assert lead.function == "held"


def test_of_two_leaking_helpers_the_lead_is_the_one_that_gets_the_name(tmp_path):
    files = {"a.py": HELD, "b.py": HELD.replace("held", "guard")}
    files["jobs.py"] = 'held("reminders"); guard("payouts")'

    lead, *_ = list_python_evidence(tmp_path, files, b"/locks/payouts")

    assert (lead.function, lead.candidates) == ("guard", ())


@pytest.mark.parametrize(
    ("old", "new"),
    [("@contextmanager", "@app.task"), ("    lock = ", "    name = rename(name)\n    lock = ")],
)
def test_helper_whose_callers_do_not_decide_its_name_stays_a_lead(old, new, tmp_path):
    helper = HELD.replace(old, new).replace("yield lock", "work()")
    files = {"locks.py": helper, "jobs.py": 'held("reminders")'}
    files["pay.py"] = ROSTER.replace("NAME", '"payouts"')

    assert isinstance(list_python_evidence(tmp_path, files, b"/locks/payouts")[0], CodeLead)
