"""Replay a scene, ask about its stuck lock with a real command, and read the answer."""

import enum
import functools
import io
import json
import signal
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from lockdoctor.cli import main
from lockdoctor.commands.revoke import runner as revoke
from lockdoctor.core.analysis.live_events import LiveState
from lockdoctor.output.json.report import write_document
from lockdoctor.remediation.plan.model import RevokePlan
from lockdoctor.remediation.plan.serialization import plan_to_json
from lockdoctor.scan import collector, stream
from tests.golden.record.machine import machine
from tests.simulation.answers.scene import (
    ORDERS,
    OTHER_LEAK,
    SERVICES,
    SETTLED_S,
    STOCK,
    Awaited,
    Scene,
    Traffic,
)
from tests.simulation.obedient.cluster import LiveCluster, route
from tests.simulation.obedient.terminal import run_command
from tests.simulation.play import MEMORY
from tests.simulation.truth import START, Truth
from tests.support.fakes import cluster as fakes

CRON_S = 300.0
CHECKS = 4
"""Enough for the warning about a lock that has blocked others for 10m, and for `--treat`."""
WATCHED_S = 70.0
"""Longer than the default window of a scan."""
SERVED_S = (CHECKS - 1) * CRON_S
REPORTS = 30
"""How many reports `watch` and `serve` build. One every second would take a minute of CPU."""


class Command(enum.Enum):
    """A command, with the flags that do not select anything."""

    SCAN = "scan -o json"
    SHOW = "show -o json"
    WATCH = "watch"
    CHECK = "check -o json"
    SERVE = "serve --listen 127.0.0.1:0"
    PROMPT = "revoke --dry-run"
    SCRIPT = "revoke --dry-run --yes --how release"
    PLAIN_SCRIPT = "revoke --dry-run --yes"
    TREAT = "check --treat"

    @property
    def writes(self) -> bool:
        """Return whether the answer is a decision of the write policy, not a finding."""
        return self in {*REVOKES, Command.TREAT}


REVOKES = (Command.PROMPT, Command.SCRIPT, Command.PLAIN_SCRIPT)


class Selection(enum.Enum):
    """How the user selects the lock."""

    ALL_KEYS = "--all-keys"
    ROOT = "-p /"
    PREFIX = f"-p {ORDERS}"
    SEVERAL = f"-p {ORDERS} -p {STOCK} -p {SERVICES}"
    REVERSED = f"-p {STOCK} -p {ORDERS}"
    OVERLAPPING = f"-p {ORDERS}1 -p {STOCK} -p {ORDERS} -p {STOCK}2"
    CONFIG = ""
    NAME = "NAME"
    NAME_UNDER_PREFIX = f"NAME -p {ORDERS}"
    NAME_UNDER_ROOT = "NAME -p /"

    @property
    def is_named(self) -> bool:
        """Return whether the command line names the lock."""
        return "NAME" in self.value


class Question(NamedTuple):
    """One way to ask."""

    command: Command
    selection: Selection


@dataclass(frozen=True)
class Occasion:
    """What surrounds a question."""

    traffic: Traffic
    delay_s: float = 0.0
    """Shifts the moment at which the command starts."""
    earlier: Question | None = None
    """A command that left a history."""
    pause_s: float = 0.0
    """The time since that command ended."""


@dataclass(frozen=True)
class Answer:
    """What a command says about the stuck lock."""

    outcome: str
    """Its status, or what the write policy decided."""
    is_finding: bool = False
    waits_for: str | None = None
    """The lock for which the holder is said to wait."""
    awaited_limit_s: float | None = None
    """That lock's limit, if it is said to be within it."""
    action: str | None = None
    """What a plan would do to free the lock."""
    is_shared: bool = field(default=False, compare=False)
    """Whether the plan says that the holder's session is shared."""
    other_keys: tuple[bytes, ...] = field(default=(), compare=False)
    """The keys that the session really had beside the lock's when the plan was made."""


def ask(scene: Scene, occasion: Occasion, question: Question) -> Answer:
    """Play a scene from its start, on a host of its own, and return the answer to one question."""
    clock, truth = fakes.FakeClock(), Truth(START)
    cluster = LiveCluster(clock, truth, ())
    scene.start(truth, occasion.traffic)
    with _open_host(cluster):
        Path("lockdoctor.toml").write_text(_build_config(scene))
        clock.advance(SETTLED_S + occasion.delay_s)
        if occasion.earlier:
            _run(scene, cluster, occasion.earlier)
            clock.advance(occasion.pause_s)
        return _run(scene, cluster, question)


@contextmanager
def _open_host(cluster: LiveCluster) -> Iterator[None]:
    with (
        tempfile.TemporaryDirectory(dir=MEMORY if MEMORY.is_dir() else None) as home,
        machine(Path(home), cluster.clock, cluster),
        pytest.MonkeyPatch.context() as patch,
    ):
        route(patch, {"127.0.0.1:2379": cluster})
        patch.setattr(fakes, "POLL_S", 0.25)
        patch.setattr(main, "load_command", _load_command)
        patch.setenv("XDG_STATE_HOME", home)
        patch.setenv("no_proxy", "*")  # so that `machine` refuses each read of /metrics
        yield


_load_command = functools.cache(main.load_command)


def _build_config(scene: Scene) -> str:
    config = f'[[prefix]]\nprefix = "{STOCK}"\n[[prefix]]\nprefix = "{ORDERS}"\n'
    if scene.limit_s:
        config += f'max_hold = "{scene.limit_s}s"\ntreat = "release"\ntreat_min_held = "1m"\n'
        # `--treat` leaves a lock alone that may be a leader.
        config += f'[[lock]]\nname = "{scene.lock}"\nkind = "lock"\n'
    if scene.has_wait and scene.awaited_limit_s:
        name = f"{OTHER_LEAK}/north" if scene.awaited is Awaited.NESTED else OTHER_LEAK
        config += f'[[lock]]\nname = "{name}"\nmax_hold = "{scene.awaited_limit_s}s"\n'
    return config


def _run(scene: Scene, cluster: LiveCluster, question: Question) -> Answer:
    command, selection = question
    words = [
        *command.value.split(),
        *(word.replace("NAME", scene.lock) for word in selection.value.split()),
    ]
    if command in REVOKES:
        return _read_plan(scene, _plan(words), cluster.truth)
    if command in {Command.WATCH, Command.SERVE}:
        seconds = WATCHED_S if command is Command.WATCH else SERVED_S
        return _read_report(scene, _stream(words, cluster.clock.now(), seconds))
    for number in range(CHECKS if command in {Command.CHECK, Command.TREAT} else 1):
        cluster.clock.advance(CRON_S if number else 0.0)
        text = run_command(words).text
    if command is Command.TREAT:
        is_freed = any(life.queue == scene.lock.encode() for life, _ in cluster.ended)
        return Answer("freed" if is_freed else "kept")
    return _read_report(scene, json.JSONDecoder().raw_decode(text, text.index("{"))[0])


def _plan(words: list[str]) -> RevokePlan:
    """Run `revoke`, and return its plan. JSON would not do, because it is always a script's."""
    plans, render = [], revoke.render_revoke_plan

    def record(plan: RevokePlan, *args: Any, **options: Any) -> Any:
        plans.append(plan)
        return render(plan, *args, **options)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(revoke, "render_revoke_plan", record)
        output = run_command(words)
    assert plans, output.text
    return plans[0]


def _stream(words: list[str], now: float, seconds: float) -> dict[str, Any]:
    """Run `watch` or `serve` for a while, and return the report that it would then show."""
    scan_continuously, document = stream.scan_continuously, io.StringIO()

    async def scan_until(*args: Any) -> AsyncIterator[LiveState]:
        async for state in scan_continuously(*args):
            if state.at >= now + seconds and not document.tell():
                write_document(state.report, document)
                signal.raise_signal(signal.SIGINT)
            yield state

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(stream, "scan_continuously", scan_until)
        patch.setattr(collector, "REPORT_INTERVAL_S", seconds / REPORTS)
        output = run_command(words)
    assert document.tell(), output.text
    return json.loads(document.getvalue())


def _read_report(scene: Scene, document: dict[str, Any]) -> Answer:
    lock = next((lock for lock in document["locks"] if lock["name"] == scene.lock), None)
    if lock is None:
        return Answer("not listed")
    facts = (fact for verdict in lock["verdicts"] for fact in verdict["evidence"])
    wait = next((fact for fact in facts if fact["kind"] == "holder-waits"), {})
    is_finding = any(finding["lock"] == scene.lock for finding in document["findings"])
    return Answer(lock["status"], is_finding, wait.get("lock"), wait.get("limit_s"))


def _read_plan(scene: Scene, plan: RevokePlan, truth: Truth) -> Answer:
    name = scene.lock.encode()
    holder = truth.queue_at(name, truth.now)[0]
    other_keys = tuple(sorted(truth.leases[holder.lease_at(truth.now)].keys - {holder.key}))
    answer = functools.partial(Answer, other_keys=other_keys)
    for outcome, targets in (("freed", plan.targets), ("offered", plan.offered)):
        for target in targets:
            if any(hold.lock.name == name for hold in target.approved_holds):
                return answer(
                    outcome, action=target.action.value, is_shared=target.is_session_shared
                )
    for refusal, document in zip(plan.refused, plan_to_json(plan)["refused"], strict=True):
        if holder.key in {refusal.key, *refusal.more_keys}:
            outcome = f"refused ({document['reasons'][0]['kind']})"
            return answer(outcome)
    return Answer("kept")
