"""Reading goroutine profiles over HTTP and from saved files."""

import socket
import time
from pathlib import Path

import pytest

from lockdoctor.core.evidence.coverage import ProcessPart
from lockdoctor.errors import ConfigError
from lockdoctor.processes.pprof import pprof_source as pprof
from lockdoctor.processes.pprof.pprof_parser import MAX_BYTES
from lockdoctor.processes.pprof.pprof_source import (
    GOROUTINE_PATH,
    MAX_DEBUG2_GOROUTINES,
    PprofProcesses,
    SavedDumps,
    parse_target,
)
from lockdoctor.processes.source_types import ProcessData
from tests.support.eventually import eventually, run
from tests.support.fakes.cluster import FakeClock
from tests.support.paths import PROFILES
from tests.support.processes.dump_forms import LISTED
from tests.support.processes.http_server import ScriptedServer, http, serving_paths

GROUPED_DUMP = (PROFILES / "etcd-3.3-vendored.debug1.txt").read_bytes()
FULL_DUMP = (PROFILES / "etcd-3.4.debug2.txt").read_bytes()
PAGES = {
    f"{GOROUTINE_PATH}?debug=1": http(GROUPED_DUMP),
    f"{GOROUTINE_PATH}?debug=2": http(FULL_DUMP),
}


def poll_urls(*urls: str, is_last: bool = True) -> ProcessData:
    """Poll the pprof endpoints at these URLs once."""
    source = PprofProcesses([parse_target(url) for url in urls], None, FakeClock())
    return run(source.poll(is_last=is_last))


def test_full_dump_is_requested_only_if_process_has_sessions() -> None:
    """A full dump (debug=2) pauses the process."""
    with serving_paths(PAGES) as server:
        (last,) = poll_urls(f"orders-7f={server.url}").processes
        assert (last.name, last.counts.sessions) == ("orders-7f", 1)
        assert (last.source, last.counts.oldest_keepalive_s) == (server.url, 184 * 60)
        assert server.asked == [f"{GOROUTINE_PATH}?debug=1", f"{GOROUTINE_PATH}?debug=2"]
    idle = b"goroutine profile: total 1\n1 @ 0x1\n#\t0x1\tmain.main+0x1\tmain.go:1\n"
    with serving_paths(PAGES | {f"{GOROUTINE_PATH}?debug=1": http(idle)}) as server:
        poll_urls(server.url)
        assert server.asked == [f"{GOROUTINE_PATH}?debug=1"]


def test_profiles_are_sampled_between_first_and_last_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(pprof, "BETWEEN_S", (0.05,))
    monkeypatch.setattr(pprof, "MAX_PAUSE_SHARE", 1.0)  # or a busy machine stretches the pauses
    full_dump = f"{GOROUTINE_PATH}?debug=2"
    pages = PAGES | {full_dump: http((PROFILES / "etcd-3.5.debug2.txt").read_bytes())}

    async def watched(url: str) -> ProcessData:
        source = PprofProcesses([parse_target(url)], None, FakeClock())
        await source.poll(is_last=False)
        await eventually(lambda: server.asked.count(full_dump) >= 4, within_s=60)
        return await source.poll(is_last=True)

    with serving_paths(pages) as server:
        started_at = time.monotonic()
        (process,) = run(watched(server.url)).processes
        took_s = time.monotonic() - started_at
        requests = server.asked.count(full_dump)
        assert 4 <= process.creator_history.dump_count <= requests <= 2 + took_s / 0.05
        assert 0 < process.creator_history.paused_at_most_s < took_s
        assert [frames[0].function for frames in process.creator_history.last_stacks.values()] == [
            "main.(*Server).handle[...]"
        ]


def test_grouped_counts_are_used_if_full_dump_fails() -> None:
    for second in (http(b"", "500 Internal Server Error"), http(FULL_DUMP[:300])):
        with serving_paths(PAGES | {f"{GOROUTINE_PATH}?debug=2": second}) as server:
            (process,) = poll_urls(server.url).processes
            assert (process.counts.sessions, process.counts.is_whole) == (3, True)


def test_endless_dump_times_out_and_keeps_grouped_counts(monkeypatch: pytest.MonkeyPatch) -> None:
    servers: list[ScriptedServer] = []

    def drip(connection: socket.socket) -> None:
        connection.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        while not servers[0].is_over.wait(0.02):
            connection.sendall(b"goroutine 1 [select]:\n")

    with serving_paths(PAGES | {f"{GOROUTINE_PATH}?debug=2": drip}) as server:
        servers.append(server)
        both = [parse_target(server.url), parse_target(f"b={server.url}{GOROUTINE_PATH}?debug=2")]
        monkeypatch.setattr(pprof, "TIMEOUT_S", 3.0)
        source = PprofProcesses(both, None, FakeClock())
        data = run(source.poll(is_last=True))

    assert [process.counts.sessions for process in data.processes] == [3]
    (coverage_gaps,) = data.coverage_gaps
    assert (coverage_gaps.what, str(coverage_gaps.why).rpartition(": ")[2]) == (
        ProcessPart("b"),
        "timed out",
    )


def test_full_dump_is_skipped_above_goroutine_limit() -> None:
    many = (
        f"goroutine profile: total {MAX_DEBUG2_GOROUTINES + 1}\n{MAX_DEBUG2_GOROUTINES + 1} @ 0x1\n"
    ).encode()
    many += b"#\t0x1\tmain.work+0x1\t/src/main.go:1\n"
    with serving_paths({f"{GOROUTINE_PATH}?debug=1": http(many)}) as server:
        (process,) = poll_urls(server.url).processes
        assert process.counts.goroutines == MAX_DEBUG2_GOROUTINES + 1
        assert server.asked == [f"{GOROUTINE_PATH}?debug=1"]


def test_exact_url_is_requested_once_unchanged() -> None:
    with serving_paths({f"/proxy{GOROUTINE_PATH}?debug=2&x=1": http(FULL_DUMP)}) as server:
        (process,) = poll_urls(f"{server.url}/proxy{GOROUTINE_PATH}?debug=2&x=1").processes
        assert (process.counts.sessions, process.name) == (1, f"127.0.0.1:{server.port}")
        assert len(server.asked) == 1


def test_missing_endpoint_is_a_gap_without_the_password() -> None:
    with serving_paths(PAGES) as good, serving_paths({}) as bad:
        data = poll_urls(good.url, f"sick=http://bob:s3cret@127.0.0.1:{bad.port}")
        assert [process.name for process in data.processes] == [f"127.0.0.1:{good.port}"]
        (coverage_gaps,) = data.coverage_gaps
        assert coverage_gaps.what == ProcessPart("sick")
        assert coverage_gaps.why.startswith(f"{bad.url}: no pprof endpoint (404).")
        assert not coverage_gaps.is_failure


@pytest.mark.parametrize(
    ("text", "name", "url", "is_exact"),
    [
        ("http://orders-7f:6060", "orders-7f:6060", "http://orders-7f:6060", False),
        ("orders-7f:6060/", "orders-7f:6060", "http://orders-7f:6060/", False),
        ("a=orders:6060/debug/pprof/", "a", "http://orders:6060", False),
        ("https://u:p@o/debug/pprof/goroutine", "o", "https://o/debug/pprof/goroutine", True),
        ("http://o/goroutine?a=b", "o", "http://o/goroutine?a=b", True),
    ],
)
def test_target_is_parsed_from_base_or_exact_url(
    text: str,
    name: str,
    url: str,
    is_exact: bool,  # noqa: FBT001
) -> None:
    target = parse_target(text)

    assert (target.name, target.address.url, target.is_exact) == (name, url, is_exact)


def test_credentials_survive_stripping_pprof_path() -> None:
    assert parse_target("http://u:p@o/debug/pprof/").address.authorization == "Basic dTpw"


@pytest.mark.parametrize(
    "text", ["", "=", "a=", "http://o/debug/pprof/heap", "http://o/x?token=s3cret", "a b=http://"]
)
def test_invalid_target_is_refused_without_leaking_secret(text: str) -> None:
    with pytest.raises(ConfigError) as refused:
        parse_target(text)
    assert "s3cret" not in str(refused.value)


def test_saved_profiles_are_read_on_last_poll(tmp_path: Path) -> None:
    page = tmp_path / "login.html"
    page.write_text("<html>")
    source = SavedDumps([PROFILES / "etcd-3.4.debug2.txt", page])

    assert run(source.poll(is_last=False)) == ProcessData()
    data = run(source.poll(is_last=True))
    assert [(process.name, process.seen_at) for process in data.processes] == [
        ("etcd-3.4.debug2.txt", None)
    ]
    assert [gap.why for gap in data.coverage_gaps] == ["not a goroutine dump: it is a web page"]


def test_dump_without_main_is_partial_only_if_it_was_saved(tmp_path: Path) -> None:
    """A person may have filtered the file. In a live dump, `main` has called Goexit."""
    goroutines = LISTED.encode().split(b"\n\n")
    dump = b"\n\n".join(it for it in goroutines if not it.startswith(b"goroutine 1 "))
    (tmp_path / "dump.txt").write_bytes(dump)

    (saved,) = run(SavedDumps([tmp_path / "dump.txt"]).poll(is_last=True)).processes
    with serving_paths(PAGES | {f"{GOROUTINE_PATH}?debug=2": http(dump)}) as server:
        (live,) = poll_urls(server.url).processes

    assert saved.counts.sessions == live.counts.sessions
    assert (saved.counts.is_whole, live.counts.is_whole) == (False, True)


def test_missing_directory_or_oversized_dump_is_config_error(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match=r"Cannot read the goroutine dump .*: no such file"):
        SavedDumps([tmp_path / "nothing"])
    with pytest.raises(ConfigError, match=r"Cannot read the goroutine dump .*: is a directory"):
        SavedDumps([tmp_path])
    big = tmp_path / "big"
    with big.open("wb") as file:
        file.truncate(MAX_BYTES + 1)
    with pytest.raises(ConfigError, match="limit of 64 MiB"):
        SavedDumps([big])
