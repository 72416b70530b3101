"""Play each finding to `check`, `serve` and `watch`, and print each broken promise."""

import argparse
import sys
from collections.abc import Sequence

from tests.simulation.monitors.faults import FAULTS
from tests.simulation.monitors.look_alikes import LOOK_ALIKES
from tests.simulation.monitors.play import MONITORS, Times, play
from tests.simulation.monitors.promises import count_alarms, describe, is_excused, play_row
from tests.simulation.monitors.service import Service


def check_promises(row: type[Service], seed: int, monitors: Sequence[str]) -> list[str]:
    """Return the broken promises for which the manual names no exception."""
    broken = play_row(row, Times.draw(row, seed), monitors)
    return [
        f"seed {seed}, {one.monitor}, {one.promise.name}: {one.detail}"
        for one in broken
        if not is_excused(row, one)
    ]


def main() -> int:
    """Return 1 if a promise was broken."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", help="by default, all")
    parser.add_argument("--seeds", type=int, default=1, help="each draws other times")
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--monitors", nargs="+", choices=MONITORS, default=MONITORS)
    parser.add_argument("--healthy", action="store_true", help="count the look-alikes' alarms")
    parser.add_argument("--timeline", action="store_true", help="print what each monitor says")
    options = parser.parse_args()
    seeds, failed = range(options.first, options.first + options.seeds), 0
    rows = LOOK_ALIKES if options.healthy else FAULTS
    rows = [row for row in rows if not options.rows or row.name() in options.rows]
    for row in rows:
        if options.timeline or options.healthy:
            summarize = describe if options.timeline else count_alarms
            lines = [
                f"{monitor}: {[summarize(play(row, monitor, Times.draw(row, n))) for n in seeds]}"
                for monitor in options.monitors
            ]
        else:
            lines = [line for n in seeds for line in check_promises(row, n, options.monitors)]
            failed += bool(lines)
        sys.stdout.writelines(f"{row.name()}, {line}\n" for line in lines)
        sys.stdout.flush()
    if not (options.timeline or options.healthy):
        sys.stdout.write(f"{failed} of {len(rows)} rows broke a promise.\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
