"""Play shifts of the obedient user, and print each broken promise."""

import argparse
import sys
from collections import Counter
from itertools import product

from tests.simulation.obedient.cycle_story import CycleStory
from tests.simulation.obedient.deadlock_story import DeadlockStory
from tests.simulation.obedient.host_story import HostStory
from tests.simulation.obedient.session_story import SessionStory
from tests.simulation.obedient.setup_story import SetupStory
from tests.simulation.obedient.story import Story

STORIES = {
    "crashes": Story,
    "setup": SetupStory,
    "session": SessionStory,
    "cycle": CycleStory,
    "deadlock": DeadlockStory,
    "host": HostStory,
}


def main() -> int:
    """Return 1 if a promise was broken."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--worlds", type=int, default=1)
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--transcript", action="store_true", help="print each command's output")
    parser.add_argument("--story", choices=STORIES, help="play only this story of each seed")
    options = parser.parse_args()
    totals: Counter[str] = Counter()
    seeds = range(options.first, options.first + options.worlds)
    for seed, name in product(seeds, [options.story] if options.story else STORIES):
        story = STORIES[name](seed)
        shift = story.shift
        try:
            story.play()
        finally:
            if options.transcript:
                sys.stdout.write("\n".join(shift.transcript))
        for violation, where in shift.violations:
            sys.stdout.write(f"world {seed}, {name}: {violation.value}: {where}\n")
        totals.update(
            shift.exercised, commands=len(shift.transcript), violations=len(shift.violations)
        )
    sys.stdout.write(", ".join(f"{count:,} {name}" for name, count in totals.items()) + "\n")
    return 1 if totals["violations"] else 0


if __name__ == "__main__":
    sys.exit(main())
