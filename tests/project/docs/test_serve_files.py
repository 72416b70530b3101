"""The example files that run `lockdoctor serve` and scrape its metrics."""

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
from lockdoctor.commands.serve.options import ServeFlags
from tests.project.docs.operating import PROGRAM, find_example, text, unit

MAX_EXPOSURE = 2.0
"""The highest acceptable `systemd-analyze security` score, out of 10."""


def flags(words: list[str]) -> ServeFlags:
    """Parse the arguments of a `serve` command."""
    assert words[0] == "serve"
    serve_flags: ServeFlags = getattr(main._parse(words), "keywords", {})["flags"]
    return serve_flags


def deployment() -> dict[str, Any]:
    return {manifest["kind"]: manifest for manifest in yaml.safe_load_all(text("deployment.yaml"))}


def run(program: str, *words: str | Path) -> subprocess.CompletedProcess[str]:
    """Run a program. If it is missing, skip the test, or fail it in CI."""
    if not shutil.which(program):
        (pytest.fail if os.environ.get("CI") else pytest.skip)(f"no {program} in PATH")
    return subprocess.run(
        [program, *words], capture_output=True, text=True, timeout=60, check=False
    )


def test_systemd_unit_runs_serve_on_the_documented_address() -> None:
    service = unit("lockdoctor-serve.service")["Service"]
    program, *words = shlex.split(service["ExecStart"])

    assert program == PROGRAM
    assert flags(words).listen == "127.0.0.1:9817"
    assert service["SuccessExitStatus"] == "130"
    assert service["ProtectHome"] == unit("lockdoctor-check.service")["Service"]["ProtectHome"]


def test_systemd_unit_has_a_low_exposure_score() -> None:
    file = find_example("lockdoctor-serve.service")
    result = run("systemd-analyze", "security", "--offline=true", "--no-pager", file)

    (exposure,) = re.findall(r"Overall exposure level for \S+: ([\d.]+)", result.stdout)
    assert float(exposure) <= MAX_EXPOSURE


def test_scrape_config_is_valid_and_targets_the_default_address() -> None:
    file = find_example("prometheus-scrape.yaml")
    (job,) = yaml.safe_load(file.read_text())["scrape_configs"]
    assert job["static_configs"] == [{"targets": [flags(["serve"]).listen]}]

    result = run("promtool", "check", "config", file)
    assert result.returncode == 0, result.stdout + result.stderr


def test_deployment_is_valid_with_consistent_ports_and_labels() -> None:
    schema = json.loads(Path(__file__).with_name("kubernetes.schema.json").read_text())
    manifests = deployment()
    for kind, manifest in manifests.items():
        Draft202012Validator({"$ref": f"#/$defs/{kind}", **schema}).validate(manifest)

    spec = manifests["Deployment"]["spec"]
    (container,) = spec["template"]["spec"]["containers"]
    port = flags(container["args"]).listen.removeprefix("0.0.0.0:")
    assert [str(port_spec["containerPort"]) for port_spec in container["ports"]] == [port]
    assert [str(port_spec["port"]) for port_spec in manifests["Service"]["spec"]["ports"]] == [port]
    labels = spec["template"]["metadata"]["labels"]
    assert labels == spec["selector"]["matchLabels"] == manifests["Service"]["spec"]["selector"]


def test_deployment_shares_volumes_and_config_with_the_cronjob() -> None:
    jobs = {manifest["kind"]: manifest for manifest in yaml.safe_load_all(text("cronjob.yaml"))}
    pod = deployment()["Deployment"]["spec"]["template"]["spec"]
    other = jobs["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]

    assert (pod["volumes"], pod["securityContext"]) == (other["volumes"], other["securityContext"])
    (container,), (checks,) = pod["containers"], other["containers"]
    for name in ("command", "env", "image", "securityContext", "volumeMounts"):
        assert container[name] == checks[name]
    assert container["args"][1:3] == checks["args"][1:3]


@pytest.mark.parametrize("name", ["deployment.yaml", "cronjob.yaml"])
def test_manifest_uses_a_locally_built_image(name: str) -> None:
    policies = re.findall(r"image: lockdoctor:\S+\n +(\w+: \w+)", text(name))

    assert policies == ["imagePullPolicy: IfNotPresent"]
