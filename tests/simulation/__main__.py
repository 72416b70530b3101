"""
The simulation: checks every statement of lockdoctor against a known truth. `make audit` runs it.

A world is one cluster, drawn from a seed: clients of every known kind, faults of etcd, and runs of
lockdoctor that share a history. It is played twice. The model in truth.py knows what etcd cannot
show: who keeps a lease alive, what a key is for, which lock has leaked. lockdoctor sees only the
fake etcd of the tests. The two must agree on every key, lease and revision. never.py lists the
statements that no world can produce.

Every other world has three locks with two weeks of history, from the simulated companies of
companies.py. alarms.py uses the same companies to measure leaks found, delay and false alarms.

The run fails if a statement is false, if a lock is called healthy without a reason, if anything
healthy is planned or revoked, or if over 1% of one kind of statement cannot be decided. A run of
10,000 worlds also fails if a statement was too rare to be tested, and updates the figures in
docs/how-it-decides.md.
"""

from __future__ import annotations

import argparse
import secrets
import sys
import time
from collections.abc import Iterator
from multiprocessing import Pool

from lockdoctor.analysis.live_events import EventKind
from tests.simulation import degrees
from tests.simulation.alarms import measure
from tests.simulation.draw import CLIENTS, world
from tests.simulation.events import watched
from tests.simulation.judge import Tally, judged, name_of
from tests.simulation.never import SELDOM
from tests.simulation.predicates.reasons import REASON
from tests.simulation.predicates.registry import PREDICATES
from tests.simulation.world import FAULTS
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "how-it-decides.md"
BEGIN, END = "<!-- made by `make audit` -->\n", "<!-- end -->\n"
BATCH = 20
RARE = 20
"""A predicate must be asked so often in WORLDS worlds; fewer prove nothing."""
WORLDS = 10_000
PROVEN = "VerdictKind.LEAKED_LOCK (proven)"
LIKELY = 200
"""The least number of leaks that must be called likely in WORLDS worlds."""
WATCHED = 10
"""One world in this many is also watched as `serve` would."""
REPLAYED = 5
"""For one world in this many, a leak and a healthy lock are replayed under `check`."""


def all_judged(numbers: range) -> Tally:
    """Check the worlds with these seeds, and measure the default alarms."""
    tally = judged(numbers)
    for number in numbers:
        if number % WATCHED == 0:
            tally.merge(watched(world(number)))
    tally.alarms = measure(number for number in numbers if number % REPLAYED == 0)
    return tally


def vacuous(tally: Tally) -> list[str]:
    """Return the sentences that were said too rarely, for so many worlds."""
    asked = dict.fromkeys(map(name_of, {*PREDICATES, *EventKind} - SELDOM), 0)
    for name, count in tally.checked.items():
        short = name.split(" (")[0]
        if short in asked:
            asked[short] += count
    least = max(1, RARE * tally.worlds // WORLDS)
    return sorted(name for name, count in asked.items() if count < least)


def never_met(tally: Tally) -> list[str]:
    """Return the kinds of clients and of faults that no world has had together."""
    clients = sorted(make.__name__ for make, _ in CLIENTS)
    pairs = {f"{client} and {fault}" for client in clients for fault in FAULTS}
    return sorted(pairs - tally.met.keys())


def shares(tally: Tally) -> Iterator[str]:
    """Yield the measured figures, as they appear in docs/how-it-decides.md."""
    yield (
        f"{tally.worlds:,} simulated clusters, {tally.runs:,} runs of lockdoctor,"
        f" {sum(tally.checked.values()):,} statements checked"
        f" ({sum(tally.cannot_tell.values()):,} could not be decided).\n"
        f"Healthy without a reason: {tally.false[REASON]:,} of {tally.checked[REASON]:,} verdicts."
        f" Wrongly planned or revoked: {tally.wrong:,} of {tally.targets:,} targets.\n\n"
    )
    yield from degrees.lines(tally.degrees, tally.checked[PROVEN], tally.false[PROVEN])
    yield "\n"
    yield from tally.alarms.lines()


def table(tally: Tally) -> Iterator[str]:
    """Yield each sentence with its numbers, and which verdicts were not reported."""
    yield "\n| sentence | checked | false | could not be judged |\n| --- | ---: | ---: | ---: |\n"
    for name in sorted(tally.checked):
        numbers = tally.checked[name], tally.false[name], tally.cannot_tell[name]
        yield f"| `{name}` | " + " | ".join(f"{number:,}" for number in numbers) + " |\n"
    yield "\n| verdict | could be reported | reported | recall |\n| --- | ---: | ---: | ---: |\n"
    for name in sorted({*tally.told, *tally.missed}):
        told = tally.told[name]
        could = told + tally.missed[name]
        yield f"| `{name}` | {could:,} | {told:,} | {100 * told / could:.1f} % |\n"


def write(lines: list[str]) -> None:
    """Put the lines into their place in docs/how-it-decides.md."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    PAGE.write_text(before + BEGIN + "".join(lines) + END + rest.partition(END)[2])


def main() -> int:
    """Run the audit, print its table, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--worlds", type=int, default=WORLDS)
    parser.add_argument("--processes", type=int, default=2)
    parser.add_argument("--first", type=int, default=secrets.randbelow(10**9))
    parser.add_argument(
        "--write", action="store_true", help="update the docs even after a short run"
    )
    options = parser.parse_args()
    started = time.monotonic()
    sys.stderr.write(f"first world: {options.first}\n")
    tally = Tally()
    numbers = range(options.first, options.first + options.worlds)
    parts = [numbers[at : at + BATCH] for at in range(0, options.worlds, BATCH)]
    with Pool(options.processes) as pool:
        for each in pool.imap_unordered(all_judged, parts):
            tally.merge(each)
            sys.stderr.writelines(f"\nFALSE {false}\n" for false in each.first_false[:3])
            sys.stderr.write(f"\r{tally.worlds:,} worlds, {time.monotonic() - started:.0f} s ")
    lines = list(shares(tally))
    sys.stdout.writelines([*lines, *table(tally)])
    problems = [f"false {each.split(':', 1)[0]}" for each in tally.first_false[:10]]
    problems += [f"could not be judged: {name}, {n:,} times" for name, n in tally.doubtful.items()]
    problems += list(tally.alarms.problems())[:10]
    is_whole = options.worlds >= WORLDS
    problems += degrees.problems(tally.degrees, LIKELY if is_whole else 0)
    if is_whole:
        problems += [f"said too rarely to be judged: {name}" for name in vacuous(tally)]
        problems += [f"never together: {pair}" for pair in never_met(tally)]
    if is_whole or options.write:
        write(lines)
    sys.stderr.writelines(f"\n{problem}" for problem in problems)
    sys.stderr.write(f"\n{len(problems)} problems\n")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
