"""Ask etcd what the login of a `revoke` may do, so that no wait or suggested step is in vain."""

from collections.abc import Iterable

from lockdoctor.core.interfaces import Cluster
from lockdoctor.errors import ClusterError


async def may_read(cluster: Cluster, prefixes: Iterable[bytes]) -> bool:
    """Return whether etcd confirms that this user may read all keys under the prefixes."""
    try:
        for prefix in prefixes:
            await cluster.count_keys(prefix)
    except ClusterError:
        return False
    return True
