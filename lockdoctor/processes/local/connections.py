"""Finds the clients of a cluster among the TCP connections of a host and its containers."""

import ipaddress
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

type IpAddress = ipaddress.IPv4Address | ipaddress.IPv6Address


class Socket(NamedTuple):
    """One end of a TCP connection."""

    ip: IpAddress
    port: int


class Connection(NamedTuple):
    """An established TCP connection, as one of its ends sees it."""

    is_own_network: bool
    """Whether this end is in lockdoctor's network namespace."""
    network: str
    """The network namespace."""
    local: Socket
    remote: Socket
    listener: Socket | None
    """The listening address that accepted it; None if this end made the connection."""
    pids: frozenset[int]
    """The processes that have it open, as far as they are visible."""


class ClusterClients(NamedTuple):
    """The processes that use a cluster, by how certain that is."""

    direct: frozenset[int]
    """They are connected to a member, or to an address of the cluster."""
    indirect: dict[int, frozenset[int]]
    """For each direct one, the processes that are connected to it. It may be their proxy."""
    same_port: frozenset[int]
    """They are connected to the cluster's port at an unknown address, such as a Service's."""
    servers: frozenset[int]
    """They accept the connections of the direct ones: members, and proxies in front of them."""
    unowned_count: int
    """The connections to the cluster from lockdoctor's network that no visible process has open."""
    sockets: dict[int, set[Socket]]
    """For each one in `direct` or `same_port`, its own end of those connections."""


def find_clients(
    connections: Sequence[Connection], addresses: Collection[Socket], ports: Collection[int]
) -> ClusterClients:
    """
    Find the processes that are connected to the cluster with these addresses.

    A member has other addresses too: a container's own, a bridge's, a published port. So the
    connections to the known ones are followed to the sockets that accept them, and through proxies.

    Args:
        ports: The cluster's client ports, including those of names that do not resolve here.
    """
    peers = _match_ends(connections)
    outgoing = [connection for connection in connections if connection.listener is None]
    # In another network namespace, a loopback address is another server.
    found = {
        client
        for client in outgoing
        if client.remote in addresses
        and (client.is_own_network or not client.remote.ip.is_loopback)
    }
    while True:
        accepted = [peers[client] for client in found if client in peers]
        servers = {(end.network, end.listener) for end in accepted}
        serving = {pid for end in accepted for pid in end.pids}
        more = {
            client
            for client in outgoing
            if (client in peers and (peers[client].network, peers[client].listener) in servers)
            # The server is a proxy, such as Docker's for a published port, and this is its backend.
            or (client.pids & serving and client.remote.port in ports)
        }
        if more <= found:
            break
        found |= more
    direct_sockets = _collect_sockets(found)
    direct = frozenset(direct_sockets)
    indirect: dict[int, frozenset[int]] = defaultdict(frozenset)
    for client, server in peers.items():
        for pid in server.pids & direct:
            indirect[pid] |= client.pids - direct
    # A connection that ends at any other server on this host is another cluster's.
    unknown = (
        client for client in outgoing if client not in peers and not client.remote.ip.is_loopback
    )
    same_port = _collect_sockets(client for client in unknown if client.remote.port in ports)
    return ClusterClients(
        direct=direct,
        indirect=dict(indirect),
        same_port=frozenset(same_port) - direct,
        servers=frozenset(serving),
        unowned_count=sum(client.is_own_network and not client.pids for client in found),
        sockets=same_port | direct_sockets,
    )


def _collect_sockets(connections: Iterable[Connection]) -> dict[int, set[Socket]]:
    sockets: dict[int, set[Socket]] = {}
    for connection in connections:
        for pid in connection.pids:
            sockets.setdefault(pid, set()).add(connection.local)
    return sockets


def _match_ends(connections: Sequence[Connection]) -> dict[Connection, Connection]:
    """Map each connection that ends on this host to its accepting end."""
    accepted = {
        _address_pair(end, end.remote, end.local): end for end in connections if end.listener
    }
    peers, unmatched = {}, []
    for client in connections:
        if client.listener is None:
            if end := accepted.pop(_address_pair(client, client.local, client.remote), None):
                peers[client] = end
            else:
                unmatched.append(client)
    return peers | dict(_match_translated_ends(unmatched, accepted.values()))


def _address_pair(end: Connection, client: Socket, server: Socket) -> tuple[str, Socket, Socket]:
    """Identify a connection. Each network namespace has loopback addresses of its own."""
    return (end.network if server.ip.is_loopback else "", client, server)


def _match_translated_ends(
    clients: Iterable[Connection], accepted: Iterable[Connection]
) -> Iterator[tuple[Connection, Connection]]:
    """
    Match the ends of connections that NAT has redirected, as it does for a published port.

    The server then sees the client's own address. For a client that connects to its own host it
    sees the bridge's instead, but still the client's port.
    """
    by_port: dict[int, list[Connection]] = defaultdict(list)
    for end in accepted:
        if not end.local.ip.is_loopback:
            by_port[end.remote.port].append(end)
    for client in clients:
        is_to_own_host = client.remote.ip.is_loopback or client.remote.ip == client.local.ip
        for end in by_port.get(client.local.port, ()):
            if end.remote == client.local or (is_to_own_host and end.network != client.network):
                yield client, end
