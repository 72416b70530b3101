"""Prepare a run from its flags and mode: the config, policy, connection, history and request."""

import dataclasses
import os
import socket
import sys
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import cached_property

from msgspec.structs import replace

from lockdoctor.config.clusters import (
    find_file_doubt,
    has_address,
    list_addresses,
    rank_sources,
    select_cluster,
)
from lockdoctor.config.connection import (
    ConnectionValues,
    build_connection_settings,
    find_unknown_variables,
    refuse_v2_variables,
)
from lockdoctor.config.file import Config, find_config, read_config
from lockdoctor.config.user_flags import build_user_flags, with_config_flags, with_scan_flags
from lockdoctor.core.analysis.accepted_findings import apply_acceptances
from lockdoctor.core.evidence.queue import MIN_WAIT_AGE_S
from lockdoctor.core.locks.leases import MAX_LOOKUPS_PER_S
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.errors import ConfigError, FileRefusedError
from lockdoctor.etcd.connection.endpoints import parse_endpoint
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.files.history_location import DatabaseAddress, HistoryLocation
from lockdoctor.files.inputs import CERTIFICATE, PRIVATE_KEY, TOKEN, preload_pipe, set_pipe_timeout
from lockdoctor.history.location import find_unusual_history, resolve_scan_history
from lockdoctor.options.cluster import (
    ConnectionFlags,
    PrefixFlags,
    list_configured_prefixes,
    select_prefixes,
)
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.run import (
    DEFAULT_WINDOW_S,
    LockFlags,
    LookupFlags,
    SamplingFlags,
    SetupFlags,
)
from lockdoctor.runtime.terminal import print_message, read_password
from lockdoctor.scan.request import ScanMode, ScanRequest


@dataclasses.dataclass(frozen=True, kw_only=True)
class Run[F: SetupFlags]:
    """What one command needs to scan one cluster. `prepare_run` builds it."""

    flags: F
    mode: ScanMode
    config: Config
    """The config, with only the [[lock]] tables that apply to this cluster."""
    whole_config: Config
    """The config, with the tables of all clusters."""
    policy: Policy
    settings: ConnectionSettings

    @cached_property
    def history(self) -> HistoryLocation | None:
        """
        Where the history is; None with --no-history. Raises if the file is not a history.

        It is resolved lazily, because `revoke --undo` and `--from-plan` must work without it.
        """
        return resolve_scan_history(self.flags, os.environ, self.config)

    @cached_property
    def history_addresses(self) -> tuple[str, ...]:
        """The endpoint addresses under which the history stores this cluster."""
        return self.qualify({"endpoints": self.settings.endpoints})

    def qualify(self, connection: ConnectionValues) -> tuple[str, ...]:
        """
        Return a connection's addresses for the history.

        Several hosts can share a database, and 127.0.0.1 is a different etcd on each of them. So in
        a shared history, loopback addresses are prefixed with the host name.
        """
        host = f"{socket.gethostname()}/" if isinstance(self.history, DatabaseAddress) else ""
        return tuple(
            host + address if address.startswith(("127.", "::1:")) else address
            for address in sorted(list_addresses(connection))
        )

    @cached_property
    def user_flags(self) -> UserFlags:
        """The flags that suggested commands repeat, to reach the same cluster and files."""
        flags = self.flags
        repeated = build_user_flags(flags, self.settings, os.environ)
        repeated = with_config_flags(repeated, flags, self.config, os.environ)
        # People paste a check's commands into a shell without its variables. But a URL is printed
        # without its password, and would override a LOCKDOCTOR_HISTORY that can log in.
        if self.mode.is_alerting and not getattr(self.history, "has_password", False):
            configured = self.config.history if repeated.config else None
            repeated = repeated.with_history(find_unusual_history(self.history, configured))
            repeated = replace(repeated, has_history=self.history is not None)
        # Suggested commands repeat the prefixes from the command line, but not those from the
        # config.
        prefixes: tuple[bytes, ...] = ()
        if isinstance(flags, PrefixFlags) and flags.selects_keys:
            prefixes = select_prefixes(flags, ())
        return with_scan_flags(repeated, flags, self.policy, prefixes)

    @property
    def cluster_label(self) -> str:
        """The cluster's name, or else its addresses."""
        return self.flags.cluster or _format_addresses(self.settings)

    @property
    def max_rate(self) -> int:
        """The maximum number of lease requests per second."""
        return self.flags.max_rate if isinstance(self.flags, LookupFlags) else MAX_LOOKUPS_PER_S

    @property
    def may_follow_up(self) -> bool:
        """Whether the scan may reuse evidence from recent runs. --window forces new samples."""
        return self.mode.may_follow_up and getattr(self.flags, "window", None) is None

    @property
    def shows_progress(self) -> bool:
        """Whether to show a progress bar. Parallel scans do not, as their bars would overlap."""
        if isinstance(self.flags, SamplingFlags):
            return not self.flags.quiet
        return not (self.mode is ScanMode.LIST or getattr(self.flags, "all_clusters", False))

    def finalize(self, report: Report, at: float) -> Report:
        """
        Return the report with accepted findings marked, and the user flags added.

        Args:
            at: The time whose UTC date decides whether an acceptance has expired.
        """
        today = datetime.fromtimestamp(at, UTC).date()
        report = apply_acceptances(report, self.config.acceptances, today)
        user_flags = self.user_flags
        # If the history saw another cluster at this address, an auto-discovered config may be for
        # that cluster. Leave --config out of suggested commands, because naming the file explicitly
        # would make lockdoctor trust it.
        is_reused = report.is_address_reused
        if is_reused and find_file_doubt(self.config, self.flags, os.environ, is_reused=True):
            user_flags = replace(user_flags, config=None, configured=())
        return replace(report, user_flags=user_flags)


def load_config(flags: ConnectionFlags) -> Config:
    """
    Find and read the config file.

    It is a command's first input, so this also applies --timeout to all pipes.
    """
    set_pipe_timeout(getattr(flags, "timeout_s", None))
    return read_config(find_config(flags.config, os.environ))


def prepare_run[F: SetupFlags](
    flags: F,
    mode: ScanMode,
    config: Config,
    *,
    warn: Callable[[str], None] = print_message,
    may_ask: bool = True,
) -> Run[F]:
    """
    Combine the flags, the environment and the config file into a run of one cluster.

    Args:
        warn: Called with each warning about the connection settings.
        may_ask: Whether to prompt for a missing password on a terminal.
    """
    whole_config, config = config, select_cluster(config, flags, os.environ)
    if isinstance(flags, LockFlags):
        select_prefixes(flags, config.tables)  # report bad usage before asking for a password
    if mode.is_inspection:
        flags = _drop_unusable_history(flags, config)
    policy = replace(config.build_policy(flags.limits()), is_alerting=mode.is_alerting)
    return Run(
        flags=flags,
        mode=mode,
        config=config,
        whole_config=whole_config,
        policy=with_revoke_settings(policy) if mode is ScanMode.REVOKE else policy,
        settings=resolve_connection_settings(flags, config, os.environ, warn, may_ask=may_ask),
    )


def _drop_unusable_history[F: SetupFlags](flags: F, config: Config) -> F:
    """
    Return the flags of a read-only command, without the monitor's history if it is unusable here.

    A notification's commands name that history or its config file, but may run on the holder's
    host. --history is dropped only with --local, and no next step repeats it.
    """
    try:
        resolve_scan_history(flags, os.environ, config)
    except FileRefusedError as error:
        if flags.history and getattr(flags, "local", False):
            print_message(f"Ignoring --history. {error}")
            return _drop_unusable_history(dataclasses.replace(flags, history=None), config)
        if config.history and not (flags.history or os.environ.get("LOCKDOCTOR_HISTORY")):
            print_message(f"Continuing without the config's history. {error}")
            return dataclasses.replace(flags, no_history=True)
    return flags


def with_revoke_settings(policy: Policy) -> Policy:
    """Return the policy with the stricter settings of `revoke`, whose verdicts lead to writes."""
    return replace(policy, longer_limit_wins=True, min_deadlock_s=MIN_WAIT_AGE_S)


def prepare_interactive_run[F: LockFlags](
    flags: F, mode: ScanMode, config: Config, verb: str
) -> Run[F]:
    """
    Prepare a run that displays locks, defaulting to all keys if no prefix is given.

    The default applies only to table output, even when piped. With JSON or CSV, a missing prefix is
    a usage error: a script may act on the result, and an empty shell variable must not make it act
    on the whole cluster.
    """
    is_table = getattr(flags, "format", None) == OutputFormat.TABLE
    if flags.selects_keys or list_configured_prefixes(config.tables) or not is_table:
        return prepare_run(flags, mode, config)
    print_message(f"{verb} all keys, because no prefix was given.")
    return prepare_run(dataclasses.replace(flags, all_keys=True), mode, config)


def default_to_all_keys[F: PrefixFlags](flags: F, config: Config) -> F:
    """Select all keys for a monitoring command if its config has settings, but no prefixes."""
    # An empty config does not count: that is what <(sops -d FILE) yields when it fails.
    has_settings = config.connection or config.clusters or config.tables or config.history
    if flags.selects_keys or list_configured_prefixes(config.tables) or not has_settings:
        return flags
    return dataclasses.replace(flags, all_keys=True)


def build_scan_request(run: Run[LockFlags]) -> ScanRequest:
    """Build the request of a command that scans prefixes."""
    flags, mode = run.flags, run.mode
    window_s: float | None = getattr(flags, "window", None)
    default_window_s = DEFAULT_WINDOW_S if mode.has_window else 0.0
    return ScanRequest(
        prefixes=select_prefixes(flags, run.config.tables),
        policy=run.policy,
        window_s=default_window_s if window_s is None else window_s,
        mode=mode,
        addresses=run.history_addresses,
        scans_sessions=not flags.no_sessions,
        # An explicit --window always samples, and keeps sampling suspect locks until it ends.
        full_window=window_s is not None,
        may_follow_up=run.may_follow_up,
        # `fleet` shows the stored runs of `check` and `serve`. It needs the cluster's name, and
        # must not count accepted findings.
        cluster_name=flags.cluster or "" if mode.is_alerting else "",
        acceptances=run.config.acceptances if mode.is_alerting else (),
    )


_SINGLE_CLUSTER_FLAGS = (
    *("cluster", "endpoints", "discovery_srv"),
    *("treat", "pcap", "etcd_log", "metrics"),
)
"""The flags that cannot be combined with --all-clusters."""


def split_by_cluster[F: SetupFlags](flags: F, config: Config) -> dict[str, F]:
    """
    Return the flags for each cluster of --all-clusters, by its name.

    Raises:
        ConfigError: A flag applies to one cluster only, or no cluster is configured.
    """
    conflicting = (name for name in _SINGLE_CLUSTER_FLAGS if getattr(flags, name, None))
    if name := next(conflicting, None):
        flag = f"--{name.replace('_', '-')}"
        raise ConfigError(f"{flag} applies to one cluster. Use it without --all-clusters.")
    if not config.clusters:
        where = f"{config.file} has none" if config.file else "none was found (see --config)"
        raise ConfigError(
            f"--all-clusters needs clusters in lockdoctor.toml, and {where}. Add a [clusters.NAME]."
        )
    return {name: dataclasses.replace(flags, cluster=name) for name in config.clusters}


def resolve_connection_settings(
    flags: ConnectionFlags,
    config: Config,
    environ: Mapping[str, str],
    warn: Callable[[str], None] = print_message,
    *,
    may_ask: bool = True,
) -> ConnectionSettings:
    """
    Combine flags, environment and config file into the connection settings.

    The precedence is: flags, the cluster named by --cluster, the environment, the config file.

    Args:
        warn: Called with each warning about outdated or unknown etcdctl variables, or about TLS.
        may_ask: Whether to prompt for a missing password on a terminal.
    """
    sources = list_connection_sources(flags, config, environ, warn)
    on_terminal = may_ask and sys.stdin.isatty() and sys.stderr.isatty()
    settings = build_connection_settings(sources, read_password if on_terminal else None)
    preload_pipe(settings.cacert, CERTIFICATE)
    preload_pipe(settings.cert, CERTIFICATE)
    preload_pipe(settings.key, PRIVATE_KEY)
    preload_pipe(settings.token.file if settings.token else None, TOKEN)
    if settings.insecure_skip_tls_verify:
        warn("The certificate is not verified (--insecure-skip-tls-verify). Prefer --cacert.")
    if flags.cluster is None and not has_address(settings.configured):
        return dataclasses.replace(settings, unselected_clusters=tuple(config.clusters))
    return settings


def list_connection_sources(
    flags: ConnectionFlags, config: Config, environ: Mapping[str, str], warn: Callable[[str], None]
) -> list[ConnectionValues]:
    """Return the connection settings of each source, highest precedence first."""
    sources = rank_sources(config, flags, environ, flags.cluster)
    refuse_v2_variables(environ, sources)
    if (api := environ.get("ETCDCTL_API") or "3") != "3":
        warn(f"ETCDCTL_API={api} has no effect: lockdoctor reads etcd's v3 API.")
    if unknown := find_unknown_variables(environ):
        warn(f"Ignored, because etcdctl has no such variable: {', '.join(unknown)}.")
    return sources


def _format_addresses(settings: ConnectionSettings) -> str:
    """Return the endpoints' addresses as a label for an unnamed cluster; "" if one is invalid."""
    try:
        # Only the host and port are used, so the value of `bare_uses_tls` does not matter.
        members = [parse_endpoint(text, bare_uses_tls=False) for text in settings.endpoints]
    except ConfigError:  # an invalid endpoint might contain a password
        return ""
    return ",".join(sorted(member.address for member in members))
