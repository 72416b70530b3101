"""Name a process's container. Nothing in the container's own file system is opened."""

import contextlib
import os
import re
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lockdoctor.core.evidence.process_data import LogLocation, PodName
from lockdoctor.runtime.system import PROC

NODE_LOGS = Path("/var/log")
"""Where the kubelet keeps its `pods` and `containers` directories."""

# Kubernetes allows only these characters, so no name can pass for a flag of kubectl.
_NAME = r"[a-z0-9][a-z0-9.-]*"
_HOSTNAME = re.compile(r"\w[\w.-]*", re.ASCII)


def has_own_pids(directory: Path) -> bool:
    """Return whether the process with this /proc directory is in another PID namespace."""
    with contextlib.suppress(OSError):
        return not (directory / "ns" / "pid").samefile(PROC / "self" / "ns" / "pid")
    return False


def read_hostname(directory: Path) -> str | None:
    """Return a process's host name, if it is well-formed and not ours. Needs CAP_SYS_ADMIN."""

    def read() -> str:
        # The container's /etc/hostname can be stale, or a link to any file on this host.
        with (directory / "ns" / "uts").open("rb", buffering=0) as namespace:
            os.setns(namespace, os.CLONE_NEWUTS)
        return socket.gethostname()

    # Only the calling thread joins the namespace, and this one ends with the pool.
    with contextlib.suppress(OSError), ThreadPoolExecutor(1) as pool:
        name = pool.submit(read).result()
        return name if name != socket.gethostname() and _HOSTNAME.fullmatch(name) else None
    return None


def find_pod_name(uid: str) -> PodName | None:
    """Return a pod's name from its log directory, `pods/NAMESPACE_NAME_UID`."""
    match = _match_entry("pods", rf"({_NAME})_({_NAME})_{re.escape(uid)}")
    return PodName(*match.groups()) if match else None


def find_pod_log(pod: PodName, container: str | None) -> LogLocation:
    """Return the `kubectl logs` command for the container whose ID starts with these digits."""
    prefix = re.escape(f"{pod.name}_{pod.namespace}_")
    pattern = rf"{prefix}({_NAME})-{container}[0-9a-f]{{52}}\.log"
    match = _match_entry("containers", pattern) if container else None
    # Without either flag, kubectl picks a container, which may be a sidecar.
    selection = ("-c", match[1]) if match else ("--all-containers",)
    return LogLocation(("kubectl", "logs", "-n", pod.namespace, pod.name, *selection))


def _match_entry(directory: str, pattern: str) -> re.Match[str] | None:
    """Match the names in one of the kubelet's directories; None unless exactly one matches."""
    try:
        names = [path.name for path in (NODE_LOGS / directory).iterdir()]
    except OSError:
        return None
    matches = list(filter(None, map(re.compile(pattern).fullmatch, names)))
    return matches[0] if len(matches) == 1 else None
