"""Play shifts of the obedient user, and print each broken promise."""

from __future__ import annotations

import argparse
import sys
from collections import Counter

from tests.simulation.obedient.story import Story


def main() -> int:
    """Return 1 if a healthy key was deleted or a leak was hidden."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--worlds", type=int, default=1)
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    parser.add_argument("--transcript", action="store_true", help="print each command's output")
    options = parser.parse_args()
    totals: Counter[str] = Counter()
    for seed in range(options.first, options.first + options.worlds):
        story = Story(seed)
        try:
            story.play()
        finally:
            if options.transcript:
                sys.stdout.write("\n".join(story.transcript))
        for violation, where in story.violations:
            sys.stdout.write(f"world {seed}: {violation.value}: {where}\n")
        totals.update(
            story.exercised, commands=len(story.transcript), violations=len(story.violations)
        )
    sys.stdout.write(", ".join(f"{count:,} {name}" for name, count in totals.items()) + "\n")
    return 1 if totals["violations"] else 0


if __name__ == "__main__":
    sys.exit(main())
