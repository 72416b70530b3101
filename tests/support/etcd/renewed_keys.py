"""Write keys to a real etcd on leases that a client keeps alive."""

from lockdoctor.commands.demo.clients import LockClient


def put(lock_client: LockClient, key: bytes, value: bytes = b"", ttl_s: int = 0) -> int:
    """Write a key and return its lease ID. With a TTL, the lease is kept alive."""
    lease_id = lock_client.open_session(ttl_s).lease_id if ttl_s else 0
    lock_client.etcd.put(key, value, lease=lease_id or None)
    return lease_id
