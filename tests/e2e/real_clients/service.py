"""
Runs one of the programs in services/, and sends it requests.

Each has one lock for each tenant. Its arguments are etcd's address and, if it sends no keepalives,
a TTL. Those in monitoring.py log in with ETCD_USER and ETCD_PASSWORD, if these are set. Each reads
requests of the form `TENANT ITEMS`, one on each line, and answers:

- `done`, after it has held the tenant's lock for 0.1s per item;
- `busy`, if it could not acquire the lock;
- `empty`, if there are no items. That is its bug: it keeps the lock. A PID follows if another
  process is the holder.
"""

import contextlib
import itertools
import os
import select
import signal
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

ANSWER_TIMEOUT_S = 90
ITEMS = 3


@dataclass(frozen=True)
class Service:
    """One running replica. It handles one request at a time."""

    process: subprocess.Popen[bytes]

    def request(self, tenant: str, items: int = ITEMS) -> str:
        """Send a request, and return the answer."""
        self.process.stdin.write(f"{tenant} {items}\n".encode())
        return self.read_answer()

    def read_answer(self) -> str:
        answered, _, _ = select.select([self.process.stdout], [], [], ANSWER_TIMEOUT_S)
        assert answered, f"the service did not answer within {ANSWER_TIMEOUT_S}s"
        answer = self.process.stdout.readline().decode().strip()
        assert answer, "the service exited"
        return answer

    def leak(self, tenant: str) -> int:
        """Trigger the bug, and return the holder's PID."""
        answer, _, pid = self.request(tenant, items=0).partition(" ")
        assert answer == "empty", answer
        return int(pid or self.process.pid)

    @contextlib.contextmanager
    def traffic(self, tenants: Sequence[str], *, pause_s: float) -> Iterator[list[str]]:
        """Send requests for the tenants in turn, and yield the growing list of answers."""
        answers, stopped = [], threading.Event()

        def send() -> None:
            for tenant in itertools.cycle(tenants):
                answers.append(self.request(tenant))
                if stopped.wait(pause_s):
                    return

        with ThreadPoolExecutor(1) as pool:
            sender = pool.submit(send)
            try:
                yield answers
            finally:
                stopped.set()
            sender.result()


@contextlib.contextmanager
def start_service(command: Sequence[str]) -> Iterator[Service]:
    """Start a replica, and kill it and its children at the end."""
    pipe = subprocess.PIPE
    with subprocess.Popen(
        command, stdin=pipe, stdout=pipe, bufsize=0, start_new_session=True
    ) as process:
        try:
            yield Service(process)
        finally:
            os.killpg(process.pid, signal.SIGKILL)
