"""
Time `revoke --sessions` at a prompt, against bare revokes with the same journal writes.

The command is timed from the answer to its exit, which leaves out the scan. Flags that this program
does not know are passed on to `revoke`.
"""

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from lockdoctor.commands.demo.clients import LockClient
from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.remediation.journal_file import FileJournal
from tests.benchmarks.figures import Spread
from tests.benchmarks.usage import BenchError
from tests.support.etcd.connections import writing
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT
from tests.support.terminal import ForegroundProcess

TTL_S = 15
"""Short, because the scan waits for a keepalive of each session."""
REVOKE = "revoke --sessions -p /bench/ --no-history --max-idle-session 1s"
MAX_WAIT_S = 600


@contextmanager
def leaked_sessions(address: str, count: int) -> Iterator[list[LeaseId]]:
    """Keep keyless leases alive during the block."""
    with closing(LockClient(address)) as client:
        yield [LeaseId(client.open_session(TTL_S).lease_id) for _ in range(count)]


def time_prompt(checkout: Path, flags: Sequence[str], count: int) -> float:
    """Confirm `count` leases at the prompt, and return the seconds until the command exits."""
    program = ["env", "-C", str(checkout), sys.executable, "-m", "lockdoctor"]
    with ForegroundProcess([*program, *REVOKE.split(), *flags]) as revoke:
        revoke.wait_for("to confirm: ", within_s=MAX_WAIT_S)
        answered_at = time.monotonic()
        revoke.type(b"%d\n" % count)
        while revoke.process.poll() is None and time.monotonic() < answered_at + MAX_WAIT_S:
            revoke.printed += revoke.read_for(0.01)  # a full terminal would block the command
        if revoke.process.returncode != 0:
            raise BenchError(f"revoke failed: {revoke.printed[-1000:].decode(errors='replace')}")
        return time.monotonic() - answered_at


async def time_bare(address: str, lease_ids: Sequence[LeaseId], model: FileJournal) -> float:
    """Revoke the leases one by one, each between two lines of `model`, and return the seconds."""
    entries, journal = model.entries(), FileJournal(model.path.with_suffix(".bare"))
    if len(entries) != len(lease_ids):
        raise BenchError(f"revoke journaled {len(entries)} of {len(lease_ids)} leases")
    async with writing(address) as writer:
        started_at = time.monotonic()
        for lease_id, entry in zip(lease_ids, entries, strict=True):
            assert entry.outcome
            journal.write(entry.intent)
            await writer.revoke(lease_id)
            journal.write(entry.outcome)
        return time.monotonic() - started_at


def measure(checkout: Path, count: int, flags: Sequence[str] = ()) -> tuple[float, float]:
    """Return the seconds of the command, and those of the bare revokes."""
    with tempfile.TemporaryDirectory() as directory, EtcdServer(Path(directory)) as server:
        journal = FileJournal(Path(directory) / "journal.jsonl")
        flags = ["--endpoints", server.address, "--journal", str(journal.path), *flags]
        with leaked_sessions(server.address, count):
            prompt_s = time_prompt(checkout, flags, count)
        with leaked_sessions(server.address, count) as lease_ids:
            return prompt_s, asyncio.run(time_bare(server.address, lease_ids, journal))


def main() -> None:
    """Print both times, and their ratio."""
    parser = argparse.ArgumentParser(description=__doc__, allow_abbrev=False)
    parser.add_argument("--size", type=int, default=1_000, help="number of sessions")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--checkout", type=Path, default=ROOT, help="source tree to run")
    args, flags = parser.parse_known_args()
    rounds = [measure(args.checkout, args.size, flags) for _ in range(args.rounds)]
    prompt_s, bare_s = map(Spread.of, zip(*rounds, strict=True))
    ratio = Spread.of(prompt / bare for prompt, bare in rounds)
    sys.stdout.write(f"seconds: {prompt_s:.2f} at a prompt, {bare_s:.2f} bare; ratio {ratio:.2f}\n")


if __name__ == "__main__":
    main()
