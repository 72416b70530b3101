"""The answers of a user who knows their own services, and otherwise trusts lockdoctor."""

import re
from fnmatch import fnmatchcase
from itertools import pairwise

from lockdoctor.core.locks.durations import parse_duration
from tests.simulation.obedient.cluster import LiveCluster
from tests.simulation.obedient.properties import UNRECOGNIZED
from tests.simulation.obedient.services import Service
from tests.simulation.obedient.terminal import find_named

THINK_S = 9.0
MIN_LIMIT_S = 600


class RevokeAnswers:
    """Confirms only what was a leak or a real deadlock when the command began."""

    def __init__(self, cluster: LiveCluster, words: list[str]) -> None:
        self._cluster = cluster
        stuck = [service for service in cluster.services if service.is_stuck]
        self._diagnoses = {it.lock: "deadlock" if it.is_deadlocked else "leak" for it in stuck}
        # A deadlock needs a session to end. A leak may end one only if nothing else needs it.
        if ("--how", "revoke") in pairwise(words):
            self._stuck = {it.lock for it in stuck if it.is_deadlocked or not it.shares_session}
        else:
            self._stuck = {service.lock for service in stuck if not service.is_deadlocked}
        self._question = ""

    def __call__(self, screen: str) -> str:
        """Mistype first: whatever a question looks like, its repetition says what to type."""
        if not self._question:
            self._question = screen
            self._cluster.clock.advance(THINK_S)
            return "?"
        question, self._question = self._question, ""
        if choices := re.search(r"type ([a-z]+)(?: or ([a-z]+))? to confirm", screen):
            asked, *_ = find_named(question.rpartition("\n\n")[2], self._cluster.services)
            diagnosis = self._diagnoses.get(asked.lock, "")
            return diagnosis if diagnosis and diagnosis in choices.groups() else ""
        expected = re.search(r"\S*/\S+|\b[0-9a-f]*\d[0-9a-f]*\b", screen)
        assert expected, f"The prompt does not say what to type:\n{question}{screen}"
        if expected[0] == UNRECOGNIZED:
            return UNRECOGNIZED
        if re.search(
            r"keyless lease|Revoke (the \S+ sessions|\S+ more)", question.rpartition("\n\n")[2]
        ):
            return expected[0]  # a lease's ID means nothing to the user
        if "/" in expected[0]:
            locks = find_named(expected[0], self._cluster.services)
        else:  # the number of targets, which a plan lists first, or the lease ID of one
            count = int(expected[0]) if expected[0].isdigit() else 1
            locks = find_named(question, self._cluster.services)[:count]
        is_stuck = locks and all(service.lock in self._stuck for service in locks)
        return expected[0] if is_stuck else ""


class InitAnswers:
    """Tells `init` the truth, and lets it write."""

    def __init__(self, cluster: LiveCluster, words: list[str]) -> None:
        self._services = cluster.services
        self._subject: Service | None = None
        self.limits: dict[str, int] = {}
        """The limit or the warning time that each lock was given, in seconds."""
        self._names_unrecognized = UNRECOGNIZED in words
        if "--write" in words and "--max-hold" in words:
            limit = words[words.index("--max-hold") + 1]
            self.limits[words[1].rstrip("/")] = int(parse_duration(limit))

    def __call__(self, screen: str) -> str:
        """Answer by the choices in brackets at the end of the prompt."""
        prompt = screen.splitlines()[-1]
        brackets = re.search(r"\[([^\[]+)\] $", prompt)
        assert brackets, f"The prompt has no choices:\n{screen}"
        choices = brackets[1].lower().split("/")
        question = screen.rpartition("\n\n")[2]
        if "j" in choices:
            self._subject = next(iter(find_named(question, self._services)), None)
            return self._kind if self._kind in choices else ""
        if "Warn about the next one" in prompt:
            return self._accept_warnings(question)
        if pattern := re.search(r"Apply this to (\S+)\?", prompt):
            return "n" if self._reaches_others(pattern[1]) else "y"
        if prefix := re.search(
            r"covers (\S+/)\*, so cron.*Add this prefix", " ".join(screen.split())
        ):
            # A warning sets no limit, so a script's --max-hold would free a job under its prefix.
            return "n" if self._reaches_others(f"{prefix[1]}*") else "y"
        if "y" in choices:
            return "y"
        assert self._subject, f"The question is about no known job:\n{screen}"
        limit_s = max(MIN_LIMIT_S, int(self._subject.job_s * 1.2))
        self.limits[self._subject.lock] = limit_s
        default = re.search(r"Report (\S*\*\S*) as", prompt)
        if default and self._reaches_others(default[1]):
            (name,) = re.findall(r"get\sit,\sadd\s(\S+)", screen)  # the narrowest comes first
            return f"{limit_s}s {name}"
        return f"{limit_s}s"

    def _accept_warnings(self, question: str) -> str:
        """Press Enter, since a warning harms no neighbor. Skip if no leak guards a job."""
        rows = re.findall(r'^  (\S+)  +.*(?:suspect_after = "|keep )(\w+)', question, re.MULTILINE)
        named = find_named(question, self._services)
        leaks = [service for service in named if not service.is_leader]
        for service in leaks:
            times = (time for subject, time in rows if fnmatchcase(service.lock, subject))
            if time := next(times, None):  # a pattern in the file may cover the lock already
                self.limits[service.lock] = int(parse_duration(time))
        self._subject = next(iter(leaks), None)
        return "" if leaks else "s"

    @property
    def _kind(self) -> str:
        if self._subject is None:
            # That key is a lock, but of no service that the user knows.
            return "s" if self._names_unrecognized else "n"
        if self._subject.is_leader:
            return "l"
        return "k" if self._subject.is_stuck else "j"

    def _reaches_others(self, pattern: str) -> bool:
        others = (service for service in self._services if service is not self._subject)
        return any(fnmatchcase(service.lock, pattern) for service in others)
