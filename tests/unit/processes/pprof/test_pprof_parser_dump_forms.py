"""A goroutine dump gives the same result however it was copied, logged or encoded."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from tests.support.processes.dump_forms import FORMS, GROUPED, LISTED, PANIC, per_line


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


@pytest.mark.parametrize(
    ("log", "last"),
    [(GROUPED + LISTED, LISTED), (LISTED + GROUPED, GROUPED), (GROUPED + PANIC, GROUPED)],
    ids=["debug=2 last", "debug=1 last", "one panic last"],
)
def test_last_dump_is_used_whatever_its_format(log, last):
    assert parse(log) == parse(last)


def on_thread(number, state="running"):
    return PANIC.partition("\n")[2].replace("9001 [running]", f"{number} [{state}]") + "\n"


SIGQUIT = "SIGQUIT: quit\nPC=0x480a77 m=2 sigcode=0\n\n"
SCHEDULER = "goroutine 0 [idle]:\nruntime.futex()\n\t/go/src/runtime/sys.s:557 +0x21\n\n"
WAITING = LISTED.replace("[running]", "[select]") + "\n"
"""A dump without the goroutine that wrote it, which comes first."""


@pytest.mark.parametrize(
    ("earlier", "last"),
    [
        (on_thread(9001) + WAITING, on_thread(9002) + WAITING),
        (on_thread(9001) + WAITING, on_thread(9001) + WAITING),
        (on_thread(9001) + WAITING + on_thread(9003), on_thread(9002) + WAITING),
        (on_thread(9001) + WAITING.replace("main.main()", ""), on_thread(9002) + WAITING),
        (on_thread(9001), on_thread(9002) + WAITING + on_thread(9001, "select")),
        (SIGQUIT + SCHEDULER + WAITING, SIGQUIT + on_thread(9002, "syscall") + WAITING),
    ],
    ids=["other writer", "same writer", "traceback between", "damaged", "traceback", "SIGQUIT"],
)
def test_last_dump_keeps_its_first_goroutine(earlier, last):
    assert parse(last).is_whole
    assert parse(earlier + last) == parse(last)


@pytest.mark.parametrize("states", [["syscall"], ["running"], ["syscall", "syscall", "running"]])
def test_threads_that_gotraceback_crash_repeats_do_not_replace_the_list(states):
    threads = [on_thread(9001 + index, state) for index, state in enumerate(states)]
    listed = SIGQUIT + SCHEDULER + WAITING + "".join(threads)
    repeats = "".join(f"rip    0x480a77\n\n-----\n\n{SIGQUIT}{it}" for it in [*threads, SCHEDULER])

    assert parse(listed + repeats) == parse(listed)


def test_field_that_the_log_has_cut_short_is_a_lower_bound():
    line = FORMS["one JSON field"](LISTED)

    counts = parse(line[: line.rindex("created by")] + "\n")

    assert (counts.is_whole, counts.keepalives) == (False, parse(LISTED).keepalives)


def test_field_that_is_cut_within_a_header_is_partial():
    cut = LISTED[: LISTED.rindex("\n\ngoroutine ") + len("\n\ngorout")]

    assert not parse(FORMS["one JSON field"](f"{cut}...[truncated]")).is_whole


@pytest.mark.parametrize("dump", [LISTED, GROUPED], ids=["debug=2", "debug=1"])
def test_logged_tracebacks_do_not_replace_a_dump(dump):
    traceback = PANIC.partition("\n")[2]
    logged = (FORMS["one JSON field"](traceback.replace("9001", number)) for number in "12")

    assert parse(dump + "".join(logged)) == parse(dump)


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
        ("select (no cases) (leaked)", "select {}"),
        ("chan receive (leaked)", "a channel receive that Go reports as leaked"),
        ("sync.Mutex.Lock (leaked) (scan)", "sync.Mutex.Lock that Go reports as leaked"),
        ('select (leaked) labels:{"a": "b"}', "a select that Go reports as leaked"),
        ('select labels:{"a": " (leaked)"}', ""),
        ("chan receive (scan)", ""),
        ("select", ""),
        ("chan receive, 7 minutes", ""),
        ("sleep", ""),
    ],
)
def test_creator_is_parked_only_in_a_state_that_it_cannot_leave(state, parked_in):
    header = LISTED.partition("\n")[0]
    assert header.startswith("goroutine 1 [")

    creators = parse(LISTED.replace(header, f"goroutine 1 [{state}]:", 1)).creators

    assert creators[1].parked_in == parked_in
