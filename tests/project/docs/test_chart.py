"""The Helm chart and the image file under deploy/."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft7Validator, Draft202012Validator

from lockdoctor import __version__
from lockdoctor.cli import main
from tests.project.docs.pages import OPERATING
from tests.support.paths import ROOT

CHART = ROOT / "deploy" / "chart"
CASES = sorted((CHART / "ci").glob("*.yaml"))
HELM = os.environ.get("HELM") or shutil.which("helm")


def rendered(*words: str) -> dict[str, Any]:
    """Render the chart, and return its objects by kind."""
    if not HELM:
        pytest.skip("no helm in PATH; `make chart` builds it")
    command = [HELM, "template", "lockdoctor", str(CHART), *words]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    return {each["kind"]: each for each in yaml.safe_load_all(done.stdout) if each}


@pytest.mark.parametrize("file", [CHART / "values.yaml", *CASES], ids=lambda file: file.stem)
def test_the_schema_accepts_the_values(file: Path) -> None:
    """Those of the chart, and each example."""
    schema = json.loads((CHART / "values.schema.json").read_text())

    Draft7Validator.check_schema(schema)
    Draft7Validator(schema).validate(yaml.safe_load(file.read_text()))


def test_the_schema_has_every_value() -> None:
    """And no other one, but for what Helm and parent charts add."""
    schema = json.loads((CHART / "values.schema.json").read_text())["properties"]
    values = yaml.safe_load((CHART / "values.yaml").read_text())

    assert schema.keys() == values.keys() | {"global", "enabled"}
    for name, value in values.items():
        if isinstance(value, dict):
            assert schema[name]["properties"].keys() == value.keys()


def test_the_rules_are_those_of_the_docs() -> None:
    """One file, so that they cannot differ."""
    rules = CHART / "files" / "prometheus-rules.yaml"

    assert rules.resolve() == (OPERATING / "prometheus-rules.yaml").resolve()


def test_the_chart_installs_this_version() -> None:
    """The image has the tag of the chart's appVersion, and its README builds that image."""
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())

    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)
    assert f"/lockdoctor:{__version__} ." in (CHART / "README.md").read_text()


def test_the_image_installs_extras_that_exist() -> None:
    """And copies files that exist."""
    text = (ROOT / "deploy" / "Containerfile").read_text()
    (extras,) = re.findall(r"'\.\[(.*)\]'", text)
    project = (ROOT / "pyproject.toml").read_text()

    assert [name for name in extras.split(",") if f"\n{name} = [" not in project] == []
    copied = [words.split()[:-1] for words in re.findall(r"^COPY ([^-].*)$", text, re.MULTILINE)]
    assert [name for names in copied for name in names if not (ROOT / name).exists()] == []


@pytest.mark.parametrize("file", CASES, ids=lambda file: file.stem)
def test_kubernetes_takes_the_chart(file: Path) -> None:
    """Every field is known, and the commands are lockdoctor's."""
    schema = json.loads(Path(__file__).with_name("kubernetes.schema.json").read_text())
    found = rendered("--values", str(file))

    for kind in found.keys() & schema["$defs"].keys():
        Draft202012Validator({"$ref": f"#/$defs/{kind}", **schema}).validate(found[kind])
    work = found.get("Deployment") or found["CronJob"]["spec"]["jobTemplate"]
    (container,) = work["spec"]["template"]["spec"]["containers"]
    assert callable(main._parse(container["args"]))


@pytest.mark.parametrize(
    ("values", "probe"),
    [
        ([], {"httpGet": {"path": "/-/healthy", "port": "http", "scheme": "HTTP"}}),
        (["--set", "serve.args={--web-config,/w}"], {"tcpSocket": {"port": "http"}}),
        (["--set", "serve.args={--web-config=/w}"], {"tcpSocket": {"port": "http"}}),
        (
            ["--set", "serve.args={--web-config,/w}", "--set", "serve.tls=true"],
            {"httpGet": {"path": "/-/healthy", "port": "http", "scheme": "HTTPS"}},
        ),
    ],
)
def test_probes_fit_the_web_file(values: list[str], probe: dict[str, Any]) -> None:
    """A probe over HTTP of a server with TLS would restart the pod for ever."""
    serves = ["--set", "check.enabled=false", "--set", "serve.enabled=true"]
    spec = rendered(*serves, *values)["Deployment"]["spec"]["template"]["spec"]

    assert spec["containers"][0]["livenessProbe"] == {**probe, "timeoutSeconds": 5}


def test_rules_keep_their_templates() -> None:
    """Prometheus fills them in, not Helm."""
    found = rendered("--values", str(CHART / "ci" / "serve-values.yaml"))
    written = yaml.safe_load((OPERATING / "prometheus-rules.yaml").read_text())["groups"]

    groups = found["PrometheusRule"]["spec"]["groups"]
    renamed = json.dumps(written).replace(
        "example.org/lockdoctor/docs", "wiki.example.org/lockdoctor"
    )
    assert groups == json.loads(renamed)


def test_helm_finds_no_fault() -> None:
    """By its own linter."""
    rendered()
    command = [str(HELM), "lint", "--strict", str(CHART)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout
