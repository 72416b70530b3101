"""Run real reverse proxies in front of `serve`, with the configs in docs/operating/proxies."""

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
"""The upstream address in the documented configs."""

START_S = 60.0

PROGRAMS = os.pathsep.join(
    (os.environ.get("PATH", ""), "/usr/sbin", str(ROOT / "build/traefik/bin"))
)


class ProxyResponse(NamedTuple):
    """An HTTP response from a proxy."""

    status: int
    text: str
    location: str | None


class Proxy:
    """A client for a proxy that listens on localhost."""

    def __init__(self, port: int, authority: Authority) -> None:
        self._port = port
        self._context = ssl.create_default_context(cafile=str(authority.cert))

    def connect(self, host: str) -> http.client.HTTPConnection:
        """Open a TLS connection to the proxy as if `host` resolved to localhost."""
        connection = http.client.HTTPConnection(host, timeout=20)
        plain = socket.create_connection(("127.0.0.1", self._port), timeout=20)
        connection.sock = self._context.wrap_socket(plain, server_hostname=host)
        return connection

    def get(self, host: str, path: str) -> ProxyResponse:
        """Send a GET request and return the response."""
        connection = self.connect(host)
        connection.request("GET", path)
        response = connection.getresponse()
        page = ProxyResponse(
            response.status, response.read().decode(), response.getheader("Location")
        )
        connection.close()
        return page


def nginx(directory: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Write an nginx config that runs without root and return the command line."""
    for host in HOSTS:
        text = text.replace(f"/etc/ssl/{host}.pem", str(pair.cert))
        text = text.replace(f"/etc/ssl/{host}.key", str(pair.key))
    text = text.replace("listen 443", f"listen 127.0.0.1:{port}")
    paths = "".join(
        f"{kind}_temp_path {directory}/{kind};\n"
        for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    )
    file = directory / "nginx.conf"
    file.write_text(
        f"daemon off; pid {directory}/pid; error_log stderr;\nevents {{}}\n"
        f"http {{\naccess_log off;\n{paths}{text}}}\n"
    )
    return ["nginx", "-p", str(directory), "-e", "stderr", "-c", str(file)]


def caddy(directory: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Write a Caddyfile that requests no certificates and return the command line."""
    site_header = f":{port} {{\n\tbind 127.0.0.1\n\ttls {pair.cert} {pair.key}"
    for host in HOSTS:
        text = text.replace(f"\n{host} {{", f"\nhttps://{host}{site_header}")
    file = directory / "Caddyfile"
    file.write_text(f"{{\n\tadmin off\n\tauto_https off\n}}\n{text}")
    return ["caddy", "run", "--adapter", "caddyfile", "--config", str(file)]


def traefik(directory: Path, text: str, port: int, pair: Pair) -> list[str]:
    """Write a Traefik config and return a command line that disables update checks."""
    file = directory / "dynamic.yaml"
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
"""Maps each documented config file to the function that builds its proxy's command line."""


@contextmanager
def run_proxy(
    name: str, server: str, directory: Path, change: Callable[[str], str] = str
) -> Iterator[Proxy]:
    """
    Run a proxy with a documented config file in front of a server.

    Args:
        server: The upstream, as HOST:PORT.
        change: Edits the config text before it is used.
    """
    authority = Authority(directory, "authority")
    pair = authority.sign("proxy", hosts=HOSTS)
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    text = change((OPERATING / "proxies" / name).read_text("utf-8")).replace(SERVER, server)
    program, *args = COMMANDS[name](directory, text, port, pair)
    executable = shutil.which(program, path=PROGRAMS)
    if executable is None:
        is_installable = program != "traefik" or (ROOT / "build/traefik").is_dir()  # of conda-forge
        missing = f"no {program}: .ci/run installs it"
        (pytest.fail if os.environ.get("CI") and is_installable else pytest.skip)(missing)
    home_env = {
        "HOME": str(directory),
        "XDG_DATA_HOME": str(directory),
        "XDG_CONFIG_HOME": str(directory),
    }
    log = directory / "log"
    with log.open("w") as out:
        process = subprocess.Popen(
            [executable, *args], stdout=out, stderr=out, env=os.environ | home_env
        )
    try:
        proxy = Proxy(port, authority)
        _wait(proxy, process, log)
        yield proxy
    finally:
        process.terminate()
        process.wait(START_S)


def _wait(proxy: Proxy, process: subprocess.Popen[bytes], log: Path) -> None:
    """Wait until the server responds through the proxy."""
    deadline = time.monotonic() + START_S
    while process.poll() is None and time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if proxy.get(HOSTS[0], "/-/healthy").status == http.HTTPStatus.OK:
                return
        time.sleep(0.05)
    pytest.fail(log.read_text())
