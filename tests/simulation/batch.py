"""The work of one audit process. Unless it is forked, it cannot import this from `__main__`."""

from tests.simulation.draw import world
from tests.simulation.events import check_continuous_scan, check_stored_holds
from tests.simulation.judge import Tally, check_worlds

WATCH_EVERY = 10
"""One world in this many also gets a continuous scan, as in `serve`."""


def check_batch(seeds: range) -> Tally:
    """Check the worlds with these seeds."""
    tally = check_worlds(seeds)
    for seed in seeds:
        if seed % WATCH_EVERY == 0:
            watched = check_stored_holds(world(seed))
            as_serve = bool(seed // WATCH_EVERY % 2)
            watched.merge(check_continuous_scan(world(seed), as_serve=as_serve))
            if watched.first_false:
                watched.first_false[0] += f"\n    in a continuous scan of world {seed}"
                watched.failed_seeds.append(seed)
            tally.merge(watched)
    return tally
