"""A dump that was cut short or filtered proves only what it still shows."""

import contextlib
import re

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from lockdoctor.errors import ProcessReadError
from lockdoctor.processes.pprof.pprof_parser import parse_dump
from tests.support.processes.recordings import recordings

DUMPS = [recording.raw for recording in recordings() if parse_dump(recording.raw).opened_by]
"""Each has a running `main`, a goroutine that waits in Lock, and eight that have exited."""

END_OF_GOROUTINE = re.compile(rb"(?m)^created by .*\n\t.*:\d+ \+0x[0-9a-f]+\n*\Z")


def split_goroutines(dump):
    return [block + b"\n\n" for block in dump.rstrip().split(b"\n\n")]


def assert_claims_nothing_false(partial, whole):
    with contextlib.suppress(ProcessReadError):
        counts, true_creators = parse_dump(partial), parse_dump(whole).creators
        assert not counts.is_whole or not counts.creators
        for number, creator in counts.creators.items():
            assert not creator.has_ended
            assert creator.stack in (None, true_creators[number].stack)


@given(dump=st.sampled_from(DUMPS), data=st.data())
def test_dump_that_is_cut_within_a_goroutine_ends_no_creator_and_shortens_no_stack(dump, data):
    cut = dump[: data.draw(st.integers(1, len(dump)))]
    assume(not END_OF_GOROUTINE.search(cut))  # nothing shows that more would follow

    assert_claims_nothing_false(cut, dump)
    if b"\n" in cut.rpartition(b"\n\n")[2]:  # past the last header, a newline hides nothing
        assume(not re.search(rb"created by .*\n\t.*:\d+[^\n]*\Z", cut))
        assert_claims_nothing_false(cut + b"\n", dump)


@given(dump=st.sampled_from(DUMPS), data=st.data())
def test_filter_that_drops_main_ends_no_creator(dump, data):
    main, *others = split_goroutines(dump)
    assert main.startswith(b"goroutine 1 [")
    kept = [goroutine for goroutine in others if data.draw(st.booleans())]

    assert_claims_nothing_false(b"".join(kept), dump)


@given(
    dump=st.sampled_from(DUMPS), after=st.integers(0, 6), word=st.sampled_from([b"etcd", b"main."])
)
def test_grep_with_context_ends_no_creator_and_shortens_no_stack(dump, after, word):
    lines = dump.splitlines(keepends=True)
    matches = [number for number, line in enumerate(lines) if word in line]
    kept = sorted({number + offset for number in matches for offset in range(-1, after + 1)})
    filtered = b"".join(lines[number] for number in kept if 0 < number < len(lines))

    assert_claims_nothing_false(filtered, dump)


@pytest.mark.parametrize("dump", DUMPS, ids=range(len(DUMPS)))
def test_creator_that_is_in_a_partial_dump_keeps_its_stack(dump):
    whole = parse_dump(dump)
    (waiter,) = (n for n, creator in whole.creators.items() if n != 1 and not creator.has_ended)

    counts = parse_dump(b"".join(split_goroutines(dump)[1:]))

    assert not counts.is_whole
    assert counts.creators[waiter] == whole.creators[waiter]
    assert (counts.creators[1].has_ended, counts.creators[1].stack) == (False, None)


def test_creators_number_that_is_cut_short_names_no_other_goroutine():
    *_, last = re.finditer(rb"KeepAlive in goroutine \d(?=\d)", DUMPS[-1])
    cut, true_creators = DUMPS[-1][: last.end()], parse_dump(DUMPS[-1]).opened_by
    cut = cut[:-1] + b"1"  # `main`, which is in the dump

    assert parse_dump(cut).opened_by.items() <= true_creators.items()


@pytest.mark.parametrize("ending", [b"", b"\n", b"\n\nexit status 2\n"])
def test_whole_dump_needs_no_final_newline(ending):
    assert parse_dump(DUMPS[-1].rstrip() + ending) == parse_dump(DUMPS[-1])
    assert sum(creator.has_ended for creator in parse_dump(DUMPS[-1]).creators.values()) == 8


def test_sigquit_dump_can_end_with_a_callback_from_c_but_not_within_one():
    calls = ["main.onEvent", "runtime.cgocallbackg", "runtime.cgocallback", "runtime.goexit"]
    frames = [f"{call}()\n\t/src/a.go:8 +0x1e fp=0x70 sp=0x58 pc=0x48\n" for call in calls]

    def is_whole(*frames):
        callback = f"\ngoroutine 9001 gp=0x80 m=nil [sleep, locked to thread]:\n{''.join(frames)}"
        return parse_dump(DUMPS[-1] + callback.encode()).is_whole

    assert is_whole(*frames)
    assert not is_whole(*frames[:-1])
    assert not is_whole(frames[0], frames[-1])  # any other goroutine has its `created by` next


def test_live_dump_is_whole_without_main_but_not_without_its_newline():
    """Nobody has filtered it, so `main` has called Goexit."""
    without_main = b"".join(split_goroutines(DUMPS[-1])[1:])

    assert parse_dump(without_main, is_saved=False).is_whole
    assert not parse_dump(DUMPS[-1].rstrip(), is_saved=False).is_whole
