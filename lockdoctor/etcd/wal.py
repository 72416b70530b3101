"""
Reads the write-ahead log of a throwaway etcd, to tell a deleted key from a revoked one.

No API shows that difference: both are the same event to a watch.

Source: etcd's server/storage/wal/decoder.go and api/etcdserverpb/raft_internal.proto.
"""

from collections.abc import Collection, Iterator
from io import BytesIO
from pathlib import Path
from typing import Any

from google.protobuf.message import DecodeError

from lockdoctor.core.locks.locks import LockKey
from lockdoctor.core.protobuf import decode_fields
from lockdoctor.etcd.protos import rpc

_ENTRY_RECORD = 2
_HEADER_FIELD = 100
"""Only a v3 request has this field. Other entries use the low field numbers differently."""
_TYPES = {
    4: rpc.PutRequest,
    5: rpc.DeleteRangeRequest,
    6: rpc.TxnRequest,
    9: rpc.LeaseRevokeRequest,
}


def select_revoked(directory: Path, keys: Collection[LockKey]) -> list[LockKey] | None:
    """Return the keys that no client had deleted when their lease ended; None if unreadable."""
    leases = {key.key: key.lease_id for key in keys}
    existing = set[bytes]()
    revoked: dict[int, set[bytes]] = {}
    try:
        for request in _read_requests(directory):
            match request:
                case rpc.PutRequest(key=key) if key in leases:
                    existing.add(key)
                case rpc.DeleteRangeRequest(key=start, range_end=end):
                    later = (key for key in existing if key >= start)
                    existing -= {start, *(key for key in later if key < end or end == b"\0")}
                case rpc.LeaseRevokeRequest(ID=lease):
                    # The log has failed requests too, such as a Lock and a Close after the Close.
                    revoked.setdefault(lease, {key for key in existing if leases[key] == lease})
                    existing -= revoked[lease]
    except OSError, DecodeError, KeyError:
        return None
    return [key for key in keys if key.key in revoked.get(key.lease_id, ())]


def _read_requests(directory: Path) -> Iterator[Any]:
    # The package etcd3 has no descriptors for the log.
    for path in sorted((directory / "data" / "member" / "wal").iterdir()):
        log = BytesIO(path.read_bytes() if path.suffix == ".wal" else b"")
        while size := int.from_bytes(log.read(8)[:7], "little"):
            record = decode_fields(log.read(size + -size % 8)[:size])  # it is padded to 8 bytes
            entry = decode_fields(record[3]) if record[1] == _ENTRY_RECORD else {}
            fields = decode_fields(entry.get(4, b""))
            for number in fields.keys() & _TYPES if _HEADER_FIELD in fields else ():
                yield from _unpack(_TYPES[number].FromString(fields[number]))


def _unpack(request: Any) -> Iterator[Any]:
    """Yield a request, or those in both branches of a transaction."""
    if not isinstance(request, rpc.TxnRequest):
        yield request
        return
    for operation in (*request.success, *request.failure):
        for _, inner in operation.ListFields():
            yield from _unpack(inner)
