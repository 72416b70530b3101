"""`Member`: the gRPC channel to one endpoint, with stubs for etcd's services."""

from typing import Any

import grpc
import grpc.aio

from lockdoctor.etcd.connection.call_log import build_logged_stub
from lockdoctor.etcd.connection.endpoints import Endpoint
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.connection.tls import TlsSettings
from lockdoctor.etcd.connection.tls_relay import TlsRelay

type Options = list[tuple[str, int | str]]
"""gRPC channel options, as (name, value) pairs."""

MIN_KEEPALIVE_TIME_S = 10.0
"""
The minimum keepalive time, to match etcdctl: grpc-go raises any lower value to this.

Source: grpc-go's dialoptions.go.
"""


class Member:
    """The gRPC channel to one endpoint, with stubs for etcd's services."""

    def __init__(self, endpoint: Endpoint, settings: ConnectionSettings) -> None:
        """Create the channel. It connects on the first call, and reconnects by itself."""
        self.endpoint, self.settings = endpoint, settings
        self._tls_files_hash = self._hash_tls_files()
        skips_verification = endpoint.uses_tls and settings.insecure_skip_tls_verify
        self._relay = TlsRelay(endpoint, settings) if skips_verification else None
        options = _channel_options(settings.dial_timeout_s) + keepalive_options(settings)
        self.channel = _channel(endpoint, settings, options, self._relay)
        self.kv = build_logged_stub("KV", self.channel, endpoint)
        self.lease = build_logged_stub("Lease", self.channel, endpoint)
        self.watch = build_logged_stub("Watch", self.channel, endpoint)
        self.auth = build_logged_stub("Auth", self.channel, endpoint)
        self.cluster = build_logged_stub("Cluster", self.channel, endpoint)
        self.maintenance = build_logged_stub("Maintenance", self.channel, endpoint)
        self.allows_status = True
        """False once the member has denied its status to this user."""
        self.is_grpc_proxy: bool | None = None
        """None until `Connection.is_grpc_proxy` has checked."""

    def has_outdated_tls(self) -> bool:
        """Return whether the TLS files have changed. A gRPC channel never rereads them."""
        return self._hash_tls_files() != self._tls_files_hash

    async def close(self) -> None:
        await self.channel.close()
        if self._relay is not None:
            await self._relay.close()

    def _hash_tls_files(self) -> int | None:
        if not self.endpoint.uses_tls:
            return None
        return hash((self.settings.read_roots(), self.settings.read_client_pair()))


def _channel(endpoint: Endpoint, tls: TlsSettings, options: Options, relay: TlsRelay | None) -> Any:
    if relay is not None:
        authority = ("grpc.default_authority", endpoint.address)
        return grpc.aio.insecure_channel(relay.target, options=[*options, authority])
    if not endpoint.uses_tls:
        return grpc.aio.insecure_channel(endpoint.target, options=options)
    tls.create_context()  # validates the files, which gRPC would not do
    cert, key = tls.read_client_pair()
    credentials = grpc.ssl_channel_credentials(tls.read_roots(), key, cert)
    if tls.server_name is not None:
        options = [*options, ("grpc.ssl_target_name_override", tls.server_name)]
    return grpc.aio.secure_channel(endpoint.target, credentials, options=options)


def _channel_options(dial_timeout_s: float) -> Options:
    return [
        # A list of 350,000 leases exceeds gRPC's limit of 4 MiB.
        ("grpc.max_receive_message_length", -1),
        # Always connect to etcd directly, ignoring any proxy in the environment.
        ("grpc.enable_http_proxy", 0),
        ("grpc.use_local_subchannel_pool", 1),
        # Nothing reads these statistics, which cost CPU in every lookup (see `make bench`).
        ("grpc.enable_channelz", 0),
        # A restarted member must be found within a call's timeout.
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.min_reconnect_backoff_ms", int(dial_timeout_s * 1000)),
        ("grpc.max_reconnect_backoff_ms", 1000),
    ]


def keepalive_options(settings: ConnectionSettings) -> Options:
    """Return the channel options that ping a silent connection; none if pings are disabled."""
    time_s, timeout_s = settings.keepalive_time_s, settings.keepalive_timeout_s
    if not time_s:
        return []
    return [
        ("grpc.keepalive_time_ms", int(max(time_s, MIN_KEEPALIVE_TIME_S) * 1000)),
        ("grpc.keepalive_timeout_ms", int(timeout_s * 1000)),
        # gRPC uses this limit for each ping; the default is 60 s.
        ("grpc.http2.ping_timeout_ms", int(timeout_s * 1000)),
        # Otherwise gRPC stops after two pings, and a watch can be silent for longer.
        ("grpc.http2.max_pings_without_data", 0),
    ]
