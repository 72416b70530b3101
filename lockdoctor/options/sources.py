"""The flags for sources other than etcd's API: processes, captures, logs and metrics."""

from pathlib import Path
from typing import ClassVar

from lockdoctor.errors import ConfigError
from lockdoctor.options.parsers import option, option_group, positive_int

SOURCES_HEADING = "Finding the holder"


@option_group
class PidFlags:
    """Processes on this host whose memory is searched for the leases they keep alive."""

    heading: ClassVar[str] = SOURCES_HEADING
    local: bool = option(
        "--local", "Search every process on this host that is connected to etcd.", False
    )
    pid: list[int] = option(
        "--pid PID", "Search this process on this host; repeatable.", [], parser=positive_int
    )


@option_group
class AddressFlags:
    """Captures and logs that contain the addresses of etcd's clients."""

    heading: ClassVar[str] = SOURCES_HEADING
    pcap: list[str] = option(
        "--pcap FILE", "Packet capture of client traffic, or - for stdin; repeatable.", []
    )
    etcd_log: list[str] = option(
        "--etcd-log FILE", "etcd debug log, or - for stdin; repeatable.", []
    )


@option_group
class CodeFlags:
    """Goroutine dumps of etcd's clients, and their source code."""

    heading: ClassVar[str] = SOURCES_HEADING
    pprof: list[str] = option(
        "--pprof [NAME=]URL", "pprof endpoint of a Go client; repeatable.", []
    )
    pprof_file: list[Path] = option(
        "--pprof-file FILE", "Saved goroutine dump, or - for stdin; repeatable.", []
    )
    source: Path | None = option("--source DIR", "The client's source code, to find the line.")


@option_group
class MetricsFlags:
    """Where to read etcd's Prometheus metrics, if at all."""

    heading: ClassVar[str] = SOURCES_HEADING
    metrics: list[str] = option(
        "--metrics URL",
        "Metrics URL of a member; repeatable (default: the endpoints).",
        [],
    )
    no_metrics: bool = option("--no-metrics", "Do not read etcd's metrics.", False)

    def reads_metrics(self) -> bool:
        """Return whether the metrics may be read. Raises ConfigError if the flags conflict."""
        if self.no_metrics and self.metrics:
            raise ConfigError(
                "--metrics cannot be combined with --no-metrics. Use one or the other."
            )
        return not self.no_metrics


@option_group
class ProcessFlags(PidFlags, CodeFlags, MetricsFlags, AddressFlags):
    """Every source other than etcd's API."""

    def has_sources(self, *, is_sampling: bool) -> bool:
        """Return whether there is a source to read. Sampling runs read metrics by default."""
        processes = (self.local, self.pid, self.pprof, self.pprof_file)
        files_and_urls = (self.pcap, self.etcd_log, self.metrics)
        return any(processes) or any(files_and_urls) or (is_sampling and not self.no_metrics)


def select_sources(flags: object) -> ProcessFlags:
    """Return the sources in a command's flags. Only one that accepts them all reads metrics."""
    if isinstance(flags, ProcessFlags):
        return flags
    if isinstance(flags, AddressFlags):
        return ProcessFlags(pcap=flags.pcap, etcd_log=flags.etcd_log, no_metrics=True)
    if isinstance(flags, PidFlags):
        return ProcessFlags(pid=flags.pid, local=flags.local, no_metrics=True)
    return ProcessFlags(no_metrics=True)


PROCESSES_HELP = """\b
With the source of the service, from anywhere:
     lockdoctor scan /my-lock/ --source .
This lists the functions that can acquire a lock of that name. In Go and
Python, it also names the calls that can fail to release it.

\b
etcd does not record which client holds a lease. Try these in order:

\b
1. On the client's host or node, as root (any language, Linux):
     sudo -EH "$(command -v lockdoctor)" scan /my-lock/ --local
   This reads the memory of the processes that are connected to etcd, also
   through a proxy. It never stops or changes them. Use --pid for just one,
   or for one that connects anew for each keepalive.

\b
2. From anywhere, if a Go service imports net/http/pprof:
     lockdoctor scan /my-lock/ --pprof orders=http://orders:6060
   Or use --pprof-file with a saved dump (goroutine?debug=2, or a log).

\b
3. If you do not know its host, find its address. Without TLS:
     ssh etcd-1 tcpdump -i any -U -w - 'tcp dst port 2379' |
       lockdoctor scan /my-lock/ --pcap -
   With TLS, use --etcd-log with a log written at --log-level debug.

\b
Add --source DIR to 1 or 2 to check that the holder runs that source. With 2,
it also shows what the function that holds the lock is doing.
scan and show accept all of these. revoke accepts --local and --pid, and
check accepts --pcap and --etcd-log.
"""
"""The text of `lockdoctor help processes`."""
