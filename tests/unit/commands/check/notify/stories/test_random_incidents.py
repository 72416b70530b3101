"""In random stories of one family, no finding goes unnamed for long, and mails do not flood."""

import math
import random
from functools import cache
from typing import NamedTuple

import pytest

from lockdoctor.commands.check.notify.messages import format_mail
from tests.support.factories.checks import a_check_result, a_suspect
from tests.support.factories.notifications import REPEAT_S, Recipient
from tests.support.factories.reports import NOON

SEEDS = range(12)
DAY = 24 * 60
CHECK_EVERY, BLOCKING_AFTER, REMINDER = 5, 10, REPEAT_S / 60
"""All times in this module are minutes. A hold's times begin when a check first warns."""
MAX_DELAY, PILE = 30, 4
MAX_MAILS_A_DAY = 55


class Held(NamedTuple):
    name: bytes
    begins: int
    ends: int
    has_waiter: bool
    is_revoked_by_person: bool

    def is_blocking(self, minute):
        return self.has_waiter and minute >= self.begins + BLOCKING_AFTER


def draw_story(seed, *, has_person=True):
    """Draw a day of episodes: jobs, or leaks that a person, a script or a restart ends."""
    rng = random.Random(seed)  # noqa: S311
    story, minute = [], 0
    endings = ["job", "script", "restart", "one restart for all", *["person"] * has_person]
    while minute < DAY:
        ending, every = rng.choice(endings), rng.choice([5, 10, 20, 40])
        starts = range(minute, minute + every * rng.randint(2, 12), every)
        length, waiter_share = rng.choice([5, 10, 15, 45, 90]), rng.choice([0.0, 0.3, 1.0])
        for begins in starts:
            ends = begins + (10 if ending == "script" else length)
            if ending == "one restart for all":
                ends = starts[-1] + 4 * length
            name = b"/my-lock/%d/billing" % len(story)
            story.append(Held(name, begins, ends, rng.random() < waiter_share, ending == "person"))
        minute = starts[rng.randrange(len(starts))] + rng.choice([5, 30, 120, 240])
    return story


@cache
def report_of(name, is_blocking):
    return a_suspect(name, warns=True, waiters=int(is_blocking))


def play(story):
    """Check for a day. Return the minute of each mail, and of the first that names each hold."""
    recipient, mails, named_at = Recipient(), [], {}
    for minute in range(0, DAY, CHECK_EVERY):
        for held in story:
            if held.is_revoked_by_person and held.ends == minute:
                recipient.revoke_at_prompt(report_of(held.name, False), 60 * (minute - 1))
        present = [held for held in story if held.begins <= minute < held.ends]
        locks = (report_of(held.name, held.is_blocking(minute)) for held in present)
        message = recipient.receive(a_check_result(*locks), NOON + 60 * minute)
        if message.alerts:
            mails.append(minute)
            title, body, _ = format_mail(message)
            for held in present:
                if held.name.decode() in title + body:
                    named_at.setdefault(held, minute)
    return mails, named_at


@cache
def played(seed):
    story = draw_story(seed)
    return story, *play(story)


def list_unnamed_minutes(held, named_at):
    until = min(held.ends, DAY, named_at.get(held, math.inf))
    return range(held.begins, until, CHECK_EVERY)


def is_in_pile(held, minute, story, named_at):
    """Return whether enough other holds are open, named, and as severe."""
    others = [
        other
        for other in story
        if named_at.get(other, math.inf) <= minute < other.ends
        if other.is_blocking(minute) >= held.is_blocking(minute)
    ]
    return len(others) >= PILE


@pytest.mark.parametrize("seed", SEEDS)
def test_finding_is_named_within_30_minutes_or_in_a_pile_by_the_next_reminder(seed):
    story, _, named_at = played(seed)

    for held in story:
        minutes = list_unnamed_minutes(held, named_at)
        late = [minute for minute in minutes if minute - held.begins >= MAX_DELAY]
        assert all(is_in_pile(held, minute, story, named_at) for minute in late), held
        assert len(minutes) * CHECK_EVERY <= REMINDER, held


@pytest.mark.parametrize("seed", SEEDS)
def test_first_finding_after_a_persons_revoke_is_named_at_once(seed):
    story, _, named_at = played(seed)

    for revoked in (held for held in story if held.is_revoked_by_person):
        later = [held for held in story if revoked.ends <= held.begins < DAY]
        if first := min(later, key=lambda held: held.begins, default=None):
            was_quiet = not any(revoked.ends <= at < first.begins for at in named_at.values())
            assert named_at.get(first) == first.begins or not was_quiet, first


@pytest.mark.parametrize("seed", SEEDS)
def test_jobs_scripts_and_restarts_cause_no_flood(seed):
    mails, _ = play(draw_story(seed, has_person=False))

    assert len(mails) <= MAX_MAILS_A_DAY


def test_stories_have_late_mails_and_piles():
    delays = [at - held.begins for seed in SEEDS for held, at in played(seed)[2].items()]

    assert sum(0 < delay <= MAX_DELAY for delay in delays) > 50
    assert sum(delay > MAX_DELAY for delay in delays) > 5
