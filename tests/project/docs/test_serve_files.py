"""The files that run `lockdoctor serve`, and that read its metrics."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft202012Validator

from lockdoctor.cli import main
from lockdoctor.serve.options import ServeFlags
from tests.project.docs.operating import PROGRAM, text, unit
from tests.project.docs.pages import OPERATING

MAX_EXPOSURE = 2.0
"""Of 10, by `systemd-analyze security`."""


def flags(words: list[str]) -> ServeFlags:
    """Parse what stands behind `lockdoctor`."""
    assert words[0] == "serve"
    found: ServeFlags = getattr(main._parse(words), "keywords", {})["flags"]
    return found


def deployment() -> dict[str, Any]:
    return {each["kind"]: each for each in yaml.safe_load_all(text("deployment.yaml"))}


def run(program: str, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a program that may be missing: then the test is skipped, in CI it fails."""
    if not shutil.which(program):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"no {program} in PATH")
    return subprocess.run(
        [program, *words], capture_output=True, text=True, timeout=60, check=False
    )


def test_systemd() -> None:
    """The unit runs a command that there is, with the history and the address of the docs."""
    service = unit("lockdoctor-serve.service")["Service"]
    program, *words = shlex.split(service["ExecStart"])

    assert program == PROGRAM
    assert flags(words).listen == "127.0.0.1:9817"
    assert service["SuccessExitStatus"] == "130"
    assert service["ProtectHome"] == unit("lockdoctor-check.service")["Service"]["ProtectHome"]


def test_the_unit_is_hardened() -> None:
    """By systemd's own measure."""
    file = OPERATING / "lockdoctor-serve.service"
    done = run("systemd-analyze", "security", "--offline=true", "--no-pager", file)

    (exposure,) = re.findall(r"Overall exposure level for \S+: ([\d.]+)", done.stdout)
    assert float(exposure) <= MAX_EXPOSURE


def test_prometheus_takes_the_scrape_configuration() -> None:
    """And it asks the address on which serve listens."""
    file = OPERATING / "prometheus-scrape.yaml"
    (job,) = yaml.safe_load(file.read_text())["scrape_configs"]
    assert job["static_configs"] == [{"targets": [flags(["serve"]).listen]}]

    done = run("promtool", "check", "config", file)
    assert done.returncode == 0, done.stdout + done.stderr


def test_kubernetes_takes_the_deployment() -> None:
    """Every field is known, and the ports and labels are the same everywhere."""
    schema = json.loads(Path(__file__).with_name("kubernetes.schema.json").read_text())
    found = deployment()
    for kind, each in found.items():
        Draft202012Validator({"$ref": f"#/$defs/{kind}", **schema}).validate(each)

    spec = found["Deployment"]["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    port = flags(container["args"]).listen.removeprefix("0.0.0.0:")
    assert [str(each["containerPort"]) for each in container["ports"]] == [port]
    assert [str(each["port"]) for each in found["Service"]["spec"]["ports"]] == [port]
    labels = spec["template"]["metadata"]["labels"]
    assert labels == spec["selector"]["matchLabels"] == found["Service"]["spec"]["selector"]


def test_the_deployment_mounts_what_the_job_does() -> None:
    """The same volumes, user and configuration."""
    jobs = {each["kind"]: each for each in yaml.safe_load_all(text("cronjob.yaml"))}
    pod = deployment()["Deployment"]["spec"]["template"]["spec"]
    other = jobs["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]

    assert (pod["volumes"], pod["securityContext"]) == (other["volumes"], other["securityContext"])
    (container,), (checks,) = pod["containers"], other["containers"]
    for name in ("command", "env", "image", "securityContext", "volumeMounts"):
        assert container[name] == checks[name]
    assert container["args"][1:3] == checks["args"][1:3]
