"""Tests for stall detection through a progress URL, using a real HTTP server."""

import io
import itertools
import socket
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import Part
from lockdoctor.core.evidence.holds import PageFailed, PageUnchanged
from lockdoctor.core.locks.policy import ConfigTable, Limits, Policy
from lockdoctor.core.model.verdict import Confidence, Severity
from lockdoctor.core.report.report import Report
from lockdoctor.output.json.report import write_document
from lockdoctor.processes import progress_page
from tests.support.processes.http_server import Reply, http, raw, serving_paths
from tests.support.scan.progress import stalled
from tests.support.scan.repeated_scans import ONE_LOOK, leak, looks, nothing

SECRET = "s3cret"
ERROR = http(b"stalled", "503 Service Unavailable")


def in_turn(*replies: Reply) -> Reply:
    """Send each reply once, then repeat the last one."""
    left: Iterator[Reply] = itertools.chain(replies, itertools.repeat(replies[-1]))

    def reply(connection: socket.socket) -> None:
        next(left)(connection)

    return reply


def checked(
    directory: Path, page: Reply, runs: int = 3, max_stall_s: float = 500.0
) -> list[Report]:
    """Check a leaked lock every five minutes, with `page` served at its progress URL."""
    with serving_paths({f"/jobs?token={SECRET}": page}) as server:
        url = f"http://ops:{SECRET}@127.0.0.1:{server.port}/jobs?token={SECRET}"
        table = ConfigTable(b"/l/", Limits(progress_url=url, max_stall_s=max_stall_s))
        request = replace(ONE_LOOK, policy=Policy(tables=(table,), is_alerting=True))
        reports = looks(directory, leak, *[nothing] * (runs - 1), request=request)
        # On a busy machine, the shortened timeout can pass before the request is sent.
        assert len(server.asked) == runs or page is never_ends
    return reports


def test_unchanged_progress_page_means_stalled_holder(tmp_path: Path) -> None:
    first, second, third = checked(tmp_path, http(b"jobs done: 7"))

    assert stalled(first) == stalled(second) == []
    (verdict,) = stalled(third)
    assert (verdict.severity, verdict.confidence) == (Severity.WARNING, Confidence.LIKELY)
    (evidence,) = (item for item in verdict.evidence if isinstance(item, PageUnchanged))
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
def test_changed_progress_page_means_no_stall(tmp_path: Path, page: Reply) -> None:
    """Only consecutive identical responses count, and an error counts as a change."""
    assert stalled(checked(tmp_path, page)[-1]) == []


def test_progress_page_error_means_stall_once_hold_exceeds_limit(tmp_path: Path) -> None:
    """A hold younger than the limit gets time to start its work."""
    first, second = checked(tmp_path, ERROR, runs=2, max_stall_s=200.0)

    assert stalled(first) == []
    (verdict,) = stalled(second)
    (evidence,) = (item for item in verdict.evidence if isinstance(item, PageFailed))
    assert evidence.status == 503


def never_ends(connection: socket.socket) -> None:
    """Send the body one byte at a time until the client disconnects."""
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
        (http(b"x" * (progress_page.MAX_PAGE_BYTES + 1)), "the response is larger than 1 MiB"),
        (never_ends, "timed out"),
        (http(b"", "302 Found", Location="/other"), "it redirects (HTTP 302)"),
        (http(b"", "401 Unauthorized"), "access denied: check the user and password (HTTP 401)"),
        (http(b"", "502 Bad Gateway"), "it returned HTTP 502"),
        (raw(b"\x00\xff\x1b[31m"), "the response is not HTTP"),
    ],
    ids=["huge", "slow", "redirect", "password", "proxy", "no HTTP"],
)
def test_unreadable_progress_page_is_a_failure_and_not_a_stall(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, page: Reply, why: str
) -> None:
    if page is never_ends:
        monkeypatch.setattr(progress_page, "PAGE_TIMEOUT_S", 0.5)
    last = checked(tmp_path, page)[-1]

    assert stalled(last) == []
    (gap,) = (item for item in last.coverage_gaps if item.what is Part.PROGRESS)
    assert gap.is_failure
    assert "/jobs: " + why in str(gap.why)


def test_secrets_in_progress_url_are_neither_reported_nor_stored(tmp_path: Path) -> None:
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
