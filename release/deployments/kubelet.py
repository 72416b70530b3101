"""
Stands in for the kubelet of every node in plugin.sh, which describes the nodes.

It runs each pod with the namespaces, user, capabilities, mounts, variables and arguments of its
spec, reports its status, and serves its log. This host's programs stand in for the image. It
applies no seccomp, AppArmor or SELinux profile, and no cgroup.

A node's label `fault` makes it misbehave, or withhold one privilege from its pods.
"""

import base64
import json
import os
import re
import ssl
import subprocess
import sys
import threading
import time
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

WORK = Path.cwd()
TOKEN = (WORK / "tokens").read_text().partition(",")[0]
TRUST = ssl.create_default_context(cafile=WORK / "certs" / "apiserver.crt")
TRUST.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the API server's own certificate lacks a key ID
IMAGE = ["/usr", "/bin", "/lib", "/lib64", sys.base_prefix, sys.prefix, str(WORK / "src")]

type Json = Any


def call(path: str, status: Json = None) -> Json:
    """Read an object, or change its status."""
    request = Request(
        f"https://127.0.0.1:6443/api/v1/{path}{'/status' if status else ''}",
        json.dumps({"status": status}).encode() if status else None,
        {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json"},
        method="PATCH" if status else "GET",
    )
    with urlopen(request, context=TRUST) as response:  # noqa: S310
        return json.load(response)


def report(pod: Json, phase: str, **state: Json) -> None:
    container = {"name": "lockdoctor", "image": "", "imageID": "", "ready": False, "state": state}
    status = {"phase": phase, "containerStatuses": [container | {"restartCount": 0}]}
    call(f"namespaces/locks/pods/{pod['metadata']['name']}", status)


def create_volume(volume: Json, directory: Path) -> str:
    """Return the path of a volume on the node."""
    if "hostPath" in volume:
        return str(volume["hostPath"]["path"])
    directory.mkdir()
    if source := volume.get("secret") or volume.get("configMap"):
        name = source.get("secretName")
        path = f"secrets/{name}" if name else f"configmaps/{source['name']}"
        data = call(f"namespaces/locks/{path}")["data"]
        for item in source.get("items") or ({"key": key, "path": key} for key in data):
            file, text = directory / item["path"], data[item["key"]]
            file.write_bytes(base64.b64decode(text) if name else text.encode())
            file.chmod(source["defaultMode"])
    return str(directory)


def start(pod: Json, fault: str) -> subprocess.Popen[bytes]:
    spec, directory = pod["spec"], WORK / "pods" / pod["metadata"]["name"]
    (container,) = spec["containers"]
    security, node = container["securityContext"], spec["nodeName"]
    directory.mkdir(parents=True)
    (directory / "pod.json").write_text(json.dumps(pod))
    volumes = {one["name"]: create_volume(one, directory / one["name"]) for one in spec["volumes"]}
    variables = {one["name"]: one["value"] for one in container.get("env", ())}

    def expand(match: re.Match[str]) -> str:
        return variables.get(match[1], match[0]) if match[1] else "$"

    command = ["nsenter", "--target", (WORK / f"{node}.pid").read_text().strip(), "--pid"]
    command += ["--mount", f"--net=/run/netns/{node}", "bwrap", "--die-with-parent"]
    has_host_pids = spec.get("hostPID") and fault != "no-hostPID"
    command += (
        ["--bind", "/proc", "/proc"] if has_host_pids else ["--unshare-pid", "--proc", "/proc"]
    )
    for mount in container["volumeMounts"]:
        how = "--ro-bind" if mount.get("readOnly") else "--bind"
        command += [how, volumes[mount["name"]], mount["mountPath"]]
    command += [word for path in IMAGE for word in ("--ro-bind", path, path)]
    command += ["--dev", "/dev", "--unshare-uts", "--unshare-ipc", "--chdir", "/"]
    command += ["--remount-ro", "/"] if security["readOnlyRootFilesystem"] else []
    if security["capabilities"]["drop"] != ["ALL"]:
        raise ValueError("a runtime's default capabilities are not imitated")
    added = [name for name in security["capabilities"]["add"] if fault != f"no-{name}"]
    command += ["setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}"]
    command += ["--clear-groups", "--inh-caps=-all"]
    command += [",+".join(["--bounding-set=-all", *map(str.lower, added)])]
    command += [] if security["allowPrivilegeEscalation"] else ["--no-new-privs"]
    command += [f"{sys.prefix}/bin/lockdoctor"]
    command += [re.sub(r"\$\$|\$\((\w+)\)", expand, word) for word in container["args"]]
    image = {"PATH": os.defpath, "PYTHONPATH": IMAGE[-1], "XDG_STATE_HOME": "/var/lib", "HOME": "/"}
    with (directory / "log").open("wb") as log:
        return subprocess.Popen(command, env=image | variables, stdout=log, stderr=log)


def run_pods() -> None:
    processes: dict[str, subprocess.Popen[bytes]] = {}
    while True:
        pods = [pod for pod in call("namespaces/locks/pods")["items"] if "nodeName" in pod["spec"]]
        with (WORK / "pod-counts").open("a") as counts:
            counts.write(f"{sum(pod['status']['phase'] == 'Running' for pod in pods)}\n")
        for pod in pods:
            try:
                run_pod(pod, processes)
            except HTTPError as error:  # the pod has just been deleted
                error.close()
        for name in processes.keys() - {pod["metadata"]["name"] for pod in pods}:
            processes.pop(name).kill()
        time.sleep(0.5)


def run_pod(pod: Json, processes: dict[str, subprocess.Popen[bytes]]) -> None:
    name, phase = pod["metadata"]["name"], pod["status"]["phase"]
    fault = call(f"nodes/{pod['spec']['nodeName']}")["metadata"]["labels"].get("fault", "")
    if fault == "ImagePullBackOff":
        report(pod, "Pending", waiting={"reason": fault, "message": "Back-off pulling image"})
    elif fault == "OutOfpods":
        call(f"namespaces/locks/pods/{name}", {"phase": "Failed", "reason": fault})
    elif fault == "OOMKilled":
        report(pod, "Failed", terminated={"exitCode": 137, "reason": fault})
    elif phase == "Pending" and fault != "silent":
        processes[name] = start(pod, fault)
        report(pod, "Running", running={})
    elif phase == "Running" and (status := processes[name].poll()) is not None:
        report(pod, "Failed" if status else "Succeeded", terminated={"exitCode": status})


class Logs(BaseHTTPRequestHandler):
    """Answers /containerLogs/NAMESPACE/POD/CONTAINER, as the API server asks for `kubectl logs`."""

    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write((WORK / "pods" / self.path.split("/")[3] / "log").read_bytes())


if __name__ == "__main__":
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(WORK / "certs" / "apiserver.crt", WORK / "certs" / "apiserver.key")
    server = HTTPServer(("127.0.0.1", 10250), Logs)
    server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    run_pods()
