"""
Mutate the code that decides a write, and print the mutants that `make test` does not notice.

A first pass records which tests reach each mutant. Each mutant then runs those tests in a fork of
this process, until one fails. Tests that start lockdoctor or etcd as a process are not counted.
"""

from __future__ import annotations

import argparse
import json
import os
import re
import resource
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from tests.mutation.mutants import Mutant, list_functions, list_mutants, plant, plant_probes
from tests.support.paths import ROOT, TESTS

RESULTS = ROOT / "build" / "mutation.json"
"""Lets the next run skip the first pass for known tests. Delete it after a change to the source."""
SURVIVORS = TESTS / "mutation" / "survivors"
"""Lists the mutants that cannot delete more, each group under a comment that says why."""
DEFAULT_PATHS = [str(TESTS / "unit"), str(TESTS / "golden")]
MAX_TEST_CPU_S = 20
"""A mutant that makes a test take longer has made it hang."""


def in_fork(work: Callable[[], Any]) -> Any:
    """Return the JSON result of a function that runs in a child; "hangs" if a signal ends it."""
    with tempfile.TemporaryFile("w+") as result:
        if (pid := os.fork()) == 0:
            try:
                json.dump(work(), result)
                result.flush()
            finally:
                os._exit(0)
        _, status = os.waitpid(pid, 0)
        result.seek(0)
        return "hangs" if os.WIFSIGNALED(status) else json.load(result)


def passes(tests: list[pytest.Item], index: int) -> bool:
    """Run one of several tests. It keeps the fixtures that the next one shares."""
    following = next(iter(tests[index + 1 : index + 2]), None)
    reports = runtestprotocol(tests[index], log=False, nextitem=following)
    return not any(report.failed for report in reports)


class Plugin:
    """Replaces pytest's loop over the collected tests."""

    def __init__(self, options: argparse.Namespace) -> None:
        self.options, self.mutants = options, list(list_mutants())
        stored = json.loads(RESULTS.read_text()) if RESULTS.exists() else {}
        self.tests: dict[str, tuple[float, list[str]]] = stored.get("tests", {})
        """Each test's CPU time, and the mutants that it reaches."""
        self.killers: dict[str, str | None] = stored.get("killers", {})

    def pytest_collection(self) -> None:
        """Do not shrink the examples of a failing property, nor remember them."""
        from hypothesis import Phase, settings  # noqa: PLC0415 - pytest imports its plugins first

        phases = (Phase.explicit, Phase.generate)
        settings.register_profile("mutants", settings(), phases=phases, database=None)
        settings.load_profile("mutants")

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Run both passes."""
        items = {item.nodeid: item for item in session.items}
        items = {
            name: item for name, item in items.items() if "etcd_binary" not in item.fixturenames
        }
        is_chosen = self.options.paths != DEFAULT_PATHS  # such tests may just have been edited
        new = [item for name, item in items.items() if is_chosen or name not in self.tests]
        for item in new:
            self.tests.pop(item.nodeid, None)  # it may fail now, and would seem to kill any mutant
        self.tests |= in_fork(partial(self._probe, new))
        reaching = defaultdict(set)
        for name in items.keys() & self.tests.keys():
            for mutant_name in self.tests[name][1]:
                reaching[mutant_name].add(name)
                reaching[mutant_name.partition(":")[0]].add(name)
        try:
            for mutant in self.mutants:
                is_done = self.options.survivors and self.killers.get(mutant.name)
                if re.search(self.options.only, mutant.name) and not is_done:
                    # A constant is evaluated on import, so any test of its module may notice it.
                    is_constant = mutant.name.split(":")[1].isupper()
                    names = self._order(
                        mutant, reaching[mutant.module if is_constant else mutant.name]
                    )
                    tests = [items[name] for name in names]
                    self.killers[mutant.name] = in_fork(partial(self._find_killer, mutant, tests))
        finally:
            RESULTS.parent.mkdir(exist_ok=True)
            RESULTS.write_text(json.dumps({"tests": self.tests, "killers": self.killers}))
        return True

    def _probe(self, tests: list[pytest.Item]) -> dict[str, tuple[float, list[str]]]:
        reached: set[str] = set()
        plant_probes(self.mutants, reached)
        results = {}
        for index, test in enumerate(tests):
            reached.clear()
            began_s = time.process_time()
            if passes(tests, index):  # or it would seem to kill every mutant
                results[test.nodeid] = time.process_time() - began_s, sorted(reached)
        return results

    def _order(self, mutant: Mutant, names: set[str]) -> list[str]:
        """Share the time among the test files, with more for those that kill in this module."""
        killers = (test for name, test in self.killers.items() if name.startswith(mutant.module))
        kills = Counter(test.partition("::")[0] for test in killers if test)
        spent_s, places = defaultdict[str, float](float), {}
        for name in sorted(names, key=lambda name: self.tests[name][0]):
            path = name.partition("::")[0]
            spent_s[path] += self.tests[name][0]
            is_near = "write_policy" in path or "remediation" in path or "revoke" in path
            places[name] = spent_s[path] / (1 + kills[path]) / (5 if is_near else 1)
        last = self.killers.get(mutant.name)
        return sorted(places, key=lambda name: (name != last, places[name]))

    def _find_killer(self, mutant: Mutant, tests: list[pytest.Item]) -> str | None:
        resource.setrlimit(resource.RLIMIT_CPU, (int(self.options.budget) + MAX_TEST_CPU_S,) * 2)
        plant(mutant)
        for index, test in enumerate(tests):
            if time.process_time() > self.options.budget:
                break
            if not passes(tests, index):
                return test.nodeid
        return None


def main() -> int:
    """Print the survivors that have no reason in `SURVIVORS`, and fail if there are any."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", default="", help="a regular expression for the mutants' names")
    parser.add_argument("--survivors", action="store_true", help="skip those killed last time")
    parser.add_argument("--budget", type=float, default=4.0, help="CPU seconds for each mutant")
    parser.add_argument("paths", nargs="*", default=DEFAULT_PATHS, help="the tests to run")
    list_functions()
    plugin = Plugin(parser.parse_args())
    with tempfile.TemporaryDirectory() as directory:
        flags = ["-q", "--tb=no", "--part=quick", "--timeout=0", f"--basetemp={directory}/tests"]
        if status := pytest.main([*flags, *plugin.options.paths], [plugin]):
            return status
    names = [mutant.name for mutant in plugin.mutants if mutant.name in plugin.killers]
    names = [name for name in names if re.search(plugin.options.only, name)]
    survivors = [name for name in names if not plugin.killers[name]]
    known = {line for path in SURVIVORS.glob("*.txt") for line in path.read_text().splitlines()}
    new = [name for name in survivors if name not in known]
    sys.stdout.writelines(f"{name}\n" for name in new)
    sys.stdout.write(f"{len(names)} mutants, {len(survivors)} survived, {len(new)} of them new.\n")
    return 1 if new else 0


if __name__ == "__main__":
    sys.exit(main())
