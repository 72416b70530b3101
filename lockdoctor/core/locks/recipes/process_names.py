"""Recognize values that identify a single process, such as a UUID or host:port."""

import re
from collections.abc import Mapping
from typing import Any

from lockdoctor.core.locks.recipes.values import parse_json_object, parse_uuid

MAX_NAME_BYTES = 200
"""The maximum length of a process name, in bytes. A longer value is not just a name."""

_HOST = r"[A-Za-z0-9](?:[A-Za-z0-9_.-]*[A-Za-z0-9])?"

_IP = r"(?:\d{1,3}(?:\.\d{1,3}){3}|\[[0-9A-Fa-f:.]+(?:%[\w.]+)?\])"

_PORT_OR_PID = r"[0-9]{3,10}"
"""A port or a PID. A number with fewer digits could be a version or a shard."""

_PROCESS = re.compile(
    rf"(?:[a-z][a-z0-9+.-]*://)?(?:{_IP}:[0-9]+|{_HOST}:{_PORT_OR_PID})(?:/\S*)?"  # host:port
    rf"|{_PORT_OR_PID}@{_HOST}|{_HOST}@{_PORT_OR_PID}"  # Java's process names
    rf"|{_HOST}:(?:[0-9a-f]{{8}}|(?:proc|thrd):[0-9]+)"  # etcd3-py's process names
    r"|[a-z0-9][a-z0-9.-]*-[0-9a-f]{8,10}-[a-z0-9]{5}"  # a pod of a Deployment
)
"""
The formats in which clients name a single process.

Source: java.lang.management's RuntimeMXBean.getName, Revolution1/etcd3-py's stateful/lock.py.
"""

_HOST_FIELDS = frozenset({"host", "hostname", "ip", "node", "podip"})

_PORT_OR_PID_FIELDS = frozenset({"pid", "processid", "port"})

_NAME_FIELDS = frozenset(
    {"address", "addr", "endpoint", "url", "id", "uuid", "instanceid", "identity", "pod", "podname"}
)
"""JSON fields that can name a process, in lowercase and without - or _."""


def identifies_process(value: bytes) -> bool:
    """
    Return whether a value identifies exactly one process.

    A UUID, an address with a port, and a host with a PID all qualify. The name of a service, host
    or model does not, because several clients could write the same name.
    """
    if parse_uuid(value) is not None:
        return True
    fields = parse_json_object(value.strip())
    if fields is not None:
        return _fields_identify_process(
            {re.sub("[-_]", "", name.lower()): member for name, member in fields.items()}
        )
    return _is_process_name(value)


def _is_process_name(value: bytes) -> bool:
    text = value.decode("latin-1").strip()
    if not value.isascii() or len(text) > MAX_NAME_BYTES:
        return False
    parts = re.split(r"[_/ ]", text)  # client-go names a candidate <host>_<uuid>
    return bool(_PROCESS.fullmatch(text)) or any(parse_uuid(part.encode()) for part in parts)


def _fields_identify_process(fields: Mapping[str, Any]) -> bool:
    """Return whether JSON fields identify a process: a host plus a PID or port, or a name."""
    if fields.keys() & _HOST_FIELDS and fields.keys() & _PORT_OR_PID_FIELDS:
        return True
    names = (fields[name] for name in _NAME_FIELDS & fields.keys())
    return any(isinstance(name, str) and _is_process_name(name.encode()) for name in names)
