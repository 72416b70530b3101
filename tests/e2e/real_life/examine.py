"""Many runs on one scene, side by side, and what is wrong with them."""

from __future__ import annotations

from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain
from random import Random
from typing import TypeAlias

from tests.e2e.real_life.checks import faults_of, findings
from tests.e2e.real_life.runs import COMMANDS, Cut, in_pipe, on_terminal
from tests.e2e.real_life.scene import PREFIX, Scene

AT_ONCE = 6
"""They mostly wait; more would wait for a processor."""

Job: TypeAlias = "partial[list[str]]"


def scans(scene: Scene, times: int, at_once: int = AT_ONCE) -> list[str]:
    """Scan again and again as a person types it, and return what is wrong."""
    return _side_by_side(scene, [partial(_run, scene, "scan", PREFIX)] * times, at_once)


def every_command(scene: Scene, cuts: int) -> list[str]:
    """Run each command whole, then cut it off at drawn moments; return what is wrong."""
    jobs: list[Job] = [partial(_compare, scene)]
    jobs += [partial(_run, scene, *COMMANDS[command]) for command in ("check", "show", "watch")]
    for command, words in COMMANDS.items():
        random = Random(command)  # noqa: S311  # no secret: the same moments each time
        drawn = (Cut.draw(command, random) for _ in range(cuts))
        jobs += [partial(_run, scene, *words, cut=cut) for cut in drawn]
    return _side_by_side(scene, jobs, AT_ONCE)


def _run(scene: Scene, *words: str, cut: Cut | None = None) -> list[str]:
    if scene.faults():  # an earlier run has reported them
        return []
    return faults_of(on_terminal(scene, *words, cut=cut), scene)


def _compare(scene: Scene) -> list[str]:
    """Return what is wrong with a scan, or how it differs from one without a terminal."""
    words = COMMANDS["scan"]
    run = on_terminal(scene, *words)
    shown, piped = findings(run.document), findings(in_pipe(scene, *words))
    differs = [] if shown == piped else [f"{run}: {shown}, but {piped} in a pipe"]
    return faults_of(run, scene) or differs


def _side_by_side(scene: Scene, jobs: Iterable[Job], at_once: int) -> list[str]:
    with ThreadPoolExecutor(at_once) as pool:
        found = [*chain.from_iterable(pool.map(_result, jobs))]
    return found or scene.faults()


def _result(job: Job) -> list[str]:
    try:
        return job()
    except AssertionError as stuck:  # it has not ended, or does not show what it should
        return [f"{job.args[1:]}, {job.keywords}: {stuck}"]
