"""Random callers of lock helpers, checked against running them on every path."""

import itertools
import re

from hypothesis import given, settings
from hypothesis import strategies as st

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.messages import format_fix, format_message
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_module import (
    APP_HEAD,
    HANDLE,
    OBJECT,
    UNLOCK_FUNCTION,
    caller,
    lint_module,
    sources,
)
from tests.support.lint.go_source import go

CHECK = """
    if err != nil {
        return err
    }
"""
SHAPES = [
    (HANDLE, f"lk, err := locks.Acquire(ctx, x){CHECK}", "lk.Release()"),
    (UNLOCK_FUNCTION, f"unlock, err := locks.Hold(ctx, x){CHECK}", "unlock()"),
    (
        OBJECT,
        f"m := locks.New(x)\nerr := m.Lock(ctx){CHECK}",
        "m.Unlock(context.WithoutCancel(ctx))",
    ),
]
BLOCKS = [
    "work()",
    """
    if g() {
        return errBusy
    }
    """,
    """
    if g() {
        return nil
    }
    """,
    """
    if g() {
        return work()
    }
    """,
    """
    if g() {
        $release
        return errBusy
    }
    """,
]
ENDINGS = [
    """
    $release
    return nil
    """,
    """
    defer $release
    return work()
    """,
    """
    $release
    other()
    return nil
    """,
]


def run_paths(body, release):
    """Return what goes wrong on any path through the lines that follow the acquisition."""
    faults = set()
    for choices in itertools.product([False, True], repeat=body.count("if g() {")):
        taken, is_skipping, events, deferred = iter(choices), False, [], []
        for line in body:
            if line in ("if g() {", "}"):
                is_skipping = line != "}" and not next(taken)
            elif not is_skipping:
                (deferred if line.startswith("defer ") else events).append(
                    line.removeprefix("defer ")
                )
                if line.startswith("return"):
                    break
        before, _, after = " ".join([*events, *deferred]).partition(release)
        checks = {
            "leak": release not in [*events, *deferred],
            "released twice": release in after,
            "unprotected work": "work()" in after,
            "held too long": "other()" in before,
        }
        faults |= {name for name, is_fault in checks.items() if is_fault}
    return faults


@settings(max_examples=60, derandomize=True)
@given(
    st.sampled_from(SHAPES), st.lists(st.sampled_from(BLOCKS), max_size=4), st.sampled_from(ENDINGS)
)
def test_leak_is_reported_exactly_if_a_path_has_one_and_a_pasted_fix_is_correct(
    shape, blocks, ending
):
    helper, acquire, release = shape
    body = go("\n".join([*blocks, ending]), release=release).splitlines()
    app = caller("\n".join([acquire, *body]))

    findings = lint_module(helper, app).findings

    assert len(findings) == ("leak" in run_paths(body, release))
    fix = format_fix(findings[0]) if findings else ""
    if "`" in fix:
        lines = dict(enumerate((APP_HEAD + app).split("\n"), 1))
        start = len(lines) - len(body) - 2  # the last line of the error check
        for verb, numbers in re.findall(r"(before|after|remove) lines? ([\d, and]*\d)", fix):
            for number in map(int, re.findall(r"\d+", numbers)):
                code, old = fix.split("`")[1], lines[number]
                lines[number] = {"before": f"{code}\n{old}", "after": f"{old}\n{code}"}.get(
                    verb, ""
                )
        fixed = "\n".join(line for number, line in lines.items() if number >= start)
        assert run_paths(fixed.split("\n")[1:], release) == set()


@settings(max_examples=60, derandomize=True)
@given(st.sampled_from(SHAPES), st.data())
def test_damaged_source_never_raises(shape, data):
    helper, acquire, release = shape
    body = go(acquire + BLOCKS[1] + ENDINGS[0], release=release)
    files = sources(helper, caller(body))
    index = data.draw(st.integers(1, 2))
    words = re.split(rb"(\W)", files[index].text)
    for _ in range(data.draw(st.integers(1, 4))):
        position = data.draw(st.integers(0, len(words) - 1))
        words[position] = data.draw(st.sampled_from([b"", b"_", b"(", b"}", b"[", b"\xff", *words]))
    files[index] = Source(files[index].path, b"".join(words))

    for finding in lint_sources(files, notes=True).findings:
        assert format_message(finding)
        assert format_fix(finding)
