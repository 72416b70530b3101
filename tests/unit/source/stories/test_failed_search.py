"""--source never costs the report, and says once what it has left out."""

import json
import math
import signal
import time
from pathlib import Path
from unittest import mock

import pytest

from lockdoctor.scan import bootstrap
from lockdoctor.source import source_evidence
from lockdoctor.source.by_identifier import parsing
from lockdoctor.source.by_identifier.isolation import ChildOutput
from lockdoctor.source.by_lint.loading import map_sessions
from lockdoctor.source.tree import RunLimit
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.lint.go_source import HEAD
from tests.support.source import add_source

JOB = "def count(n):\n    c.lock(f'/shop/stock/{n}')\n"
TOO_DEEP = "".join(f"{' ' * n}if x:\n" for n in range(600)) + " " * 600 + "f('/shop/stock/')\n"
TOO_DEEP += "\n" * 1_000  # or it would be skipped as minified
GO_JOB = f"""{HEAD}func sweep(ctx context.Context, s *concurrency.Session) {{
	concurrency.NewMutex(s, "/shop/floor").Lock(ctx)
}}
"""


@pytest.fixture
def shop(incident):
    for name in ("/shop/stock/7", "/shop/stock/8", "/shop/floor"):
        incident.lock(name)
    Path("job.py").write_text(JOB)
    Path("main.go").write_text(GO_JOB)
    return incident


def flatten(screen):
    return " ".join(screen.split())


def test_half_typed_call_hides_no_function(shop):
    Path("draft.py").write_text("def f(n):\n    held = locks.(key(f'/shop/stock/{n}'))\n")

    screen = shop.run("scan /shop/ --source .")

    assert "Acquired in count (job.py:2)" in screen
    assert "Not read" not in screen


def test_deep_indentation_gives_either_the_function_or_a_warning(shop):
    Path("deep.py").write_text(TOO_DEEP)

    screen = flatten(shop.run("scan /shop/ --source ."))

    # tree-sitter-python 0.25 crashes on this file, but a later version may not.
    assert ("the search crashed" in screen) != ("count (job.py:2)" in screen)


def test_crash_leaves_lints_places_and_the_text_matches(shop, monkeypatch):
    monkeypatch.setattr(parsing, "run_isolated", lambda *_: ChildOutput([], "crashed"))

    screen = flatten(shop.run("scan /shop/ --source ."))

    assert screen.count("Not read: --source: the search crashed") == 1
    assert "main.go" in screen
    assert "Mentioned in job.py:2" in screen


def test_failure_changes_no_verdict_and_is_in_json(shop, monkeypatch):
    def scan():
        document = json.loads(shop.run("scan /shop/ --source . -o json"))
        kinds = [
            [fact["kind"] for fact in it["verdicts"][0]["evidence"]] for it in document["locks"]
        ]
        return kinds, [gap for gap in document["unseen"] if "--source" in str(gap)]

    scan()  # later runs reuse its samples
    kinds, gaps = scan()
    monkeypatch.setattr(parsing, "run_isolated", lambda *_: ChildOutput([], "crashed"))
    kinds_after, gaps_after = scan()

    assert (kinds_after, len(gaps), len(gaps_after)) == (kinds, 0, 1)


def test_signal_ends_the_search_and_not_the_report(shop, monkeypatch):
    def interrupt(_, has_time):
        signal.raise_signal(signal.SIGTERM)
        return ChildOutput([], "" if has_time() else "ran out of time")

    monkeypatch.setattr(parsing, "run_isolated", interrupt)

    screen = flatten(shop.run("scan /shop/ --source ."))

    assert "the search was interrupted" in screen
    assert "Mentioned in job.py:2" in screen


def test_text_search_that_runs_out_of_time_is_reported_once(tmp_path):
    (tmp_path / "job.py").write_text(JOB)
    report = a_report(a_leak(b"/shop/stock/7"), a_leak(b"/shop/floor"))

    (gap,) = add_source(tmp_path, report, limit=RunLimit(ends_at=0.0)).coverage_gaps

    assert ("ran out of time" in gap.why, gap.is_failure) == (True, False)


def test_lint_that_never_ends_costs_only_its_own_results(shop, monkeypatch):
    def analyze_forever(_):
        while True:
            pass

    in_time = flatten(shop.run("scan /shop/ --source ."))
    status = shop.status
    monkeypatch.setattr("lockdoctor.scan.bootstrap.USUAL_LINT_S", 0)
    monkeypatch.setattr("lockdoctor.source.by_lint.source_map.analyze_sources", analyze_forever)

    late = flatten(shop.run("scan /shop/ --source . --timeout 60.5s"))

    found_place, gap = "Acquired in sweep", "Not read: --source: lint ran out"
    assert (found_place in in_time, in_time.count(gap)) == (False, 0)
    assert (found_place in late, late.count(gap)) == (True, 1)
    assert shop.status == status


@pytest.mark.parametrize(
    ("flags", "share_s"),
    [
        ("", math.inf),
        ("--timeout 260s", 100),
        ("--timeout 200s --window 0", 100),
        ("--timeout 60s --window 60s", 6),
        ("--timeout 60s", 15),
        ("--timeout 20s", 10),
    ],
)
def test_lint_gets_half_of_what_the_window_leaves_or_else_a_minimum(
    shop, monkeypatch, flags, share_s
):
    shares = []
    monkeypatch.setattr(source_evidence, "time", mock.Mock(monotonic=lambda: 0.0))
    monkeypatch.setattr(source_evidence, "map_sessions", lambda *args: shares.append(args[-1]))

    shop.run(f"scan /shop/ --source . {flags}")

    assert shares == [share_s]


@pytest.mark.parametrize(("flags", "spent_s"), [("", 0.0), ("--timeout 260s", 40.0)])
def test_lints_time_is_deducted_only_from_a_timeout_that_the_user_set(
    shop, monkeypatch, flags, spent_s
):
    clock = mock.Mock(monotonic=mock.Mock(return_value=0.0))
    timed = mock.Mock(wraps=bootstrap.run_with_timeout)
    monkeypatch.setattr(bootstrap, "time", clock)
    monkeypatch.setattr(bootstrap, "run_with_timeout", timed)
    monkeypatch.setattr(
        source_evidence,
        "map_sessions",
        lambda *_: clock.monotonic.configure_mock(return_value=40.0),
    )

    shop.run(f"scan /shop/ --source . {flags}")

    assert timed.call_args.args[-1] == spent_s


def test_reading_the_files_counts_toward_lints_time(tmp_path):
    (tmp_path / "notes.py").touch()

    with pytest.raises(TimeoutError):
        map_sessions(tmp_path, ends_at=time.monotonic() - 1)


@pytest.mark.parametrize(("spare_bytes", "gap_count"), [(0, 0), (-1, 1)])
def test_largest_files_without_the_name_are_skipped_first(
    tmp_path, monkeypatch, spare_bytes, gap_count
):
    files = {
        "keys.py": "STOCK_KEY = '/shop/stock/'\n" + "#\n" * 900,
        "job.py": "def count(n): c.lock(names.key(n))",
        "names.py": "def key(n): return keys.STOCK_KEY + n",
        "generated.py": "#\n" * 500,
    }
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    limit_bytes = sum(map(len, files.values())) + spare_bytes
    monkeypatch.setattr("lockdoctor.source.by_identifier.search.MAX_PROJECT_BYTES", limit_bytes)

    report = add_source(tmp_path, a_report(a_leak(b"/shop/stock/7")))

    (listed,) = report.lock_code.values()
    assert (listed.places[0].function, len(report.coverage_gaps)) == ("count", gap_count)


def test_lint_skips_only_large_files_without_etcd_once_its_memory_is_used(tmp_path, monkeypatch):
    padding = "//\n" * 70_000
    files = {"a.go": "package main\n", "b.go": f"package main\n{padding}", "c.go": GO_JOB + padding}
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    monkeypatch.setattr("lockdoctor.source.by_lint.loading.MAX_KEPT_BYTES", 1)
    warnings = []

    report = add_source(tmp_path, a_report(a_leak(b"/shop/floor")), warnings.append)

    (listed,), (warning,) = report.lock_code.values(), warnings
    assert listed.places[0].fact != "passes the name to NewMutex"
    assert "1 file" in warning
    assert "b.go" in warning
