"""Check that every response in a run comes from the same cluster."""

from typing import Any

from lockdoctor.errors import WrongClusterError
from lockdoctor.etcd.protos import rpc


class ClusterGuard:
    """
    Ensures that a run talks to only one cluster. All of the run's connections share it.

    The first response sets the cluster ID, and every later one is compared with it. A mismatch is
    final: the run then sends no more requests, and accepts no more responses from any member.

    A server that sends no cluster ID has the ID 0, which is compared like any other, but lockdoctor
    never writes to it. etcd's gRPC proxy omits the ID from only two responses: see
    `_may_lack_cluster_id`.
    """

    def __init__(self) -> None:
        self.cluster_id: int | None = None
        self._mismatch: str | None = None

    def require(self, cluster_id: int, endpoint: str, detail: str = "") -> None:
        """
        Record the run's cluster ID on first use, and check every later one against it.

        Args:
            detail: An extra sentence for the error message.

        Raises:
            WrongClusterError: The ID differs, or a different cluster responded earlier.
        """
        self.require_no_mismatch()
        if self.cluster_id is None:
            self.cluster_id = cluster_id
        elif cluster_id != self.cluster_id:
            error = WrongClusterError.for_mismatch(
                endpoint, cluster_id, self.cluster_id, "this run", detail
            )
            self._mismatch = str(error)
            raise error

    def require_response(self, response: Any, endpoint: str, detail: str = "") -> None:
        """Check the cluster ID in a response's header against the run's."""
        cluster_id = response.header.cluster_id
        if cluster_id or not _may_lack_cluster_id(response):
            self.require(cluster_id, endpoint, detail)

    def require_no_mismatch(self) -> None:
        """Raise WrongClusterError if a different cluster has responded at any point in this run."""
        if self._mismatch is not None:
            raise WrongClusterError(self._mismatch)


def _may_lack_cluster_id(response: Any) -> bool:
    """
    Return whether this is a response from which etcd's gRPC proxy omits the cluster ID.

    Those are the member list and watch responses without events. Neither contains keys.

    Source: MemberList in etcd's server/proxy/grpcproxy/cluster.go, add in watch_broadcast.go.
    """
    return isinstance(response, rpc.MemberListResponse) or (
        isinstance(response, rpc.WatchResponse) and not response.events
    )
