"""The external dependencies of a scan: the cluster, clock, history and other data sources."""

from collections.abc import Callable, Sequence

from msgspec import Struct, field

from lockdoctor.core.evidence.process_data import ProcessId
from lockdoctor.core.interfaces import (
    Clock,
    Cluster,
    History,
    Progress,
    ReadExpiryState,
    ReadProgressPage,
    StopRequest,
)
from lockdoctor.core.report.report import Report
from lockdoctor.processes.local import liveness
from lockdoctor.processes.source_types import ProcessSource


class ScanEnvironment(Struct, frozen=True):
    """A scan's connections, data sources and display. Only `cluster` and `clock` are required."""

    cluster: Cluster
    clock: Clock
    stop: StopRequest = field(default_factory=StopRequest)
    """Lets a signal, the timeout or Enter end the scan early."""
    progress: Progress | None = None
    history: History | None = None
    """Supplies earlier runs and stores this one. If it fails, the report says so."""
    sources: Sequence[ProcessSource] = ()
    """
    Profiles, metrics and captures, read at the start and end of the scan. Errors are not fatal.
    """
    read_page: ReadProgressPage | None = None
    """Fetches the URL in a lock's `progress` setting."""
    read_expiry_state: ReadExpiryState | None = None
    """Reads etcd's count of expired leases, which shows how holds ended when there is no watch."""
    add_code: Callable[[Report], Report] | None = None
    """Adds lint's evidence from --source to the report, before the run is stored."""
    has_exited: Callable[[ProcessId], bool] = liveness.has_exited
    """Returns whether a process that was found to own a lease has since exited."""
