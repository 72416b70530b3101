"""
Leak a lock with each real client library, find and free it, and compare with the manual's table.

Needs Linux, Go, etcdctl, Node, a JDK and Maven, and the permission to read its services' memory.
"""

import argparse
import contextlib
import re
import shutil
import sys
import tempfile
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.e2e.real_clients.clients import CLIENTS
from tests.e2e.real_clients.service import start_service
from tests.e2e.real_clients.story import Story
from tests.e2e.real_clients.user import User
from tests.e2e.verdict_table.launcher import Launcher, start_launcher
from tests.support.approval import difference
from tests.support.etcd.servers import EtcdServer
from tests.support.paths import ROOT
from tests.support.releases import unpack_release

PAGE = ROOT / "docs" / "reference" / "clients.md"
TRANSCRIPTS = ROOT / "build" / "real_clients"
STAGGER_S = 2.0
"""The pause between the starts of two rows, so that their CPU peaks do not starve an etcd."""


def play(name: str, command: Sequence[str], launcher: Launcher, package: Path) -> str | None:
    """Play a client's story on an etcd of its own. Return its row, or None if it fails."""
    client, started_at = CLIENTS[name], time.monotonic()
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        etcd = stack.enter_context(EtcdServer(directory / "etcd"))
        command = [*command, etcd.address]
        if client.unrenewed_ttl_s:
            command.append(str(client.unrenewed_ttl_s))
        holder, contender = (stack.enter_context(start_service(command)) for _ in range(2))
        user = User(launcher, package, etcd.endpoint, directory)
        try:
            row = Story(client, holder, contender, user).play()
        except AssertionError as failure:
            screens = (str(run) for run in user.transcript if "--json" not in run.args)
            print(f"{name}: FAILED: {failure}", *screens, sep="\n", flush=True)  # noqa: T201
            return None
        finally:
            (TRANSCRIPTS / f"{name}.txt").write_text("\n".join(map(str, user.transcript)))
    print(f"{name}: passed in {time.monotonic() - started_at:.0f}s", flush=True)  # noqa: T201
    return f"| {' | '.join([client.title, *(cell or '-' for cell in row)])} |"


def put_row(page: str, row: str) -> str:
    """Replace the row of the same client, or add it to the end of the page's first table."""
    title = re.escape(row.split(" | ", maxsplit=1)[0])
    page, count = re.subn(rf"(?m)^{title} \|.*$", row, page, count=1)
    return page if count else page.replace(" |\n\n", f" |\n{row}\n\n", 1)


def main() -> int:
    """Play the rows side by side."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=list(CLIENTS))
    action = parser.add_mutually_exclusive_group()
    action.add_argument("--install", action="store_true", help="only install the libraries")
    action.add_argument("--update", action="store_true", help="rewrite the manual's table")
    action.add_argument("--release", help="test this release or commit (this checkout)")
    options = parser.parse_args()
    commands = {name: CLIENTS[name].install() for name in options.clients}
    if options.install:
        return 0

    EtcdServer.waits_for_disk = False
    shutil.rmtree(TRANSCRIPTS, ignore_errors=True)
    TRANSCRIPTS.mkdir(parents=True)
    with tempfile.TemporaryDirectory() as directory:
        release = unpack_release(options.release, Path(directory)) if options.release else None
        with start_launcher(release) as launcher, ThreadPoolExecutor(len(commands)) as pool:
            stories = []
            for name, command in commands.items():
                stories.append(pool.submit(play, name, command, launcher, release or ROOT))
                time.sleep(STAGGER_S)
            rows = [story.result() for story in stories]

    page = stored = PAGE.read_text(encoding="utf-8")
    for row in filter(None, rows):
        page = put_row(page, row)
    changes = difference(stored, page, PAGE.name)
    print(changes, f"Each command and its output: {TRANSCRIPTS}", sep="\n")  # noqa: T201
    if options.update:
        PAGE.write_text(page, encoding="utf-8")
    elif changes:
        sys.exit("The manual's table differs. If this is meant, run again with --update.")
    return 0 if all(rows) else 1


if __name__ == "__main__":
    sys.exit(main())
