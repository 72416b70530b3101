"""Checks of holders whose work shows on an HTTP page, served by a real server."""

from __future__ import annotations

import io
import itertools
import socket
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.analysis.report import Report
from lockdoctor.evidence.coverage import Part
from lockdoctor.evidence.holds import PageFailed, PageUnchanged
from lockdoctor.locks.policy import Limits, Policy, Rule
from lockdoctor.model.verdict import Confidence, Severity, Verdict, VerdictKind
from lockdoctor.output.json_report import write_document
from lockdoctor.processes import sources
from tests.support.processes.http_server import Reply, http, raw, serving_paths
from tests.unit.scan.test_with_history import ONE_LOOK, leak, looks, nothing

SECRET = "s3cret"
ERROR = http(b"stalled", "503 Service Unavailable")


def in_turn(*replies: Reply) -> Reply:
    """Give each answer once, and the last one for ever."""
    left: Iterator[Reply] = itertools.chain(replies, itertools.repeat(replies[-1]))

    def reply(connection: socket.socket) -> None:
        next(left)(connection)

    return reply


def checked(folder: Path, page: Reply, runs: int = 3, max_stall_s: float = 500.0) -> list[Report]:
    """Check a leaked lock every five minutes, whose holder has a page of its progress."""
    with serving_paths({f"/jobs?token={SECRET}": page}) as server:
        url = f"http://ops:{SECRET}@127.0.0.1:{server.port}/jobs?token={SECRET}"
        rule = Rule(b"/l/", Limits(progress_url=url, max_stall_s=max_stall_s))
        request = replace(ONE_LOOK, policy=Policy(rules=(rule,), is_alerting=True))
        reports = looks(folder, leak, *[nothing] * (runs - 1), request=request)
        assert len(server.asked) == runs
    return reports


def stalled(report: Report) -> list[Verdict]:
    return [each for each in report.findings if each.kind is VerdictKind.STALLED_HOLDER]


def test_a_page_that_does_not_change_shows_a_stall(tmp_path: Path) -> None:
    """Three checks, five minutes apart, are ten minutes without progress."""
    first, second, third = checked(tmp_path, http(b"jobs done: 7"))

    assert stalled(first) == stalled(second) == []
    (verdict,) = stalled(third)
    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.LIKELY)
    (evidence,) = (each for each in verdict.evidence if isinstance(each, PageUnchanged))
    assert 598.0 < evidence.for_s < 602.0
    assert evidence.url.endswith("/jobs")


@pytest.mark.parametrize(
    "page",
    [
        in_turn(*(http(b"jobs done: %d" % number) for number in range(9))),
        in_turn(http(b"7"), ERROR, http(b"7")),
    ],
    ids=["at work", "an error in between"],
)
def test_a_page_that_has_changed_shows_none(tmp_path: Path, page: Reply) -> None:
    """Only successive readings with the same content count; an error is another content."""
    assert stalled(checked(tmp_path, page)[-1]) == []


def test_an_error_of_the_page_shows_a_stall(tmp_path: Path) -> None:
    """It is the page's own word; a hold that is younger than the limit has time to begin."""
    first, second = checked(tmp_path, ERROR, runs=2, max_stall_s=200.0)

    assert stalled(first) == []
    (verdict,) = stalled(second)
    (evidence,) = (each for each in verdict.evidence if isinstance(each, PageFailed))
    assert evidence.status == 503


def never_ends(connection: socket.socket) -> None:
    """Send one byte now and then, until the other side has gone."""
    connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
    connection.settimeout(0.05)
    for _ in range(200):
        connection.sendall(b"x")
        try:
            if not connection.recv(1):
                return
        except TimeoutError:
            continue


@pytest.mark.parametrize(
    ("page", "why"),
    [
        (http(b"x" * (sources.MAX_BYTES + 1)), "the response is larger than 1 MiB"),
        (never_ends, "timed out"),
        (http(b"", "302 Found", Location="/other"), "it redirects (HTTP 302)"),
        (http(b"", "401 Unauthorized"), "access denied: check the user and password (HTTP 401)"),
        (http(b"", "502 Bad Gateway"), "it returned HTTP 502"),
        (raw(b"\x00\xff\x1b[31m"), "the response is not HTTP"),
    ],
    ids=["huge", "slow", "redirect", "password", "proxy", "no HTTP"],
)
def test_a_page_that_was_not_read_is_a_failure_and_no_verdict(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, page: Reply, why: str
) -> None:
    """The check is unknown, and says which page and why."""
    monkeypatch.setattr(sources, "PAGE_TIMEOUT_S", 0.5)
    last = checked(tmp_path, page)[-1]

    assert stalled(last) == []
    (coverage_gaps,) = (each for each in last.coverage_gaps if each.what is Part.PROGRESS)
    assert coverage_gaps.is_failure
    assert "/jobs: " + why in str(coverage_gaps.why)


def test_no_secret_of_the_url_is_shown_or_stored(tmp_path: Path) -> None:
    """Neither in a report nor in the history, of a page that was read or was not."""
    reports = [
        *checked(tmp_path, http(b"7")),
        *checked(tmp_path, http(b"", "404 Not Found")),
        *checked(tmp_path, ERROR, max_stall_s=1.0),
    ]
    out = io.StringIO()
    for report in reports:
        write_document(report, out)

    assert "/jobs" in out.getvalue()
    assert SECRET not in out.getvalue()
    with sqlite3.connect(tmp_path / "history") as history:
        assert SECRET not in "".join(history.iterdump())
    history.close()
