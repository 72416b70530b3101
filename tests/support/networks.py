"""Containers and a Kubernetes node, for which Linux namespaces stand in."""

import json
import os
import secrets
import subprocess
import sys
import uuid

import pytest

from tests.support.lock_clients import LockClientProcess, eventually
from tests.support.processes.clients import start_holder
from tests.support.programs import installed

HOST, DATABASE, POD = 1, 2, 3

RELAY = """
import asyncio, sys
async def copy(reader, writer):
    while data := await reader.read(65536):
        writer.write(data)
async def relay(reader, writer):
    upstream = await asyncio.open_connection(*sys.argv[2].split(":"))
    await asyncio.gather(copy(reader, upstream[1]), copy(upstream[0], writer))
async def main():
    await (await asyncio.start_server(relay, *sys.argv[1].split(":"))).serve_forever()
asyncio.run(main())
"""
"""A TCP proxy from its first argument to its second, like Docker's for a published port."""

CONTAINER = """
echo "$1" >/proc/sys/kernel/hostname
read -r pid rest </proc/self/stat
echo '{"event": "contained", "pid": '$pid'}'
mount -t proc proc /proc
shift
exec "$@" 2>&1
"""
"""Sets a host name, prints the PID that the host sees, and runs a program with output on a pipe."""

MOUNTS = 'while [ "$1" != -- ]; do mount --bind "$1" "$2"; shift 2; done; shift; exec "$@"'
"""Mounts each pair of arguments before `--`, and runs the program after it."""


class Networks:
    """A host with a bridge to its containers. Their addresses are unique to this process."""

    def __init__(self, stack, etcd_binary, directory, sides=(DATABASE, POD)):
        """Create the namespaces, until an ExitStack closes. The containers' sides are 2 to 6."""
        self._stack, self._etcd_binary, self._directory = stack, etcd_binary, directory
        self._ip = installed("ip", "iproute2")
        host = self._name(HOST)
        for side in (HOST, *sides):
            add = [self._ip, "netns", "add", self._name(side)]
            if subprocess.run(add, check=False, capture_output=True).returncode:
                pytest.skip("this user may not create network namespaces")
            stack.callback(self._configure, f"netns delete {self._name(side)}")
        self._configure(f"-n {host} link add eth0 type bridge")
        for side in sides:
            pair = f"veth{side} type veth peer name eth0 netns {self._name(side)}"
            self._configure(f"-n {host} link add {pair}")
            self._configure(f"-n {host} link set veth{side} master eth0 up")
        for side in (HOST, *sides):
            self._configure(f"-n {self._name(side)} address add {self.ip(side)}/29 dev eth0")
            for device in ("lo", "eth0"):
                self._configure(f"-n {self._name(side)} link set {device} up")

    def ip(self, side):
        subnet = os.getpid() % (1 << 13) * 8
        return f"198.18.{subnet >> 8}.{subnet % 256 + side}"

    def inside(self, side):
        return (self._ip, "netns", "exec", self._name(side))

    def start_etcd(self, side, address="0.0.0.0", *, tls=None, data=None):  # noqa: S104
        scheme = "https" if tls else "http"
        flags = [
            f"--data-dir={data or self._directory / str(side)}",
            f"--listen-client-urls={scheme}://{address}:2379",
            f"--advertise-client-urls={scheme}://127.0.0.1:2379",
            *(tls.flags if tls else ()),
        ]
        self._start(side, self._etcd_binary, *flags, port=2379)

    def start_relay(self, side, port, target):
        self._start(side, sys.executable, "-c", RELAY, f"127.0.0.1:{port}", target, port=port)

    def start_holder(self, side, endpoint):
        return start_holder(self._stack, endpoint, "leak", wrapper=self.inside(side))

    def start_container(self, side, hostname, *program):
        """Run a client in new PID, mount and UTS namespaces. Return it and its PID on the host."""
        unshare = ("unshare", "--pid", "--mount", "--uts", "--kill-child")
        command = [*self.inside(side), *unshare, "sh", "-ec", CONTAINER, "sh", hostname, *program]
        process = self._stack.enter_context(LockClientProcess(command, read=json.loads))
        return process, process.wait_for("contained")[0]["pid"]

    def run(self, side, *command):
        command = [*self.inside(side), *command]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def _start(self, side, *command, port):
        process = subprocess.Popen([*self.inside(side), *command], stderr=subprocess.DEVNULL)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        eventually(lambda: self.run(side, "ss", "-Htln", f"sport = {port}"), within_s=60)

    def _name(self, side):
        return f"lockdoctor-{os.getpid()}-{side}"

    def _configure(self, arguments):
        subprocess.run([self._ip, *arguments.split()], check=True)


class Node:
    """The host as a Kubernetes node. Only commands run `inside` see its pods' logs and cgroups."""

    def __init__(self, networks, directory):
        """Create the kubelet's directories."""
        self._networks, self._directory, self._logs = networks, directory, directory / "log"
        self._mounts = [self._logs, "/var/log"]
        for name in ("pods", "containers"):
            (self._logs / name).mkdir(parents=True)

    @property
    def inside(self):
        mount = ("unshare", "--mount", "sh", "-ec", MOUNTS, "sh", *map(str, self._mounts), "--")
        return (*self._networks.inside(HOST), *mount)

    def add_pod(self, namespace, pod, pid):
        """Make a process the container `app` of a pod, and return the container's ID."""
        uid, container = uuid.uuid4(), secrets.token_hex(32)
        (self._logs / "pods" / f"{namespace}_{pod}_{uid}").mkdir()
        (self._logs / "containers" / f"{pod}_{namespace}_app-{container}.log").touch()
        cgroup = self._directory / f"cgroup-{pid}"
        cgroup.write_text(f"0::/kubepods/burstable/pod{uid}/{container}\n")
        self._mounts += [cgroup, f"/proc/{pid}/cgroup"]
        return container
