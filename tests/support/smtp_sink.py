"""An SMTP server that records the messages it receives."""

import contextlib
import email
import email.policy
import threading
from collections.abc import Iterator
from email.message import EmailMessage
from socketserver import StreamRequestHandler, ThreadingTCPServer


@contextlib.contextmanager
def smtp_sink() -> Iterator[tuple[int, list[EmailMessage]]]:
    """Serve on a free local port, and yield the port and the list of received messages."""
    mails: list[EmailMessage] = []

    class Handler(StreamRequestHandler):
        def handle(self) -> None:
            self.answer("220 ready")
            for line in self.rfile:
                command = line[:4].upper()
                if command == b"DATA":
                    self.answer("354 go on")
                    mails.append(self.read_mail())
                self.answer("221 bye" if command == b"QUIT" else "250 done")
                if command == b"QUIT":
                    return

        def answer(self, line: str) -> None:
            self.wfile.write(f"{line}\r\n".encode())

        def read_mail(self) -> EmailMessage:
            lines = iter(self.rfile.readline, b".\r\n")
            content = b"".join(line.removeprefix(b".") for line in lines)
            return email.message_from_bytes(content, policy=email.policy.default)

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1], mails
        finally:
            server.shutdown()
