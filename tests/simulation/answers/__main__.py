"""Ask about random stuck locks in many ways, and print each answer that differs."""

import argparse
import sys
from collections import Counter

from tests.simulation.answers.comparison import compare_seed


def main() -> int:
    """Return 1 if an answer differs without a reason."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--worlds", type=int, default=1)
    parser.add_argument("--first", type=int, default=1, help="the first seed")
    options = parser.parse_args()
    counts: Counter[str] = Counter()
    failed = 0
    for seed in range(options.first, options.first + options.worlds):
        differences = list(compare_seed(seed, counts))
        failed += bool(differences)
        sys.stdout.writelines(f"world {seed}: {difference}\n" for difference in differences)
        sys.stdout.flush()
    sys.stdout.writelines(f"{count:7,} {what}\n" for what, count in counts.most_common())
    sys.stdout.write(f"{failed} of {options.worlds} worlds failed\n")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
