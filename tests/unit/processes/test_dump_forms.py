"""A goroutine dump gives the same result however it was copied, logged or encoded."""

import gzip
import json

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.pprof_parser import parse_dump
from tests.support.paths import PROFILES

LISTED = (PROFILES / "go1.26-etcd-3.6.debug2.txt").read_text()
GROUPED = (PROFILES / "go1.26-etcd-3.6.debug1.txt").read_text()
TIME = "2026-01-02T03:04:05.123456789Z"

PANIC = """http: panic serving 10.0.0.1:4000: boom
goroutine 9001 [running]:
main.handle({0x1, 0x2})
\t/src/main.go:9 +0x1d
created by net/http.(*Server).Serve in goroutine 1
\t/go/src/net/http/server.go:3290 +0x4b4
"""


def per_line(change):
    return lambda text: "".join(f"{change(line)}\n" for line in text.splitlines())


def cri_parts(line):
    return f"{TIME} stderr P {line[:30]}\n{TIME} stdout F served\n{TIME} stderr F {line[30:]}"


FORMS = {
    "spaces for tabs": lambda text: text.expandtabs(4),
    "no-break spaces": lambda text: text.expandtabs(4).replace(" ", "\xa0"),
    "no indentation": per_line(str.strip),
    "trailing spaces": per_line(lambda line: f"{line}  "),
    "indented": per_line(lambda line: f"    {line}"),
    "quoted": per_line(lambda line: f"> {line}"),
    "code fence": lambda text: f"\nHere it is (from prod):\n```\n{text}```\n",
    "CRLF": lambda text: text.replace("\n", "\r\n"),
    "BOM": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.encode("utf-16"),
    "curl -i": lambda text: f"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\n\r\n{text}",
    "curl -i, gzip": lambda text: b"HTTP/2 200\r\n\r\n" + gzip.compress(text.encode()),
    "kubectl": per_line(lambda line: f"[pod/orders-7f/app] {TIME} {line}"),
    "journalctl": per_line(lambda line: f"Jan 02 03:04:05 node-1 orders[4711]: {line}"),
    "journalctl -o json": per_line(lambda line: json.dumps({"_PID": "1", "MESSAGE": line})),
    "rsyslog": per_line(lambda line: f"{TIME} node orders: " + line.replace("\t", "#011")),
    "CRI": per_line(lambda line: f"{TIME} stderr F {line}"),
    "CRI in parts": per_line(cri_parts),
    "Docker": per_line(lambda line: json.dumps({"log": f"{line}\n", "stream": "stderr"})),
    "Compose": per_line(lambda line: f"\x1b[36morders-1  |\x1b[0m{line}"),
    "GitHub Actions": per_line(lambda line: f"test\tRun tests\t{TIME} {line}"),
    "go test -json": per_line(lambda line: json.dumps({"Action": "output", "Output": f"{line}\n"})),
    "interleaved": per_line(lambda line: f"{line}\n{TIME} INFO retrying (3) at db.go:12"),
    "log.Printf": lambda text: f"starting\n2026/01/02 03:04:05 {text}stopping\n",
    "between panics": lambda text: f"{PANIC}SIGQUIT: quit\n{text}{PANIC}",
    "after an older dump": lambda text: text[: text.index("\n\n", len(text) // 2)] + "\n\n" + text,
}


def parse(dump):
    return parse_dump(dump if isinstance(dump, bytes) else dump.encode())


@pytest.mark.parametrize("dump", [LISTED, GROUPED], ids=["debug=2", "debug=1"])
@pytest.mark.parametrize("form", FORMS)
def test_same_result_as_the_clean_file(form, dump):
    assert parse(dump).sessions == 10
    assert parse(FORMS[form](dump)) == parse(dump)


@given(
    prefix=st.text("abZ09 :[]()/|.-_=@#,\t", max_size=40),
    separator=st.sampled_from([" ", "\t", "|", ">"]),
    dump=st.sampled_from([LISTED, GROUPED]),
)
def test_any_prefix_is_ignored(prefix, separator, dump):
    assert parse(per_line(lambda line: prefix + separator + line)(dump)) == parse(dump)


def test_panic_of_one_goroutine_is_refused_rather_than_counted_as_no_sessions():
    with pytest.raises(ProcessReadError, match="GOTRACEBACK=all"):
        parse(PANIC + PANIC.replace("9001", "9002"))


def test_panic_with_every_goroutine_is_read():
    assert parse(f"panic: boom\n\n{LISTED}exit status 2\n") == parse(LISTED)


@given(width=st.integers(20, 140))
def test_wrapped_lines_never_pass_for_a_complete_count(width):
    wrap = per_line(lambda line: "\n".join(line[i : i + width] for i in range(0, len(line), width)))
    try:
        counts = parse(wrap(LISTED))
    except ProcessReadError:
        return
    assert counts.sessions or counts.keepalives
    assert not counts.is_whole or (counts.sessions, counts.keepalives) == (10, 11)


def test_log_tail_that_lost_the_start_is_a_lower_bound():
    tail = LISTED[LISTED.index("\n\t", len(LISTED) // 2) :]

    assert not parse(tail).is_whole


def test_saved_http_error_names_the_status():
    with pytest.raises(ProcessReadError, match="HTTP 404"):
        parse("HTTP/1.1 404 Not Found\r\n\r\n404 page not found\n")


@pytest.mark.parametrize(
    ("state", "parked_in"),
    [
        ("select (no cases)", "select {}"),
        ("select (no cases), 7 minutes, locked to thread", "select {}"),
        ("chan receive (nil chan)", "a receive from a nil channel"),
        ("select", ""),
        ("chan receive, 7 minutes", ""),
        ("sleep", ""),
    ],
)
def test_creator_is_parked_only_in_a_state_that_it_cannot_leave(state, parked_in):
    header = LISTED.partition("\n")[0]
    assert header.startswith("goroutine 1 [")

    openers = parse(LISTED.replace(header, f"goroutine 1 [{state}]:", 1)).openers

    assert openers[1].parked_in == parked_in
