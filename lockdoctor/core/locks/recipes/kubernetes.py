"""Read the leader from a Kubernetes Lease object, as the API server stores it in etcd."""

from typing import NamedTuple

lazy from google.protobuf.message import DecodeError

from lockdoctor.core.locks.recipes.values import parse_uuid
from lockdoctor.core.protobuf import decode_fields


class KubernetesLease(NamedTuple):
    """The leader that a Kubernetes Lease object records."""

    holder: bytes
    """The holder's host, without the UUID that client-go appends."""
    renewed_at: float
    """Unix time, on the holder's clock."""
    duration_s: int


_KUBERNETES_MAGIC = b"k8s\0"


def parse_kubernetes_lease(value: bytes) -> KubernetesLease | None:
    """
    Parse a Lease object as the API server stores it; return None if it has no holder.

    Source: runtime.Unknown in k8s.io/apimachinery, and LeaseSpec in k8s.io/api/coordination/v1.
    """
    if not value.startswith(_KUBERNETES_MAGIC):
        return None
    # Field numbers: Unknown.raw is 2, and Lease.spec is 2. In the spec, holderIdentity is 1,
    # leaseDurationSeconds is 2, and renewTime is 4, with its seconds in field 1.
    try:
        lease = decode_fields(value.removeprefix(_KUBERNETES_MAGIC))[2]
        spec = decode_fields(decode_fields(lease)[2])
        fields = spec[1], decode_fields(spec[4])[1], spec[2]
    except DecodeError, KeyError, TypeError:  # it is truncated, or a field has another type
        return None
    match fields:
        case bytes(holder), int(renewed_at), int(duration_s) if holder:
            host, _, suffix = holder.rpartition(b"_")
            return KubernetesLease(host if parse_uuid(suffix) else holder, renewed_at, duration_s)
    return None
