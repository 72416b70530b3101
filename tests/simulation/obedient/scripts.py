"""A script that frees leaks, and by when it must have freed each one."""

from collections import Counter
from collections.abc import Iterator, Sequence

from tests.simulation.obedient.crontab import read_config_text
from tests.simulation.obedient.properties import Violation
from tests.simulation.obedient.services import Service, is_kept_alive, list_waits
from tests.simulation.truth import KeyLife

LIMIT_S = 600
TREAT_MIN_RUNS, TREAT_MAX_PER_DAY = 3, 5
"""The defaults. `--treat` also frees only one lock per run."""
GRACE_S, GRACE_RUNS = LIMIT_S, 2
"""How much longer a leak may last if its session has waited for another lock."""


class Script:
    """
    A `revoke --yes` or a `check --treat`, with a limit of LIMIT_S.

    A leak is due at the first run that can prove it over the limit while its session waits for
    nothing. `--treat` also needs enough such runs, and room in its quotas.
    """

    def __init__(
        self, words: list[str], services: Sequence[Service], exercised: Counter[str]
    ) -> None:
        """Expect a command to free the leaks of these services."""
        self.words = words
        self._services, self._exercised = services, exercised
        self._first_seen_at: dict[KeyLife, float] = {}
        self._due_at: dict[KeyLife, float] = {}
        self._runs_over_limit: Counter[KeyLife] = Counter()
        self._runs_after_grace: Counter[KeyLife] = Counter()
        self._freed = 0
        self._config = read_config_text()

    def judge_run(self, began_at: float, freed: int) -> Iterator[tuple[Violation, str]]:
        """Judge the holds that are left after a run that has deleted `freed` keys."""
        if (config := read_config_text()) != self._config:
            self._config = config
            self._runs_over_limit.clear()  # only checks with the same limits confirm each other
        self._freed += freed
        self._exercised[f"keys freed by {self.words[0]}"] += freed
        for service in self._services:
            hold, truth = service.holder, service.truth
            if hold is None or hold.held_from > began_at or not is_kept_alive(truth, hold):
                continue
            waits = list_waits(truth, hold)
            is_waiting = any(min(wait.held_from, wait.ended_at) >= began_at for wait in waits)
            if not (service.is_stuck or is_waiting) and began_at - hold.held_from > LIMIT_S:
                self._exercised["resumed workers spared"] += 1
            if began_at - self._first_seen_at.setdefault(hold, truth.now) <= LIMIT_S:
                continue
            self._runs_over_limit[hold] += 1
            is_due = service.is_stuck and not is_waiting and self._may_act(hold, freed)
            if is_due and (not waits or self._is_past_grace(hold, began_at)):
                yield Violation.UNFREED, service.lock

    def _may_act(self, hold: KeyLife, freed: int) -> bool:
        if "--treat" not in self.words:
            return True
        has_quota = not freed and self._freed < TREAT_MAX_PER_DAY
        return has_quota and self._runs_over_limit[hold] >= TREAT_MIN_RUNS

    def _is_past_grace(self, hold: KeyLife, began_at: float) -> bool:
        self._exercised["leaks in a grace period"] += 1
        if began_at >= self._due_at.setdefault(hold, began_at) + GRACE_S:
            self._runs_after_grace[hold] += 1
        return self._runs_after_grace[hold] >= GRACE_RUNS
