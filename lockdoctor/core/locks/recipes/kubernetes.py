"""Read the leader from a Kubernetes Lease object, as the API server stores it in etcd."""

import re
from typing import NamedTuple

from lockdoctor.core.locks.recipes.values import parse_uuid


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
    lease = _decode_protobuf(value.removeprefix(_KUBERNETES_MAGIC)).get(2)
    spec = _decode_protobuf(_decode_protobuf(lease).get(2))
    match spec.get(1), _decode_protobuf(spec.get(4)).get(1), spec.get(2):
        case bytes(holder), int(renewed_at), int(duration_s) if holder:
            host, _, suffix = holder.rpartition(b"_")
            return KubernetesLease(host if parse_uuid(suffix) else holder, renewed_at, duration_s)
    return None


_VARINT = re.compile(rb"[\x80-\xff]{0,9}[\x00-\x7f]")

_WIRE_VARINT, _WIRE_BYTES = 0, 2


def _decode_protobuf(message: bytes | int | None) -> dict[int, bytes | int]:
    """
    Decode a protobuf message's varint and length-delimited fields, by field number.

    Decoding stops at a truncated field or any other wire type. Input that is not bytes yields no
    fields.
    """
    fields: dict[int, bytes | int] = {}
    if not isinstance(message, bytes):
        return fields
    position = 0
    while (tag := _VARINT.match(message, position)) and (head := _VARINT.match(message, tag.end())):
        (number, wire_type), integer = divmod(_decode_varint(tag[0]), 8), _decode_varint(head[0])
        position = head.end()
        if wire_type == _WIRE_VARINT:
            fields[number] = integer
        elif wire_type == _WIRE_BYTES and position + integer <= len(message):
            fields[number] = message[position : position + integer]
            position += integer
        else:
            break
    return fields


def _decode_varint(raw: bytes) -> int:
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(raw))
