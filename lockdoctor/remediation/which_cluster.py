"""Show which cluster a write goes to, and check that the config file was written for it."""

import contextlib
import os
from collections.abc import Collection
from pathlib import Path

from msgspec.structs import replace
from rich.text import Text

from lockdoctor.config.clusters import (
    FileDoubt,
    find_file_doubt,
    is_unknown_address,
    list_addresses,
    list_undoubted_tables,
)
from lockdoctor.config.connection import ConnectionValues
from lockdoctor.core.formatting import safe
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.write_policy.reasons import ForeignLimit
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
    """Print a warning if a plan or a journal entry was made on different endpoints."""
    endpoints = list_endpoints(settings)
    if made_on and set(made_on).isdisjoint(endpoints):
        print_message(
            f"The {noun} was made on {safe(', '.join(made_on))},"
            f" but this is {', '.join(endpoints)}."
        )


def find_cluster_doubt(run: Run[SetupFlags], report: Report) -> ClusterDoubt:
    """
    Return the ways in which the run's config may belong to a different cluster.

    The scanned keys are compared with the history, which can prove that two addresses reach the
    same cluster.
    """
    config, flags, limits = run.whole_config, run.flags, run.flags.limits()
    if config.file is None:
        return NO_DOUBT
    aliases, reused = _read_addresses(run, report)

    def is_alias(connection: ConnectionValues) -> bool:
        addresses = run.qualify(connection)
        return reused.isdisjoint(addresses) and not aliases.isdisjoint(addresses)

    file_doubt = find_file_doubt(
        config,
        flags,
        os.environ,
        aliases=filter(is_alias, (config.connection, *config.clusters.values())),
        is_reused=not reused.isdisjoint(run.history_addresses),
    )
    doubt = NO_DOUBT
    if file_doubt or (config.cluster_tables and is_unknown_address(config, flags, os.environ)):
        names = [name for name, values in config.clusters.items() if is_alias(values)]
        policies = {
            name: config.for_cluster(name).build_policy(limits) for name in names or config.clusters
        }
        doubt = ClusterDoubt(candidates=policies)
    if file_doubt is None:
        return doubt
    trusted = Policy(overrides=limits), Policy(tables=list_undoubted_tables(config, file_doubt))
    return replace(
        doubt,
        refusal=ForeignLimit(str(config.file), file_doubt is FileDoubt.REUSED_ADDRESS),
        # `treat` can be enabled only in the config file. If the file may be for another cluster, no
        # flag can justify an unattended write.
        trusted=() if run.mode.is_alerting else trusted,
    )


def _read_addresses(run: Run[SetupFlags], report: Report) -> tuple[set[str], set[str]]:
    """Return the addresses known to reach this cluster, and those that last led elsewhere."""
    cluster_id = report.cluster.cluster_id
    with contextlib.suppress(FileRefusedError, HistoryError):
        if run.history is not None:
            with open_reader(run.history, SystemClock().read_anchor()) as reader:
                return reader.aliases(cluster_id, report.keys), reader.other_addresses(cluster_id)
    return set(), set()
