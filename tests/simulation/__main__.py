"""
Simulation that checks lockdoctor's reports against ground truth.

A world is one cluster, generated from a seed: clients of every known kind, etcd faults, and
lockdoctor runs that share a history. Each world runs twice. The model in truth.py knows what etcd
cannot show: who keeps a lease alive, what a key is for, which lock has leaked. lockdoctor sees only
the fake etcd. The two must agree on every key, lease and revision. Each statement in a report is
then checked by its predicate; never.py lists the statements that no world can produce.

Every other world has three locks with two weeks of history, from the simulated companies in
companies.py. alarms.py uses the same companies to measure detection rate, delay and false alarms.

The run fails if a statement is false, if a detectable leak is missed, if a likely verdict is wrong
about anything but its look-alike, if a lock is called healthy without a reason, if anything healthy
is planned or revoked, or if over 1% of one kind of statement cannot be decided. A run of 10,000
worlds also fails if a statement was too rare to be tested.

Without --first, it searches random worlds for 30 minutes at most.
"""

import argparse
import multiprocessing
import secrets
import sys
import time
from collections.abc import Iterator

from lockdoctor.core.analysis.live_events import EventKind
from lockdoctor.core.model.verdict import VerdictKind
from tests.simulation import degrees
from tests.simulation.batch import check_batch
from tests.simulation.draw import CLIENTS
from tests.simulation.judge import Tally, name_of
from tests.simulation.look_alikes import LOOK_ALIKES
from tests.simulation.never import SELDOM
from tests.simulation.predicates.reasons import REASON
from tests.simulation.predicates.registry import PREDICATES
from tests.simulation.world import FAULTS
from tests.support.paths import ROOT

DOC_PATH = ROOT / "docs/concepts/accuracy.md"
BEGIN, END = "<!-- made by `python -m tests.simulation` -->\n", "<!-- end -->\n"
BATCH_SIZE = 20
MIN_CHECKS = 20
"""Minimum number of times that a full run must exercise each predicate."""
WORLDS = 10_000
SEARCH_MINUTES = 30.0
PROVEN = "VerdictKind.LEAKED_LOCK (proven)"
MIN_LIKELY_LEAKS = 200
"""Minimum number of likely leaks that a full run must report."""


def undertested_statements(tally: Tally) -> list[str]:
    """Return the statements that occurred too rarely for the number of worlds."""
    counts = dict.fromkeys(
        map(name_of, {*PREDICATES, *EventKind} - {*SELDOM, EventKind.REVOKED}), 0
    )
    for name, count in tally.checked.items():
        base_name = name.split(" (")[0]
        if base_name in counts:
            counts[base_name] += count
    min_count = max(1, MIN_CHECKS * tally.worlds // WORLDS)
    return sorted(name for name, count in counts.items() if count < min_count)


def untested_pairs(tally: Tally) -> list[str]:
    """Return the pairs of client kind and fault that never occurred in the same world."""
    clients = sorted(make.__name__ for make, _ in CLIENTS)
    pairs = {f"{client} and {fault}" for client in clients for fault in FAULTS}
    return sorted(pairs - tally.met.keys())


def summary_lines(tally: Tally) -> Iterator[str]:
    """Yield the measured figures, as they appear in docs/concepts/accuracy.md."""
    yield (
        f"{tally.worlds:,} simulated clusters, {tally.runs:,} runs of lockdoctor,"
        f" {sum(tally.checked.values()):,} statements checked"
        f" ({sum(tally.cannot_tell.values()):,} could not be decided).\n"
        f"Clusters that fail the run: {len(set(tally.failed_seeds)):,}."
        f" Detectable problems that were missed: {tally.missed.total():,}"
        f" of {tally.missed.total() + tally.reported.total():,}.\n"
        f"Leaked locks that no run suspected, detectable or not: {tally.leaks[False]:,}"
        f" of {tally.leaks.total():,}.\n"
        f"Healthy without a reason: {tally.false[REASON]:,} of {tally.checked[REASON]:,} verdicts."
        f" Wrongly planned or revoked: {tally.wrong:,} of {tally.targets:,} targets.\n"
        f"Targets that their clients had not leaked: {tally.in_use['locks']:,} locks and"
        f" {tally.in_use['sessions']:,} sessions.\n\n"
    )
    yield from degrees.lines(tally.degrees, tally.checked[PROVEN], tally.false[PROVEN])
    yield "\n| verdict, `likely` unless noted | given | wrong | what it really was |\n"
    yield "| --- | ---: | ---: | --- |\n"
    for kind in VerdictKind:
        name = f"{name_of(kind)} (likely)"
        if given := tally.checked[name]:
            wrong = tally.false[name]
            what = LOOK_ALIKES[kind].what if wrong and kind in LOOK_ALIKES else "-"
            yield f"| `{kind.value}` | {given:,} | {wrong:,} | {what} |\n"
    name = f"{name_of(VerdictKind.LOCK_PILE_UP)} (possible)"
    counts = f"{tally.checked[name]:,} | {tally.false[name]:,}"
    yield f"| `lock-pile-up`, `possible` | {counts} | long jobs with new names |\n"


def table(tally: Tally) -> Iterator[str]:
    """Yield Markdown tables of the results per statement and the recall per verdict."""
    yield "\n| sentence | checked | false | could not be decided |\n| --- | ---: | ---: | ---: |\n"
    for name in sorted(tally.checked):
        counts = tally.checked[name], tally.false[name], tally.cannot_tell[name]
        yield f"| `{name}` | " + " | ".join(f"{number:,}" for number in counts) + " |\n"
    yield "\n| verdict | could be reported | reported | recall |\n| --- | ---: | ---: | ---: |\n"
    for name in sorted({*tally.reported, *tally.missed}):
        reported = tally.reported[name]
        total = reported + tally.missed[name]
        yield f"| `{name}` | {total:,} | {reported:,} | {100 * reported / total:.1f} % |\n"


def write(lines: list[str]) -> None:
    """Replace the generated section of docs/concepts/accuracy.md."""
    before, _, rest = DOC_PATH.read_text().partition(BEGIN)
    DOC_PATH.write_text(before + BEGIN + "".join(lines) + END + rest.partition(END)[2])


def check_seeds(seeds: range, processes: int, minutes: float | None) -> Tally:
    """Check worlds until all are done or the time is up, even in the middle of one."""
    started, tally = time.monotonic(), Tally()
    batches = [seeds[at : at + BATCH_SIZE] for at in range(0, len(seeds), BATCH_SIZE)]
    with multiprocessing.Pool(processes) as pool:
        results = pool.imap_unordered(check_batch, batches)
        for _ in batches:
            left_s = None if minutes is None else started + 60 * minutes - time.monotonic()
            try:
                result = results.next(left_s)
            except multiprocessing.TimeoutError:
                break
            tally.merge(result)
            sys.stderr.writelines(f"\nFALSE {false}\n" for false in result.first_false[:3])
            sys.stderr.write(f"\r{tally.worlds:,} worlds, {time.monotonic() - started:.0f} s ")
    return tally


def main() -> int:
    """Run the audit, print its table, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--worlds", type=int, default=WORLDS)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--first", type=int, help="the first seed; default: a random one")
    parser.add_argument("--minutes", type=float, help="stop after this long")
    parser.add_argument("--write", action="store_true", help="update docs/concepts/accuracy.md")
    options = parser.parse_args()
    first, minutes = options.first, options.minutes
    if first is None:
        first, minutes = secrets.randbelow(10**9), minutes or SEARCH_MINUTES
    sys.stderr.write(f"first world: {first}\n")
    tally = check_seeds(range(first, first + options.worlds), options.processes, minutes)
    lines = list(summary_lines(tally))
    sys.stdout.writelines([*lines, *table(tally)])
    problems = [f"failed: {failure.split(':', 1)[0]}" for failure in tally.first_false[:10]]
    problems += [f"could not be decided: {name}, {n:,} times" for name, n in tally.doubtful.items()]
    if not tally.worlds or (options.first is not None and tally.worlds < options.worlds):
        problems.append(f"out of time after {tally.worlds:,} of {options.worlds:,} worlds")
    is_full_run = tally.worlds >= WORLDS
    problems += degrees.problems(tally.degrees, MIN_LIKELY_LEAKS if is_full_run else 0)
    if is_full_run:
        problems += [f"too rare to be tested: {name}" for name in undertested_statements(tally)]
        problems += [f"never together: {pair}" for pair in untested_pairs(tally)]
    if options.write:
        write(lines)
    sys.stderr.writelines(f"\n{problem}" for problem in problems)
    sys.stderr.write(f"\n{len(problems)} problems\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
