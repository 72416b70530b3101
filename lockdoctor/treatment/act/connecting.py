"""Connects the parts of a treatment, and runs the commands that act on etcd."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple, TypeVar

from lockdoctor.etcd.client import connect
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.locks.recipes.registry import RecipeBook
from lockdoctor.ports import StopRequest
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.exit_codes import ExitStatus
from lockdoctor.runtime.signals import Signals
from lockdoctor.runtime.terminal import print_message
from lockdoctor.treatment.act.context import TreatmentContext
from lockdoctor.treatment.act.words import outcome
from lockdoctor.treatment.record.actor import this_actor
from lockdoctor.treatment.record.file import FileJournal

_T = TypeVar("_T")


@asynccontextmanager
async def connected_context(
    settings: ConnectionSettings, journal: FileJournal, recipes: RecipeBook
) -> AsyncIterator[TreatmentContext]:
    """Yield the parts of a treatment with a connection, and close it afterwards."""
    clock = SystemClock()
    async with await connect(settings, clock) as cluster:
        yield TreatmentContext(
            cluster=cluster,
            key_writer=EtcdWriter(cluster.connection, clock),
            journal=journal,
            clock=clock,
            outcome_text=outcome,
            who=this_actor(os.environ),
            recipes=recipes,
        )


class TreatmentRunner(NamedTuple):
    """Runs what one command reads of a cluster, and does to it."""

    connection: ConnectionSettings
    journal: FileJournal
    recipes: RecipeBook

    def plan(self, work: Callable[[TreatmentContext], Awaitable[_T]]) -> _T:
        """Run work that only reads; a signal cancels it."""
        return Signals().run(self._connected(work))

    def act(
        self,
        work: Callable[[TreatmentContext, StopRequest], Awaitable[_T]],
        report: Callable[[_T], bool],
    ) -> ExitStatus:
        """
        Run work that writes to etcd, and report its result.

        Args:
            report: Writes the result, and returns whether all was done.

        Raises:
            WrongClusterError: Another cluster has answered; the actions before were reported.
            KeyboardInterrupt: Two signals arrived. The journal has every write that was begun.
        """
        stop = StopRequest()
        signals = Signals(stop)
        try:
            result = signals.run(self._connected(lambda context: work(context, stop)))
        except KeyboardInterrupt:
            print_message("Interrupted. To check whether etcd was changed: `lockdoctor journal`")
            raise
        is_complete = report(result)
        self.connection.identity.require_no_mismatch()
        if signals.received:
            return ExitStatus.INTERRUPTED
        return ExitStatus.NOTHING_FOUND if is_complete else ExitStatus.FINDINGS

    async def _connected(self, work: Callable[[TreatmentContext], Awaitable[_T]]) -> _T:
        async with connected_context(*self) as context:
            return await work(context)
