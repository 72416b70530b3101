"""The rows of the table: each client library, and the service that uses it."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.e2e.real_clients import install

DEFAULT_MAX_TTL_S = 600


@dataclass(frozen=True)
class Client:
    """One way to use one library."""

    title: str
    file: str
    installer: Callable[[Path], list[str]]
    locks: str
    """The names of its locks in etcd, with * for the tenant."""
    unrenewed_ttl_s: int | None = None
    """The TTL of its locks, if it sends no keepalives."""

    @property
    def source(self) -> Path:
        return install.SERVICES / self.file

    @property
    def prefix(self) -> str:
        return self.locks.rpartition("/")[0] + "/"

    @property
    def has_long_ttl(self) -> bool:
        return (self.unrenewed_ttl_s or 0) > DEFAULT_MAX_TTL_S

    def install(self) -> list[str]:
        """Install the library, and return the command that starts the service."""
        return self.installer(self.source)


def _python_etcd3(ttl_s: int) -> Client:
    title = f"python-etcd3, `ttl={ttl_s}`"
    return Client(title, "etcd3/reports.py", install.install_python, "/locks/report-*", ttl_s)


CLIENTS = {
    "go": Client("Go's `concurrency`", "go/main.go", install.install_go, "/billing/accounts/*"),
    "etcdctl": Client("`etcdctl lock`", "shell/backup.sh", install.install_shell, "/backups/*"),
    "jetcd": Client("jetcd", "java/Settlement.java", install.install_java, "/payouts/*"),
    "node": Client("npm's `etcd3`", "node/campaigns.js", install.install_node, "notify/campaign/*"),
    "etcd3-refresh": Client(
        "python-etcd3 with `refresh()`",
        "etcd3_refresh/exports.py",
        install.install_python,
        "/locks/export-*",
    ),
    "etcd3-1h": _python_etcd3(3600),
    "etcd3-10m": _python_etcd3(600),
    "etcd3-1m": _python_etcd3(60),
    "etcd3gw": Client(
        "etcd3gw, `ttl=600`", "etcd3gw/volumes.py", install.install_python, "/locks/volume-*", 600
    ),
}
