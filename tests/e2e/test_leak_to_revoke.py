"""The main job, from a leak to its revocation: the installed program on a real etcd, without Go."""

from contextlib import closing
from pathlib import Path

import pytest

from lockdoctor.commands.demo.clients import LockClient, Mutex
from tests.support.commands.revoke import Operator, field_bytes, finish
from tests.support.etcd.servers import EtcdServer

TTL_S = 15
"""Long enough for the keepalives of a busy machine."""


@pytest.mark.etcd
def test_leak_is_found_and_revoked_and_nothing_else_is_touched(
    etcd: EtcdServer, prefix: bytes, tmp_path: Path
) -> None:
    operator = Operator(tmp_path, etcd.endpoint)
    orders, limit = prefix + b"orders", "--max-hold=1s"
    with closing(LockClient(etcd.address)) as client:
        leaked_session = client.open_session(TTL_S)
        holder = Mutex(leaked_session, orders)
        waiter = Mutex(client.open_session(TTL_S), orders)
        leader = Mutex(client.open_session(TTL_S), prefix + b"leader", b"node-1")
        for mutex in (holder, waiter, leader):
            mutex.enqueue()

        scanned = finish(operator.start(prefix, limit, "--format=json", command="scan"))
        verdicts = {
            field_bytes(lock, "name"): lock["verdict"] for lock in scanned.document["locks"]
        }
        assert scanned.status == 1
        assert verdicts == {orders: "leaked-lock", prefix + b"leader": "healthy"}
        assert finish(operator.start(prefix, limit, command="check")).status == 2

        planned = finish(operator.start("--prefix", prefix, limit, "--format=json", "--dry-run"))
        assert [int(target["lease"], 16) for target in planned.planned] == [leaked_session.lease_id]
        assert holder.is_held()

        assert finish(operator.start("--prefix", prefix, limit, "--yes")).status == 0
        assert waiter.is_held()
        assert leader.is_held()
        intent, outcome = operator.lines
        assert (int(intent["lease"], 16), outcome["result"]) == (leaked_session.lease_id, "done")

        waiter.unlock()
        assert finish(operator.start(prefix, limit, command="check")).status == 0
