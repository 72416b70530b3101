"""Format benchmark results. Repeated measurements are shown as `median (min-max)`."""

from collections.abc import Mapping

from rich.table import Table

from tests.benchmarks.aged import Aged
from tests.benchmarks.contenders import ETCDCTL_SAMPLE, OURS
from tests.benchmarks.results import Lookups
from tests.benchmarks.scans import KEPT, KEPT_TTL_S, Decided


def lookups_table(lookups: Lookups) -> Table:
    """Build a table with one row per client."""
    caption = f"etcdctl: from {ETCDCTL_SAMPLE} look-ups in each repeat, a process for each"
    table = _table("contender", "look-ups/s", "CPU us each", "MB", "rate", "CPU")
    table.title = f"Lease look-ups, and {OURS}'s rate and CPU, in times of each contender's"
    table.caption = caption if "etcdctl" in lookups.rates else None
    for name, rate in lookups.rates.items():
        compared = [
            f"{ratios[name]:{form}}" if name in ratios else ""
            for ratios, form in ((lookups.ratios, ".2f"), (lookups.cpu_ratios, ".3f"))
        ]
        cpu_us, peak_mb = lookups.cpu_us_per_lookup[name], lookups.peak_mb[name].max
        table.add_row(name, f"{rate:,.0f}", f"{cpu_us:,.1f}", f"{peak_mb:.0f}", *compared)
    return table


def decided_line(decided: Mapping[str, Decided]) -> str:
    """Format the number of lookups per verdict."""
    summary = "; ".join(
        f"{name.replace('_', ' ')} {_format_verdicts(result)}" for name, result in decided.items()
    )
    return f"{KEPT} locks on renewed leases of {KEPT_TTL_S} s, {summary}"


def _format_verdicts(decided: Decided) -> str:
    verdicts = ", ".join(f"{count} {verdict}" for verdict, count in decided.verdicts.items())
    return (
        f"{verdicts} after {decided.seconds:.1f} s,"
        f" {decided.lookups_per_verdict:.2f} look-ups for each verdict"
    )


def aged_line(aged: Aged) -> str:
    """Format the cost of a long history."""
    return (
        f"A check of {aged.locks:,} locks: {aged.young.seconds:.2f} s with a young history,"
        f" {aged.aged.seconds:.2f} s with one of {aged.runs:,} runs ({aged.file_mb:.0f} MB,"
        f" {aged.record_ms:.0f} ms to store a run): {aged.ratio:.2f} times the CPU"
    )


def _table(*columns: str) -> Table:
    table = Table()
    for number, column in enumerate(columns):
        table.add_column(column, justify="right" if number else "left", no_wrap=True)
    return table
