"""Lock names with terminal escape sequences, markup or invalid UTF-8."""

import contextlib

import pytest

from tests.support.commands.scan import finish_scan, scan, start_scan
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import GoClient

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

NAMES = (
    b"raw-\xff\xfe\x80",
    b"two\nlines",
    b"[red]markup[/red]",
    b"\x1b[31mescape\x1b]0;title\x07",
    b"bidi-\xe2\x80\xae-carriage\rreturn",
    b"long-" + b"x" * 10_000,
)


def test_hostile_names_are_exact_in_json_and_escaped_in_the_table(
    go: GoClient, etcd: EtcdServer, prefix: bytes
) -> None:
    with contextlib.ExitStack() as running:
        for name in NAMES:
            leak = running.enter_context(go.start("leak", prefix + name, ttl=60))
            leak.wait_for("locked")
        document = scan(etcd.endpoint, prefix, "--window=0")
        table = finish_scan(start_scan(etcd.endpoint, prefix, "--window=0"))

    assert document.verdicts == {prefix + name: "undetermined" for name in NAMES}
    assert (document.status, table.status) == (3, 3)  # one sample cannot classify a lease
    assert [c for c in table.stdout if not c.isprintable() and c != "\n"] == []
    assert "[red]markup[/red]" in table.stdout
    assert len(table.stdout) < 20_000
