"""Say which cluster a write goes to, and find out what leaves that in doubt."""

from __future__ import annotations

import contextlib
import math
import os
from collections.abc import Collection
from pathlib import Path

from rich.text import Text

from lockdoctor.config.clusters import is_doubted, is_unknown_address, list_addresses
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.policy import Thresholds
from lockdoctor.core.report.report import Report
from lockdoctor.errors import FileRefusedError, HistoryError
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.history.reader import open_reader
from lockdoctor.options.run import SetupFlags
from lockdoctor.remediation.plan.cluster_doubt import NO_DOUBT, ClusterDoubt
from lockdoctor.runtime.clock import SystemClock
from lockdoctor.runtime.terminal import print_message
from lockdoctor.scan.prepare import Run


def list_endpoints(settings: ConnectionSettings) -> tuple[str, ...]:
    """Return the endpoints as plans and journal entries record them."""
    return tuple(sorted(list_addresses({"endpoints": settings.endpoints})))


def render_plan_heading(name: str | None, settings: ConnectionSettings, file: Path | None) -> Text:
    """Return the first line of a plan: the cluster, and the config file."""
    cluster = ", ".join(list_endpoints(settings))
    if name:
        cluster = f"{name} ({cluster})"
    heading = f"On {cluster}, with {file}" if file else f"On {cluster}"
    return Text(f"{safe(heading)}\n")


def warn_if_made_elsewhere(
    noun: str, made_on: Collection[str], settings: ConnectionSettings
) -> None:
    """Say so if a plan or a journal entry was made through other endpoints than this run's."""
    endpoints = list_endpoints(settings)
    if made_on and set(made_on).isdisjoint(endpoints):
        print_message(
            f"The {noun} was made on {safe(', '.join(made_on))},"
            f" but this is {', '.join(endpoints)}."
        )


def find_cluster_doubt(run: Run[SetupFlags], report: Report) -> ClusterDoubt:
    """Return the doubt about a run's settings. The keys of its scan may settle it."""
    config, limits = run.whole_config, run.flags.limits()
    is_foreign = is_doubted(config, run.flags, os.environ)
    if not (is_foreign or config.cluster_rules) or not is_unknown_address(
        config, run.flags, os.environ
    ):
        return NO_DOUBT
    aliases = _read_aliases(run, report)
    known = [name for name, values in config.clusters.items() if aliases & set(run.qualify(values))]
    if known or aliases & set(run.qualify(config.connection)):
        is_foreign = False
    return ClusterDoubt(
        candidates={
            name: config.for_cluster(name).build_policy(limits) for name in known or config.clusters
        },
        foreign_file=str(config.file) if is_foreign else "",
        flag_limit_s=Thresholds(**limits).configured_limit_s or math.inf,
    )


def _read_aliases(run: Run[SetupFlags], report: Report) -> set[str]:
    with contextlib.suppress(FileRefusedError, HistoryError):
        if run.history is not None:
            with open_reader(run.history, SystemClock().read_anchor()) as reader:
                return reader.aliases(report.cluster.cluster_id, report.keys)
    return set()
