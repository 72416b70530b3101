"""Run many commands concurrently against one scene, and collect their faults."""

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from random import Random

from tests.e2e.real_life.checks import faults_of, findings
from tests.e2e.real_life.runs import COMMANDS, Cut, in_pipe, on_terminal
from tests.e2e.real_life.scene import PREFIX, Scene

AT_ONCE = 6
"""Concurrent runs. They mostly wait on etcd, but more would compete for CPU."""

type Job = partial[list[str]]


def scans(scene: Scene, times: int, at_once: int = AT_ONCE) -> list[str]:
    """Run a plain scan repeatedly, and return the faults."""
    return _run_concurrently(scene, [partial(_run, scene, "scan", PREFIX)] * times, at_once)


def every_command(scene: Scene, cuts: int) -> list[str]:
    """Run each command to completion, then interrupt it at random times. Return the faults."""
    jobs: list[Job] = [partial(_compare, scene)]
    jobs += [partial(_run, scene, *COMMANDS[command]) for command in ("check", "show", "watch")]
    # These runs must keep up with their watch, which takes a sixth of a core each in this scene.
    # Beside the interrupted runs they would fall behind, and rightly say so.
    if faults := _run_concurrently(scene, jobs, AT_ONCE):
        return faults
    jobs = []
    for command, args in COMMANDS.items():
        random = Random(command)  # noqa: S311  # no secret: the same moments each time
        drawn = (Cut.draw(command, random) for _ in range(cuts))
        jobs += [partial(_run, scene, *args, cut=cut) for cut in drawn]
    return _run_concurrently(scene, jobs, AT_ONCE)


def _run(scene: Scene, *args: str, cut: Cut | None = None) -> list[str]:
    if scene.faults():  # an earlier run has reported them
        return []
    return faults_of(on_terminal(scene, *args, cut=cut), scene)


def _compare(scene: Scene) -> list[str]:
    """Return the faults of a scan on a terminal, or how it differs from a piped scan."""
    args = COMMANDS["scan"]
    run = on_terminal(scene, *args)
    shown, piped = findings(run.document), findings(in_pipe(scene, *args))
    differs = [] if shown == piped else [f"{run}: {shown}, but {piped} in a pipe"]
    return faults_of(run, scene) or differs


def _run_concurrently(scene: Scene, jobs: Iterable[Job], at_once: int) -> list[str]:
    with ThreadPoolExecutor(at_once) as pool:
        faults = [*chain.from_iterable(pool.map(_result, jobs))]
    return faults or scene.faults()


def _result(job: Job) -> list[str]:
    try:
        return job()
    except AssertionError as stuck:  # the run hung, or never showed the expected output
        return [f"{job.args[1:]}, {job.keywords}: {stuck}"]
