"""Closing the socket of an HTTP/2 connection."""

from __future__ import annotations

import asyncio
from itertools import product
from unittest.mock import Mock, patch

from lockdoctor.etcd.http2 import transport
from lockdoctor.etcd.http2.transport import Http2Connection
from tests.support.eventually import run
from tests.support.fakes.cluster import FakeClock


class TlsTransport(asyncio.Transport):
    """Behaves like asyncio's TLS transport in Python 3.11.2."""

    is_closed = is_detached = False

    def is_closing(self):
        return self.is_closed

    def write(self, data):
        pass

    def get_write_buffer_size(self):
        return 0

    def close(self):
        self.is_detached, self.is_closed = self.is_closed, True

    def abort(self):
        if self.is_detached:
            raise AttributeError("_abort")
        self.is_closed = True


def lose(connection):
    connection._transport.is_closed = True
    connection.connection_lost(None)


ENDINGS = lose, Http2Connection.close_gracefully, Http2Connection.cancel_all, Http2Connection.abort


def test_connection_can_be_aborted_however_it_began_to_close():
    async def scenario():
        for endings in product(ENDINGS, repeat=2):
            socket = TlsTransport()
            connection = Http2Connection(Mock(), FakeClock(), timeout_s=60)
            connection.connection_made(socket)
            for end in endings:
                end(connection)
            connection.abort()
            assert socket.is_closed

    with patch.object(transport, "_headers", return_value=()):
        run(scenario())
