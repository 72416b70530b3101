"""A fake cluster with everything needed to plan and execute a remediation."""

from collections.abc import Callable, Coroutine
from typing import Any

from msgspec.structs import replace

from lockdoctor.cli import main
from lockdoctor.commands.revoke.next_commands import RevokeSuggestions
from lockdoctor.commands.revoke.selection import (
    build_revoke_scan_request,
    build_selection,
    validate_flags,
)
from lockdoctor.config.file import Config
from lockdoctor.config.user_flags import format_limit_flags
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.locks.recipes.registry import load_built_in_recipes
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.remediation.context import RemediationContext
from lockdoctor.remediation.executor import ExecutionOptions, execute_plan
from lockdoctor.remediation.plan.journal_entry import Actor, Entry, EntryId
from lockdoctor.remediation.plan.model import (
    ActionResult,
    Reacquired,
    RemediationReport,
    RevokePlan,
    Selection,
    Target,
)
from lockdoctor.remediation.planner import plan_revocation
from lockdoctor.remediation.undo import undo_quarantine
from lockdoctor.remediation.verify import verify_released_locks
from lockdoctor.scan.bootstrap import run_request
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.prepare import prepare_run
from lockdoctor.scan.request import ScanMode, ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock, FakeCluster, FakeJournal
from tests.support.fakes.key_writer import FakeKeyWriter

PREFIX = b"/l/"
ORDERS = b"/l/orders"
OPERATOR = Actor(user="ops", host="bastion", pid=4711)
TTL_S = 9
MAX_HOLD_S = 10.0
REVOKE_ACTIONS = [Action.REVOKE, Action.RELEASE, Action.QUARANTINE]


class RemediationFixture:
    """A fake cluster, key writer and journal for one remediation test."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cluster = FakeCluster(self.clock)
        self.key_writer = FakeKeyWriter(self.cluster, self.clock)
        self.journal = FakeJournal()
        self.stop = StopRequest()
        self.config = Config()

    @property
    def context(self) -> RemediationContext:
        """The dependencies of a remediation."""
        return RemediationContext(
            cluster=self.cluster,
            key_writer=self.key_writer,
            journal=self.journal,
            clock=self.clock,
            actor=OPERATOR,
            recipes=load_built_in_recipes(),
        )

    def session(self, ttl_s: int = TTL_S) -> LeaseId:
        """Open a session that is kept alive indefinitely."""
        return self.cluster.session(ttl_s)

    def lock(self, lease_id: LeaseId, name: bytes = ORDERS) -> LockKey:
        """Queue a lease for a Go mutex."""
        return self.cluster.put(name + b"/%x" % lease_id, lease_id=lease_id)

    def leak(self, name: bytes = ORDERS) -> LeaseId:
        """Queue a new session for a lock and never release it."""
        lease_id = self.session()
        self.lock(lease_id, name)
        return lease_id

    @property
    def keys(self) -> set[bytes]:
        """Every key of the cluster."""
        return set(self.cluster._keys)

    @property
    def leases(self) -> set[LeaseId]:
        """Every lease of the cluster."""
        self.cluster._settle()
        return set(self.cluster._leases)

    async def plan(
        self,
        selection: Selection | None = None,
        prefixes: tuple[bytes, ...] = (PREFIX,),
        window_s: float = 30.0,
        **fields: Any,
    ) -> RevokePlan:
        """Scan and plan, by default with --how revoke. The default window can prove a leak."""
        wanted = replace(selection or Selection(action=Action.REVOKE), **fields)
        request = ScanRequest(
            prefixes=prefixes,
            policy=Policy(overrides=Limits(max_hold_s=MAX_HOLD_S)),
            window_s=window_s,
            scans_sessions=wanted.sessions or bool(wanted.leases),
            decides_all_sessions=True,
        )
        report = await scan(request, ScanEnvironment(self.cluster, self.clock))
        return await plan_revocation(self.context, report, wanted)

    async def command(self, *words: str) -> tuple[RevokePlan, RevokeSuggestions]:
        """Parse `lockdoctor revoke WORDS`, scan as it does, and return its plan and suggestions."""
        flags = flags_of("revoke", *words)["flags"]
        selection = build_selection(flags, may_prompt=flags.is_interactive)
        validate_flags(selection, flags)
        request = build_revoke_scan_request(
            prepare_run(flags, ScanMode.REVOKE, self.config), selection
        )
        report = await run_request(request, ScanEnvironment(self.cluster, self.clock))
        plan = await plan_revocation(self.context, report, selection)
        return plan, RevokeSuggestions(flags, UserFlags(limits=format_limit_flags(flags)))

    async def treat(
        self,
        plan: RevokePlan,
        options: ExecutionOptions | None = None,
        on_result: Callable[[ActionResult[Target]], None] = lambda _: None,
    ) -> RemediationReport:
        """Execute a plan."""
        return await execute_plan(
            self.context, plan, options or ExecutionOptions(), self.stop, on_result
        )

    async def watch(self, treatment: RemediationReport, seconds: float) -> tuple[Reacquired, ...]:
        """Run --verify and return the locks that were reacquired."""
        return (await self.verify(treatment, seconds)).relapses

    async def verify(self, treatment: RemediationReport, seconds: float) -> RemediationReport:
        """Run --verify."""
        return await verify_released_locks(self.context, treatment, seconds, self.stop)

    async def undo(self, entry_id: EntryId) -> ActionResult[Entry]:
        """Undo a quarantine."""
        entries = {entry.intent.entry_id: entry for entry in self.context.journal.entries()}
        return await undo_quarantine(self.context, entries[entry_id], self.stop)


RemediationScenario = Callable[[RemediationFixture], Coroutine[Any, Any, None]]


def flags_of(*words: str) -> dict[str, Any]:
    """Parse a command line and return its option groups."""
    return main._parse(list(words)).keywords


def run_remediation_scenario(story: RemediationScenario) -> None:
    """Run an async test scenario with a fresh fixture."""
    run(story(RemediationFixture()))


def only_result(treatment: RemediationReport) -> ActionResult[Target]:
    """Return the result of a report's only target."""
    (treated,) = treatment.results
    return treated


def key_of(lease_id: LeaseId, name: bytes = ORDERS) -> bytes:
    """Return a lease's key in the queue of a Go mutex."""
    return name + b"/%x" % lease_id
