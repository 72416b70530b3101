"""
Run the previous release and this one on the same inputs, and print each difference in findings and
exit statuses.

A test states what we expect today, so it changes together with the code. This shows what a user who
upgrades will notice. Each difference is a bug, or a line in the changelog. Only a person can tell
which, so differences do not fail the run, with one exception: no script may start to delete more.
"""

import argparse
import compileall
import contextlib
import dataclasses
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from lockdoctor.commands.demo.clients import LockClient, Mutex
from lockdoctor.etcd.local_server import find_etcd
from tests.e2e.verdict_table.cases import CASES
from tests.e2e.verdict_table.harness import Bench, Machine, open_bench, scan_continuously
from tests.e2e.verdict_table.launcher import Result, start_launcher
from tests.project.release.outcomes import format_differences, read_outcome, writes_more
from tests.project.release.scenes import SCENES, Scene
from tests.support.lint.examples import examples
from tests.support.lock_clients import find_etcdctl
from tests.support.paths import CLIENTS, ROOT, TESTS
from tests.support.releases import PREVIOUS, NoCommitError, unpack_release

PARTS = ("lint", "files", "scenes", "table")
JSON = ("-o", "json")
MAX_PLAYS_AT_ONCE = 6
"""Half of what the verdict table runs: each has its own etcd, and no command is warmed up."""
MAX_SCRIPTS_AT_ONCE = 10

LEAKED, FREED = "/my-lock/orders", "/my-lock/stock"
LIMIT = ("--prefix", "/my-lock/", "--max-hold", "2s")
LEFTOVERS = ("/suite/mutex/$lease", "/suite/lock/job", "/suite/lock/leader", "/suite/services/web")
"""What the guarded test suite leaves behind: a mutex, hand-made locks and a registration."""

SCENE_LIMIT = ("--max-hold", "5s")
ANY_VERDICT = ("--verdict", "leaked", "--verdict", "blocking", "--verdict", "suspect")
SCRIPTS = (
    (),
    ANY_VERDICT,
    SCENE_LIMIT,
    (*SCENE_LIMIT, "--how", "release"),
    (*SCENE_LIMIT, "--kind", "lock"),
    (*SCENE_LIMIT, "--max=2"),
    ("--sessions",),
    ("--sessions", "--force"),
)
"""The flags of `revoke --yes` for a whole prefix."""
CYCLE_SCRIPTS = (
    ("--force",),
    ("--how", "release"),
    (*SCENE_LIMIT, "--force"),
    (*SCENE_LIMIT, *ANY_VERDICT),
    ("--max-hold", "1h"),
    (),
)
TREAT = """
[[prefix]]
prefix = "/"
max_hold = "5s"
treat = "release"
treat_min_held = "5s"
treat_min_runs = 2
treat_max_per_run = 100
treat_max_per_day = 100
"""
TREAT_CHECKS = 4
TREAT_PAUSE_S = 7.0


class Pair(NamedTuple):
    """The results of one command in both releases."""

    title: str
    old: Result
    new: Result


def compare_lint(old: Bench, new: Bench) -> Iterator[Pair]:
    """Lint every Go fixture with each release."""
    home = _write_go_fixtures(old.new_directory())
    args = ("lint", ".", "--notes", *JSON)
    yield Pair("lint", *(Machine(bench.launcher, "", home).run(*args) for bench in (old, new)))


def _write_go_fixtures(directory: Path) -> Path:
    """Write the test programs, and each of lint's patterns and examples as a module of its own."""
    shutil.copytree(CLIENTS, directory / "clients")
    shutil.copytree(ROOT / "docs" / "examples", directory / "tutorial")
    patterns = TESTS / "unit" / "lint" / "ownership_patterns"
    sources = {path.stem: path.read_text() for path in patterns.glob("*.go")}
    helpers = sources.pop("helpers")
    modules = {
        f"patterns/{name}": {"form.go": source, "helpers.go": helpers}
        for name, source in sources.items()
    }
    modules |= {f"rules/{example.name}": {"main.go": example.source} for example in examples()}
    for module, files in modules.items():
        (directory / module).mkdir(parents=True)
        for name, text in {**files, "go.mod": f"module example.com/{module}\n"}.items():
            (directory / module / name).write_text(text)
    return directory


def compare_stored_files(old: Bench, new: Bench) -> Iterator[Pair]:
    """Let the old release store each kind of file, and let each release go on from a copy."""
    yield from _compare_incident_files(old, new)
    yield _compare_lint_baseline(old, new)
    yield from _compare_guard_baselines(old, new)


def _compare_incident_files(old: Bench, new: Bench) -> Iterator[Pair]:
    later = {
        "history, listed": ("history", "runs", *JSON),
        "history, in a check": ("check", *LIMIT, *JSON),
        "sent notifications": ("check", *LIMIT, "--changes"),
        "config": ("check", "--config", "written.toml", *JSON),
        "journal": ("journal", "list", *JSON),
        "plan": ("revoke", "--from-plan", "plan.json", "--dry-run", *JSON),
    }
    with (
        old.etcd(own=True) as endpoint,
        contextlib.closing(LockClient(endpoint.removeprefix("http://"))) as client,
    ):
        for name in (LEAKED, LEAKED, FREED):  # a holder, its waiter, and another holder
            Mutex(client.open_session(10), name.encode()).enqueue()
        first = Machine(old.launcher, endpoint, old.new_directory())
        _store(first, "scan", *LIMIT)
        _store(first, "revoke", FREED, "--max-hold", "2s", "--how", "release", "--yes")
        _store(first, "revoke", *LIMIT, "--plan", "plan.json")
        _store(first, "check", *LIMIT, "--changes")
        (first.home / "written.toml").touch()
        _store(first, "init", "/my-lock/", "--config", "written.toml", "--write")

        def go_on(bench: Bench, args: Sequence[str]) -> Result:
            home = shutil.copytree(first.home, bench.new_directory(), dirs_exist_ok=True)
            return Machine(bench.launcher, endpoint, home, minutes=16).run(*args)

        for title, args in later.items():
            yield Pair(f"stored {title}", go_on(old, args), go_on(new, args))


def _compare_lint_baseline(old: Bench, new: Bench) -> Pair:
    home = _write_go_fixtures(old.new_directory())
    sarif = _store(Machine(old.launcher, "", home), "lint", ".", "-o", "sarif")
    (home / "lint.sarif").write_text(sarif.stdout)
    args = ("lint", ".", "--baseline", "lint.sarif", *JSON)
    results = (Machine(bench.launcher, "", home).run(*args) for bench in (old, new))
    return Pair("stored lint baseline", *results)


def _compare_guard_baselines(old: Bench, new: Bench) -> Iterator[Pair]:
    home, etcdctl = old.new_directory(), find_etcdctl() or sys.exit("guard's suite needs etcdctl")
    suite = "".join(
        f"lease=$('{etcdctl}' lease grant 60 | cut -d ' ' -f 2 | sed 's/^0*//')\n"
        f"'{etcdctl}' put {key} '{'' if '$' in key else 'worker-1'}' --lease $lease\n"
        for key in LEFTOVERS
    )

    def guard(bench: Bench, *flags: str) -> Result:
        with bench.etcd(own=True) as endpoint:
            args = ("guard", "--prefix", "/suite/", "--window", "0", *JSON, *flags)
            return Machine(bench.launcher, endpoint, home).run(*args, "--", "sh", "-ec", suite)

    baseline = ("--baseline", "leftovers.txt")
    written = guard(old, *baseline, "--write-baseline")
    assert written.code == 0, str(written)
    yield Pair("guard without a baseline", guard(old), guard(new))
    yield Pair("stored guard baseline", guard(old, *baseline), guard(new, *baseline))


def _store(machine: Machine, *args: str) -> Result:
    """Run a command that must work, or both releases would agree that its file is missing."""
    result = machine.run(*args)
    assert result.code in ((0, 1, 2) if args[0] == "check" else (0, 1)), str(result)
    return result


def compare_scenes(old: Bench, new: Bench, names: Sequence[str]) -> Iterator[Pair]:
    """Compare what each release finds in each scene, and what its scripts would delete."""
    with ThreadPoolExecutor(MAX_PLAYS_AT_ONCE) as pool:
        plays = [
            (name, [pool.submit(play, bench, SCENES[name]) for bench in (old, new)])
            for play in (_play_scripts, _play_treat_with_kind)
            for name in names
        ]
        for name, futures in plays:
            before, after = (future.result() for future in futures)
            for command, result in before.items():
                yield Pair(f"{name}: {command}", result, after[command])


@contextlib.contextmanager
def _open_scene(bench: Bench, scene: Scene) -> Iterator[Machine]:
    with (
        bench.etcd(own=True) as endpoint,
        contextlib.closing(LockClient(endpoint.removeprefix("http://"))) as client,
    ):
        scene.start(client)
        yield Machine(bench.launcher, endpoint, bench.new_directory())


def _play_scripts(bench: Bench, scene: Scene) -> dict[str, Result]:
    """Scan first, so that the scripts know all that a watch can tell them."""
    with _open_scene(bench, scene) as first:

        def copy_machine() -> Machine:
            home = shutil.copytree(first.home, bench.new_directory(), dirs_exist_ok=True)
            return dataclasses.replace(first, home=home)

        def plan(flags: Sequence[str]) -> Result:
            result = copy_machine().run("revoke", "--max=100", *flags, "--yes", "--dry-run", *JSON)
            assert result.stdout, str(result)  # or both releases would agree to delete nothing
            return result

        results = {"scan": first.run("scan", "--all-keys", *JSON)}
        results["check with a limit"] = copy_machine().run("check", "/", *SCENE_LIMIT, *JSON)
        cron = copy_machine()
        for minutes in (0, *scene.later_checks_min):
            cron.minutes = minutes
            results[f"check at {minutes}m"] = cron.run("check", "--all-keys", *JSON)
        scripts = [("--prefix", "/", *flags) for flags in SCRIPTS]
        scripts += [scene.named, (*scene.named, *SCENE_LIMIT)]
        for target in [("--prefix", "/l/"), *zip(scene.named)] if scene.is_cycle else ():
            scripts += [(*target, *flags) for flags in CYCLE_SCRIPTS]
        with ThreadPoolExecutor(MAX_SCRIPTS_AT_ONCE) as pool:
            for flags, result in zip(scripts, pool.map(plan, scripts), strict=True):
                results[f"revoke --yes {' '.join(flags)}"] = result
        results["check --treat"] = _treat(first, TREAT)
    return results


def _play_treat_with_kind(bench: Bench, scene: Scene) -> dict[str, Result]:
    """--treat has no dry run, so this config needs a cluster of its own."""
    with _open_scene(bench, scene) as machine:
        _store(machine, "list", "/")  # a check that starts the history is UNKNOWN
        return {"check --treat, with a kind": _treat(machine, f'{TREAT}kind = "lock"\n')}


def _treat(machine: Machine, config: str) -> Result:
    """Return the journal after a few checks in real time. Which of them acts may vary."""
    (machine.home / "lockdoctor.toml").write_text(config)
    for _ in range(TREAT_CHECKS):
        time.sleep(TREAT_PAUSE_S)
        _store(machine, "check", "--treat", "--config", "lockdoctor.toml")
    return _store(machine, "journal", "list", "--limit=1000", *JSON)


def compare_verdict_table(old: Bench, new: Bench, names: Sequence[str]) -> Iterator[Pair]:
    """
    Play each case of the verdict table once for each release.

    The programs run in real time, so a busy machine can cause a difference. Replay it with --cases.
    """

    def play(bench: Bench, name: str) -> dict[str, Result]:
        case = dataclasses.replace(CASES[name], own_etcd=True)  # both plays use the same keys
        commands = {
            "scan": ("scan", "--prefix", case.name, *JSON),
            "show": ("show", case.show or case.name, *JSON),
            "revoke": ("revoke", "--prefix", case.name, "--dry-run", *JSON),
        }
        return scan_continuously(bench, case, commands, check_flags=JSON)

    with ThreadPoolExecutor(MAX_PLAYS_AT_ONCE) as pool:
        plays = {name: [pool.submit(play, bench, name) for bench in (old, new)] for name in names}
        for name, futures in plays.items():
            before, after = (future.result() for future in futures)
            for key, result in before.items():
                command = key if key == result.args[0] else f"check at {key}"
                yield Pair(f"{name}: {command}", result, after[key])


def report(pairs: Iterator[Pair], *, is_verbose: bool) -> None:
    """Print each command's differences as soon as both releases have run it."""
    count = different = 0
    deleting_more = []
    for pair in pairs:
        old, new = read_outcome(pair.old), read_outcome(pair.new)
        lines = format_differences(old, new)
        count, different = count + 1, different + bool(lines)
        if writes_more(old, new):
            deleting_more.append(pair.title)
        if is_verbose:
            lines += [f"  {fact}" for fact in sorted(old & new)]
        if lines:
            print(pair.title, *lines, sep="\n  ", flush=True)  # noqa: T201
    print(f"{different} of {count} commands differ.")  # noqa: T201
    if deleting_more:
        sys.exit("\n  ".join(["These delete what they did not before:", *deleting_more]))


def main() -> None:
    """Compare the chosen parts."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--old", default=PREVIOUS, help="a release or commit (%(default)s)")
    parser.add_argument("--new", help="a release or commit (this checkout)")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--cases", nargs="+", choices=CASES, default=list(CASES), metavar="CASE")
    parser.add_argument("--scenes", nargs="+", choices=SCENES, default=list(SCENES))
    parser.add_argument("--verbose", action="store_true", help="also print what is the same")
    options = parser.parse_args()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        try:
            old_source = unpack_release(options.old, directory / "old")
            new_source = unpack_release(options.new, directory / "new") if options.new else ROOT
        except NoCommitError as error:
            parser.error(str(error))
        # A program leaks more sessions beside the slower side. So neither is warmed up, and both
        # have bytecode: a checkout may have it already, and an unpacked release does not.
        for source in (old_source, new_source):
            compileall.compile_dir(source / "lockdoctor", quiet=1)
        old = stack.enter_context(open_bench(find_etcd(), directory, old_source))
        new = dataclasses.replace(old, launcher=stack.enter_context(start_launcher(new_source)))
        parts = {
            "lint": compare_lint(old, new),
            "files": compare_stored_files(old, new),
            "scenes": compare_scenes(old, new, options.scenes),
            "table": compare_verdict_table(old, new, options.cases),
        }
        print(f"- only in {options.old}\n+ only in {options.new or 'this checkout'}")  # noqa: T201
        report((pair for part in options.parts for pair in parts[part]), is_verbose=options.verbose)


if __name__ == "__main__":
    main()
