"""How many leaks `check --treat` frees, and which, over several checks."""

from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, unwrapped

TREATED = """
[[prefix]]
prefix = "/jobs/"
kind = "lock"
max_hold = "1m"
treat = "release"
treat_min_held = "1m"
treat_min_runs = 2
treat_max_per_run = 10
treat_max_per_day = 3
"""


def run_checks(incident, flags="", more_config=""):
    """Run enough checks to free a leak, and return what they printed."""
    Path("lockdoctor.toml").write_text(TREATED + more_config)
    screens = []
    for _ in range(3):
        screens.append(incident.run(f"check --treat {flags}"))
        incident.cluster.clock.advance(100)
    return unwrapped(" ".join(screens))


def test_daily_limit_also_counts_the_locks_of_this_check(incident):
    for name in "abcd":
        incident.lock(f"/jobs/{name}")

    screens = run_checks(incident)

    assert (len(keys_of(incident)), screens.count("Deleted 1 key")) == (1, 3)


@pytest.mark.parametrize(("max_hold", "is_freed"), [("1h", False), ("30s", True)])
def test_longer_limit_on_the_command_line_spares_a_hold(incident, max_hold, is_freed):
    incident.lock("/jobs/a")

    run_checks(incident, f"--max-hold {max_hold}")

    assert (not keys_of(incident)) is is_freed


def test_leaks_under_other_prefixes_neither_go_nor_keep_one_from_being_freed(incident):
    others = {f"{name}/{incident.lock(name):x}" for name in ("/api/a", "/web/a")}
    incident.lock("/jobs/a")
    untreated = (f'[[prefix]]\nprefix = "{it}"\nmax_hold = "1m"\n' for it in ("/api/", "/web/"))

    run_checks(incident, more_config="".join(untreated))

    assert keys_of(incident) == others


@pytest.mark.parametrize("is_retrying", [True, False])
def test_holder_that_retries_a_stuck_lock_is_spared_as_under_a_prefix(incident, is_retrying):
    """--treat names each key to the planner, and a name with --how would lift that rule."""
    cluster, worker = incident.cluster, incident.lock("/jobs/a")
    incident.lock("/other/stuck")
    for after_s in range(0, 400, 4) if is_retrying else ():
        cluster.at(cluster.now + after_s, lambda: incident.job("/other/stuck", worker))

    run_checks(incident, more_config='[[prefix]]\nprefix = "/other/"\nmax_hold = "1m"\n')

    assert (f"/jobs/a/{worker:x}" in keys_of(incident)) is is_retrying
