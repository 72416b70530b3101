"""Tests that following lockdoctor's printed steps never ends a healthy hold, or hides a leak."""

from collections import Counter

import pytest

from lockdoctor.core.evidence.process_data import SessionState
from tests.simulation.obedient import deadlock_story, host_story
from tests.simulation.obedient.cycle_story import VARIANTS, CycleStory
from tests.simulation.obedient.properties import Violation
from tests.simulation.obedient.session_story import SessionStory
from tests.simulation.obedient.setup_story import SetupStory
from tests.simulation.obedient.story import Story

REPLAY = "python -m tests.simulation.obedient --story {} --first {} --transcript"

WORLDS = 18
WORLDS_PER_TEST = 3

MUST_OCCUR = {
    "printed steps",
    "limits",
    "writes",
    "checks during a leak",
    "scans during a leak",
    "revokes during a leak",
}
"""Otherwise the test would pass once the user no longer understands a screen or a prompt."""

SETUPS = {
    "role may not read the freed lock": (26, "checks with a role"),
    "root frees a lock before the first check": (22, "grants"),
    "prefix of a key also covers a long job": (46, "keys freed by revoke"),
    "prefix of a pattern also covers a long job": (10, "keys freed by revoke"),
    "each team has its own line": (27, "first mails"),
    "new file gets a prefix that a line already lists": (2133, "first mails"),
    "there is no config yet": (32, "bare scans after a change"),
    "line lists prefixes and the config has none": (36, "limits"),
    "script runs again as a worker resumes": (31, "resumed workers spared"),
    "treat runs as a worker resumes": (63, "resumed workers spared"),
    "worker leaks its lock after resuming": (18, "leaks in a grace period"),
}
"""A seed for each situation, and what must occur in it. Choose new seeds if the draws change."""


@pytest.mark.slow
@pytest.mark.parametrize("first", range(1, WORLDS, WORLDS_PER_TEST))
def test_obedient_user_ends_nothing_healthy_and_hears_of_every_leak(first: int) -> None:
    exercised: Counter[str] = Counter()
    for seed in range(first, first + WORLDS_PER_TEST):
        story = Story(seed)
        story.play()
        exercised += story.shift.exercised

        assert story.shift.violations == [], REPLAY.format("crashes", seed)

    assert exercised.keys() >= MUST_OCCUR


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "must_occur"), SETUPS.values(), ids=SETUPS)
def test_printed_steps_make_no_existing_setup_worse(seed: int, must_occur: str) -> None:
    story = SetupStory(seed)

    story.play()

    assert story.shift.violations == [], REPLAY.format("setup", seed)
    assert story.shift.exercised[must_occur]


@pytest.mark.parametrize(
    "seed", range(4), ids=["unproven", "proven", "unproven, job blocks", "proven, job blocks"]
)
def test_each_printed_step_frees_a_leak_without_the_job_on_its_session(seed: int) -> None:
    story = SessionStory(seed)

    story.play()

    assert story.shift.violations == [], REPLAY.format("session", seed)
    assert story.shift.exercised["steps for a leak beside a job"] == 4  # mail, check, scan and show


@pytest.mark.parametrize("seed", range(len(VARIANTS)), ids=lambda seed: repr(VARIANTS[seed])[7:])
def test_printed_steps_free_each_leak_of_replicas_that_wait_for_each_other(seed: int) -> None:
    story = CycleStory(seed)

    story.play()

    assert story.shift.violations == [], REPLAY.format("cycle", seed)
    assert story.shift.exercised["leaks freed by a printed step"] == VARIANTS[seed].leak_count


@pytest.mark.parametrize(
    "seed",
    range(len(deadlock_story.VARIANTS)),
    ids=lambda it: repr(deadlock_story.VARIANTS[it])[7:],
)
def test_printed_steps_end_a_real_deadlock_and_let_only_one_job_run(seed: int) -> None:
    story, jobs = deadlock_story.DeadlockStory(seed), deadlock_story.VARIANTS[seed].jobs

    story.play()

    assert story.shift.violations == [], REPLAY.format("deadlock", seed)
    assert story.shift.exercised["alarms for a deadlock"] == (jobs != "retrying")


@pytest.mark.parametrize(
    "seed", range(len(host_story.VARIANTS)), ids=lambda it: repr(host_story.VARIANTS[it])[7:]
)
def test_printed_steps_end_retries_and_leaked_sessions_but_no_healthy_session(seed: int) -> None:
    story = host_story.HostStory(seed)

    story.play()

    assert story.shift.violations == [], REPLAY.format("host", seed)
    assert story.shift.exercised["leaked sessions ended"] > 20


def test_no_step_ends_a_few_workers_that_keep_only_their_lease_ids() -> None:
    story = host_story.HostStory(1, pool_state=SessionState.ID_KEPT)

    story.play()

    assert story.shift.violations == []


def test_user_who_confirms_a_pool_of_dropped_sessions_ends_healthy_ones() -> None:
    """Otherwise the story would pass whichever sessions a step ends."""
    story = host_story.HostStory(1, pool_state=SessionState.DROPPED)

    story.play()

    assert Violation.SESSION_ENDED in {violation for violation, _ in story.shift.violations}


def test_user_who_takes_a_deadlock_for_a_leak_lets_a_job_run_unlocked(monkeypatch) -> None:
    """Otherwise the story would pass whatever a step deletes."""
    monkeypatch.setattr(deadlock_story.Job, "is_deadlocked", False)
    monkeypatch.setattr(deadlock_story, "WORK_S", 60.0)
    story = deadlock_story.DeadlockStory(
        deadlock_story.VARIANTS.index(("registered", "scan", False))
    )

    story.play()

    assert Violation.UNLOCKED in {violation for violation, _ in story.shift.violations}
