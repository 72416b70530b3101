"""Real proxies in front of a server, configured by the files of docs/operating/proxies."""

from __future__ import annotations

import contextlib
import http.client
import os
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.project.docs.pages import OPERATING
from tests.support.etcd.certificates import Authority, Pair
from tests.support.paths import ROOT

HOSTS = ("locks.example.org", "ops.example.org")
SERVER = "127.0.0.1:9817"
"""The address of the server in the files."""

START_S = 60.0

PROGRAMS = os.pathsep.join(
    (os.environ.get("PATH", ""), "/usr/sbin", str(ROOT / "build/traefik/bin"))
)


class Page(NamedTuple):
    """An answer of a proxy."""

    status: int
    text: str
    location: str | None


class Proxy:
    """A proxy that listens on a port of this machine."""

    def __init__(self, port: int, authority: Authority) -> None:
        self._port = port
        self._context = ssl.create_default_context(cafile=str(authority.cert))

    def connect(self, host: str) -> http.client.HTTPConnection:
        """Connect over TLS, as if the host's name led to this machine."""
        connection = http.client.HTTPConnection(host, timeout=20)
        plain = socket.create_connection(("127.0.0.1", self._port), timeout=20)
        connection.sock = self._context.wrap_socket(plain, server_hostname=host)
        return connection

    def get(self, host: str, path: str) -> Page:
        """Return the answer to one request."""
        connection = self.connect(host)
        connection.request("GET", path)
        answer = connection.getresponse()
        page = Page(answer.status, answer.read().decode(), answer.getheader("Location"))
        connection.close()
        return page


def nginx(folder: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Return the command of nginx, as any user."""
    for host in HOSTS:
        text = text.replace(f"/etc/ssl/{host}.pem", str(pair.cert))
        text = text.replace(f"/etc/ssl/{host}.key", str(pair.key))
    text = text.replace("listen 443", f"listen 127.0.0.1:{port}")
    paths = "".join(
        f"{kind}_temp_path {folder}/{kind};\n"
        for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    file = folder / "nginx.conf"
    file.write_text(
        f"daemon off; pid {folder}/pid; error_log stderr;\nevents {{}}\n"
        f"http {{\naccess_log off;\n{paths}{text}}}\n"
    )
    return ["nginx", "-p", str(folder), "-e", "stderr", "-c", str(file)]


def caddy(folder: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Return the command of Caddy, which must not ask for certificates."""
    own = f":{port} {{\n\tbind 127.0.0.1\n\ttls {pair.cert} {pair.key}"
    for host in HOSTS:
        text = text.replace(f"\n{host} {{", f"\nhttps://{host}{own}")
    file = folder / "Caddyfile"
    file.write_text(f"{{\n\tadmin off\n\tauto_https off\n}}\n{text}")
    return ["caddy", "run", "--adapter", "caddyfile", "--config", str(file)]


def traefik(folder: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Return the command of Traefik, which must not ask for newer versions."""
    file = folder / "dynamic.yaml"
    file.write_text(
        f"{text}tls:\n  certificates: [{{certFile: {pair.cert}, keyFile: {pair.key}}}]\n"
    )
    return [
        "traefik",
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        f"--entrypoints.websecure.address=127.0.0.1:{port}",
        f"--providers.file.filename={file}",
    ]


Command = Callable[[Path, str, int, Pair], list[str]]

COMMANDS: dict[str, Command] = {
    "nginx.conf": nginx,
    "Caddyfile": caddy,
    "traefik-dynamic.yaml": traefik,
}
"""How each file of the docs is used."""


@contextmanager
def running(
    name: str, server: str, folder: Path, change: Callable[[str], str] = str
) -> Iterator[Proxy]:
    """
    Run the proxy of a file in front of a server.

    Args:
        server: HOST:PORT.
        change: Changes the text of the file.
    """
    authority = Authority(folder, "authority")
    pair = authority.sign("proxy", hosts=HOSTS)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    text = change((OPERATING / "proxies" / name).read_text("utf-8")).replace(SERVER, server)
    program, *words = COMMANDS[name](folder, text, port, pair)
    found = shutil.which(program, path=PROGRAMS)
    if found is None:
        can_be_had = program != "traefik" or (ROOT / "build/traefik").is_dir()  # of conda-forge
        missing = f"no {program}: .ci/run installs it"
        (pytest.fail if os.environ.get("CI") and can_be_had else pytest.skip)(missing)
    own = {"HOME": str(folder), "XDG_DATA_HOME": str(folder), "XDG_CONFIG_HOME": str(folder)}
    log = folder / "log"
    with log.open("w") as out:
        process = subprocess.Popen([found, *words], stdout=out, stderr=out, env=os.environ | own)
    try:
        proxy = Proxy(port, authority)
        _wait(proxy, process, log)
        yield proxy
    finally:
        process.terminate()
        process.wait(START_S)


def _wait(proxy: Proxy, process: subprocess.Popen[bytes], log: Path) -> None:
    """Wait until the server answers behind the proxy."""
    until = time.monotonic() + START_S
    while process.poll() is None and time.monotonic() < until:
        with contextlib.suppress(OSError):
            if proxy.get(HOSTS[0], "/-/healthy").status == http.HTTPStatus.OK:
                return
        time.sleep(0.05)
    pytest.fail(log.read_text())
