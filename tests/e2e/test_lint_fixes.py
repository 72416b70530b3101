"""Each kind of fix, applied to Go code as printed, ends the leak and keeps the lock exclusive."""

import json
import os
import re
import shutil
import subprocess

import pytest

from lockdoctor.lint.linter import lint_paths
from lockdoctor.lint.messages import format_fix
from tests.support.go_programs import SOURCES
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.slow,
    pytest.mark.go,
    pytest.mark.etcd,
    pytest.mark.skipif(not shutil.which("go") and not os.environ.get("CI"), reason="needs Go"),
]

MODULE = "lockdoctor.test/examples"
PARAMETERS = "ctx context.Context, shared *concurrency.Session, name string"
RUN = f"func Run({PARAMETERS}, work func() error) error"
OPEN = "s, err := concurrency.NewSession(shared.Client())\nif err != nil {\nreturn NIL err\n}\n"
LOCK = (
    "m := concurrency.NewMutex(s, name)\n"
    "if err := m.Lock(ctx); err != nil {\nCLOSE\nreturn NIL err\n}\n"
)
WORK = "if err := work(); err != nil {\nreturn err\n}\n"
UNLOCK = "m.Unlock(context.Background())\n"
ACQUIRE = "lk, err := locks.Acquire(ctx, shared, name)\nif err != nil {\nreturn err\n}\n"


def inline(body):
    return body.replace("NIL", "").replace("CLOSE", "")


def helper(result, value, release="", *, on_failure="s.Close()", deferred=""):
    body = f"{OPEN}{deferred}\n{LOCK}".replace("NIL", "nil,").replace("CLOSE", on_failure)
    return (
        f"func Acquire({PARAMETERS}) ({result}, error) {{\n{body}return {value}, nil\n}}\n{release}"
    )


def handle(close="h.s.Close()", **options):
    release = (
        "type Held struct {\ns *concurrency.Session\nm *concurrency.Mutex\n}\n"
        f"func (h *Held) Release() error {{\nerr := h.{UNLOCK}{close}\nreturn err\n}}\n"
    )
    return helper("*Held", "&Held{s: s, m: m}", release, **options)


LIMITED = f"s := shared\nctx, stop := context.WithTimeout(ctx, 1e12)\ndefer stop()\n{LOCK}"
DEFERRING = f"{ACQUIRE}defer lk.Release()\nreturn work()"
CASES = {
    "local": ("", inline(f"{OPEN}{LOCK}defer {UNLOCK}return work()")),
    "shared": ("", inline(f"s := shared\n{LOCK}{WORK}{UNLOCK}return nil")),
    "canceled": ("", inline(f"{LIMITED}defer m.Unlock(ctx)\nreturn work()")),
    "literal": ("", inline(f"{LIMITED}defer func() {{\nm.Unlock(ctx)\n}}()\nreturn work()")),
    "checked": ("", inline(f"{LIMITED}work()\nreturn m.Unlock(ctx)")),
    "failure": (handle(on_failure=""), DEFERRING),
    "release": (handle(close=""), DEFERRING),
    "closure": (
        helper("func()", f"func() {{\n{UNLOCK}}}", on_failure=""),
        f"{ACQUIRE}defer lk()\nreturn work()",
    ),
    "caller": (handle(), f"{ACQUIRE}{WORK}lk.Release()\nreturn nil"),
    "returned": (handle(), f"{ACQUIRE}{WORK}return lk.Release()"),
    "loop": (handle(), f"for range 2 {{\n{ACQUIRE}{WORK}lk.Release()\n}}\nreturn nil"),
    "skipped": (
        "",
        inline(
            "m := concurrency.NewMutex(shared, name)\nfor range 1 {\n"
            "if err := m.Lock(ctx); err != nil {\nreturn err\n}\n"
            f"if work() != nil {{\ncontinue\n}}\n{UNLOCK}}}\nreturn nil"
        ),
    ),
    "granted": (
        "",
        inline(
            "lease, _ := shared.Client().Grant(ctx, 60)\n"
            + OPEN.replace("())", "(), concurrency.WithLease(lease.ID))")
            + f"{LOCK}defer {UNLOCK}return work()"
        ),
    ),
    "deferred": (handle(deferred="defer s.Close()", on_failure="", close=""), DEFERRING),
}
"""By name: the source of the package `locks`, if any, and the body of its caller."""


def write_case(top, name):
    locks, body = CASES[name]
    imports = 'import (\n"context"\n"go.etcd.io/etcd/client/v3/concurrency"\n%s)\n'
    (top / name / "locks").mkdir(parents=True)
    own = f'"{MODULE}/{top.name}/{name}/locks"\n' if locks else ""
    (top / name / "run.go").write_text(f"package run\n{imports % own}{RUN} {{\n{body}\n}}\n")
    if locks:
        (top / name / "locks" / "locks.go").write_text(f"package locks\n{imports % ''}{locks}")


def apply_fix(finding):
    """Edit a finding's file as a reader of its fix would."""
    path, fix = ROOT / finding.place.file, format_fix(finding)
    lines = dict(enumerate(path.read_text().split("\n"), 1))
    for code, side, number in re.findall(r"Add `(.*?)` (before|after) line (\d+)", fix):
        old = lines[int(number)]
        lines[int(number)] = f"{code}\n{old}" if side == "before" else f"{old}\n{code}"
    for number, code in re.findall(
        r"(?:remove|replace|`defer` at) line (\d+)(?: with `(.*?)`)?", fix
    ):
        lines[int(number)] = code
    for number in map(int, re.findall(r"fails \(line (\d+)\)", fix)):
        lines[number] = f"s.Close()\n{lines[number]}"
    if "wherever Acquire fails" in fix:
        number = next(number for number, line in lines.items() if "m.Lock(" in line)
        lines[number] += "\ns.Close()"
    for number in map(int, re.findall(r"after Unlock \(line (\d+)\)", fix)):
        lines[number] += "\nh.s.Close()" if "h." in lines[number] else "\ns.Close()"
    for old, new in re.findall(r"Replace `(.*?)`.*: `(.*)`", fix):
        lines[finding.place.line] = lines[finding.place.line].replace(old, new)
    for package in re.findall(r"Import `(\w+)`", fix):
        lines[2] += f'\n"{package}"'
    path.write_text("\n".join(lines.values()))


def run_go(directory, *arguments):
    for file in ("go.mod", "go.sum"):
        shutil.copy(SOURCES / "examples" / file, directory)
    command = ["go", "run", "-trimpath", "-ldflags=-s -w", ".", *arguments]
    done = subprocess.run(
        command, cwd=directory, capture_output=True, text=True, timeout=300, check=False
    )
    assert done.returncode == 0, done.stderr
    return done.stdout


LONG_JOB = """package main
import (
"context"
"fmt"
"os"
"time"
clientv3 "go.etcd.io/etcd/client/v3"
"go.etcd.io/etcd/client/v3/concurrency"
)
func run(s *concurrency.Session, name string) error {
ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
defer cancel()
m := concurrency.NewMutex(s, name)
if err := m.Lock(ctx); err != nil {
return err
}
defer m.Unlock(ctx)
time.Sleep(11 * time.Second)
return nil
}
func main() {
client, _ := clientv3.New(clientv3.Config{Endpoints: os.Args[1:2]})
s, err := concurrency.NewSession(client)
if err != nil {
panic(err)
}
defer s.Close()
err = run(s, os.Args[2])
left, _ := client.Get(context.Background(), os.Args[2], clientv3.WithPrefix())
fmt.Print(err, " ", left.Count)
}
"""


def test_fixed_release_works_after_a_job_that_outlasts_the_new_timeout(etcd, tmp_path):
    (tmp_path / "main.go").write_text(LONG_JOB)
    (finding,) = lint_paths([tmp_path]).findings
    assert "10*time.Second" in format_fix(finding)

    apply_fix(finding)

    assert run_go(tmp_path, etcd.endpoint, f"/{tmp_path.name}/job") == "<nil> 0"


def test_printed_fixes_end_the_leak_and_callers_still_exclude_each_other(etcd, tmp_path):
    for file in ("go.mod", "go.sum"):
        shutil.copy(SOURCES / "examples" / file, tmp_path)
    imports, cases = [], []
    for state in ("before", "after"):
        for name in CASES:
            write_case(tmp_path / state, name)
            imports.append(f'{state}_{name} "{MODULE}/{state}/{name}"')
            cases.append(f'"{state}/{name}": {state}_{name}.Run,')
    findings = lint_paths([tmp_path / "after"]).findings
    for finding in findings:
        apply_fix(finding)
    main = (ROOT / "tests" / "support" / "lint" / "two_callers.go").read_text()
    main = main.replace("// IMPORTS", "\n".join(imports)).replace("// CASES", "\n".join(cases))
    (tmp_path / "main.go").write_text(main)

    printed = run_go(tmp_path, etcd.endpoint, f"/{tmp_path.name}/")

    expected = {f"before/{name}": {"leaks": True, "excludes": True} for name in CASES}
    expected["before/deferred"] = {"leaks": False, "excludes": False}
    expected |= {f"after/{name}": {"leaks": False, "excludes": True} for name in CASES}
    assert json.loads(printed) == expected
    assert len(findings) == len(CASES)
    assert not lint_paths([tmp_path / "after"]).findings
