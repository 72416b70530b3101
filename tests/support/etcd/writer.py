"""A minimal etcd client that tests use to set up keys, leases and users."""

from collections.abc import Iterable

import grpc.aio

from lockdoctor.core.locks.leases import LeaseId
from lockdoctor.etcd.protos import build_stub, rpc


class Writer:
    """Writes over one channel."""

    def __init__(
        self, channel: grpc.aio.Channel, metadata: tuple[tuple[str, str], ...] = ()
    ) -> None:
        """Use an open channel, and send the metadata with every call."""
        self._metadata = metadata
        self.kv = build_stub("KV", channel)
        self.lease = build_stub("Lease", channel)
        self.auth = build_stub("Auth", channel)

    async def grant(self, ttl_s: int, lease_id: int = 0) -> LeaseId:
        """Grant a lease, with this ID where one is given."""
        request = rpc.LeaseGrantRequest(TTL=ttl_s, ID=lease_id)
        return LeaseId((await self.lease.LeaseGrant(request, metadata=self._metadata)).ID)

    async def put(self, key: bytes, value: bytes = b"", lease_id: int = 0) -> int:
        """Write a key, and return the revision."""
        request = rpc.PutRequest(key=key, value=value, lease=lease_id)
        answer = await self.kv.Put(request, metadata=self._metadata, wait_for_ready=True)
        return int(answer.header.revision)

    async def put_all(self, keys: Iterable[bytes], lease_id: int, value: bytes = b"") -> None:
        """Write keys with one value, in one transaction: 128 at most."""
        puts = [{"request_put": {"key": key, "lease": lease_id, "value": value}} for key in keys]
        await self.kv.Txn(rpc.TxnRequest(success=puts), metadata=self._metadata)

    async def delete(self, key: bytes) -> None:
        """Delete a key."""
        await self.kv.DeleteRange(rpc.DeleteRangeRequest(key=key), metadata=self._metadata)

    async def revoke(self, lease_id: LeaseId) -> None:
        """Revoke a lease."""
        await self.lease.LeaseRevoke(rpc.LeaseRevokeRequest(ID=lease_id), metadata=self._metadata)

    async def keep_alive(self, lease_id: LeaseId) -> None:
        """Renew a lease once."""
        call = self.lease.LeaseKeepAlive(metadata=self._metadata)
        await call.write(rpc.LeaseKeepAliveRequest(ID=lease_id))
        await call.read()
        call.cancel()

    async def compact(self) -> None:
        """Compact up to the current revision."""
        status = await self.kv.Range(rpc.RangeRequest(key=b"any"), metadata=self._metadata)
        request = rpc.CompactionRequest(revision=status.header.revision)
        await self.kv.Compact(request, metadata=self._metadata)

    async def allow(
        self, user: str, password: str, prefix: bytes | None, *, may: str = "READ"
    ) -> None:
        """Create a user with `may` access to a prefix, or a root user if it is None."""
        role = "root" if prefix is None else user
        await self.auth.RoleAdd(rpc.AuthRoleAddRequest(name=role), metadata=self._metadata)
        if prefix is not None:
            end = prefix[:-1] + bytes([prefix[-1] + 1])
            permission = {"permType": may, "key": prefix, "range_end": end}
            await self.auth.RoleGrantPermission(
                rpc.AuthRoleGrantPermissionRequest(name=role, perm=permission),
                metadata=self._metadata,
            )
        await self.auth.UserAdd(
            rpc.AuthUserAddRequest(name=user, password=password), metadata=self._metadata
        )
        await self.auth.UserGrantRole(
            rpc.AuthUserGrantRoleRequest(user=user, role=role), metadata=self._metadata
        )

    async def demand_users(self) -> None:
        """Enable authentication."""
        await self.auth.AuthEnable(rpc.AuthEnableRequest(), metadata=self._metadata)
