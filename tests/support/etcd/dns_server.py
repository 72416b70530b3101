"""A loopback DNS server that serves SRV records."""

import socket
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager

import dns.flags
import dns.message
import dns.rcode
import dns.resolver
import dns.rrset

Records = Mapping[str, Sequence[str]]
"""SRV records in zone file syntax, by name without the trailing dot."""


@contextmanager
def dns_server(records: Records) -> Iterator[list[str]]:
    """Serve the records as the default resolver, and yield the list of queried names."""
    queries: list[str] = []
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.settimeout(0.1)
        stopped = threading.Event()
        thread = threading.Thread(target=_serve, args=(server, records, queries, stopped))
        thread.start()
        before = dns.resolver.default_resolver
        resolver = dns.resolver.Resolver(configure=False)
        host, resolver.port = server.getsockname()
        resolver.nameservers = [host]
        dns.resolver.default_resolver = resolver
        try:
            yield queries
        finally:
            dns.resolver.default_resolver = before
            stopped.set()
            thread.join()


def _serve(
    server: socket.socket, records: Records, queries: list[str], stopped: threading.Event
) -> None:
    while not stopped.is_set():
        try:
            wire, client = server.recvfrom(4096)
        except TimeoutError:
            continue
        query = dns.message.from_wire(wire)
        question = query.question[0]
        name = question.name.to_text(omit_final_dot=True)
        queries.append(name)
        answer = dns.message.make_response(query)
        if name in records:
            rrset = dns.rrset.from_text_list(question.name, 60, "IN", "SRV", records[name])
            answer.answer.append(rrset)
        else:
            answer.set_rcode(dns.rcode.NXDOMAIN)
        server.sendto(answer.to_wire(), client)
