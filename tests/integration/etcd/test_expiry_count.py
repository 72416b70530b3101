"""`check` tells a closed session from a crash by the leader's count of expired leases."""

import json
import subprocess
import threading
from collections.abc import Sequence
from pathlib import Path

import pytest

from lockdoctor.core.evidence.queue import Ending
from lockdoctor.history.reader import open_reader
from lockdoctor.runtime.clock import SystemClock
from tests.support.commands.check import Checker
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, EtcdServers, ServerTls
from tests.support.lock_clients import eventually, find_etcdctl
from tests.support.processes.http_server import http, serving

pytestmark = pytest.mark.etcd


class Jobs:
    """Holds of one lock, each on its own lease, and the checks that see them."""

    def __init__(self, folder: Path, endpoints: Sequence[str], *tls_flags: str) -> None:
        self._etcdctl = find_etcdctl() or pytest.skip("needs etcdctl")
        self._flags = ("--endpoints", ",".join(endpoints), *tls_flags)
        self._tls_flags = tls_flags
        self._checker = Checker(endpoint=self._flags[1], prefix=b"/l/", history=folder / "history")
        self._checker.start_history(*tls_flags)

    def etcdctl(self, *args: str) -> str:
        return subprocess.check_output([self._etcdctl, *self._flags, *args], text=True)

    def begin(self, *check_flags: str) -> str:
        """Acquire the lock, let a check see that, and return the lease."""
        lease = self.etcdctl("lease", "grant", "600").split()[1]
        self.etcdctl("put", f"/l/job/{int(lease, 16):x}", "", f"--lease={lease}")
        self.check(*check_flags)
        return lease

    def close(self, lease: str, *check_flags: str) -> Ending | None:
        """Close a session, and return the ending that the next check records."""
        self.etcdctl("lease", "revoke", lease)
        self.check(*check_flags)
        with open_reader(self._checker.history, SystemClock().read_anchor()) as reader:
            return reader.find_records(b"/l/job").holds[-1].ending

    def let_a_lease_expire(self) -> None:
        lease = self.etcdctl("lease", "grant", "2").split()[1]
        eventually(lambda: lease not in self.etcdctl("lease", "list"), within_s=30)

    def check(self, *flags: str) -> None:
        checked = self._checker.here(*self._tls_flags, *flags)
        assert (checked.status, checked.stderr) == (0, ""), checked.stdout


def test_close_is_a_release_unless_a_lease_expired_or_etcd_restarted(
    tmp_path: Path, etcd_binary: Path
) -> None:
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server:
        jobs = Jobs(tmp_path, [server.endpoint])
        assert jobs.close(jobs.begin()) is Ending.RELEASED

        # The restart sets the count back to the 0 that the last check read.
        lease = jobs.begin()
        jobs.let_a_lease_expire()
        server.restart()
        assert jobs.close(lease) is Ending.UNKNOWN

        lease = jobs.begin()
        jobs.let_a_lease_expire()
        assert jobs.close(lease) is Ending.UNKNOWN

        assert jobs.close(jobs.begin()) is Ending.RELEASED
        assert jobs.close(jobs.begin(), "--no-metrics") is Ending.UNKNOWN


@pytest.mark.slow
def test_count_is_read_from_the_leader_and_holds_only_within_its_term(
    tmp_path: Path, etcd_binary: Path
) -> None:
    with EtcdServers(tmp_path / "etcd", binary=etcd_binary) as cluster:
        jobs = Jobs(tmp_path, cluster.endpoints)

        def list_followers() -> list[tuple[int, str]]:
            members = json.loads(jobs.etcdctl("endpoint", "status", "-w", "json"))
            ids = ((member["Status"]["header"]["member_id"], member) for member in members)
            return [(id_, each["Endpoint"]) for id_, each in ids if id_ != each["Status"]["leader"]]

        assert jobs.close(jobs.begin()) is Ending.RELEASED

        # Another member expires a lease, and hands back to the first, whose count is still 0.
        lease, before = jobs.begin(), list_followers()
        jobs.etcdctl("move-leader", f"{before[0][0]:x}")
        jobs.let_a_lease_expire()
        (first_leader,) = set(list_followers()) - set(before)
        jobs.etcdctl("move-leader", f"{first_leader[0]:x}")
        assert jobs.close(lease) is Ending.UNKNOWN

        follower = "--metrics", before[0][1]
        assert jobs.close(jobs.begin(*follower), *follower) is Ending.UNKNOWN

        lease = jobs.begin()
        next(member for member in cluster.members if member.endpoint == before[1][1]).restart()
        assert jobs.close(lease) is Ending.RELEASED


def test_count_is_read_with_the_client_certificate(tmp_path: Path, etcd_binary: Path) -> None:
    authority = Authority(tmp_path, "ca")
    own, client = authority.sign("etcd"), authority.sign("client")
    tls = ServerTls(cert=own.cert, key=own.key, client_ca=authority.cert)
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        flags = f"--cacert={authority.cert}", f"--cert={client.cert}", f"--key={client.key}"
        jobs = Jobs(tmp_path, [server.endpoint], *flags)

        assert jobs.close(jobs.begin()) is Ending.RELEASED


@pytest.mark.parametrize("page", ["denied", "hangs", "other"])
def test_unusable_metrics_fail_no_check_and_teach_nothing(
    tmp_path: Path, etcd_binary: Path, page: str
) -> None:
    is_over = threading.Event()
    pages = {
        "denied": http(b"", "403 Forbidden"),
        "hangs": lambda _: is_over.wait(),
        "other": http(b"up 1\n"),
    }
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as server, serving(**pages) as metrics:
        jobs, flags = Jobs(tmp_path, [server.endpoint]), ("--metrics", f"{metrics.url}/{page}")
        try:
            assert jobs.close(jobs.begin(*flags), *flags) is Ending.UNKNOWN
        finally:
            is_over.set()

    assert len(metrics.asked) == 2  # a check that failed to read them does not try again
