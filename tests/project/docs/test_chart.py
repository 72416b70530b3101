"""The Helm chart and the Containerfile under deploy/."""

import json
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
from tests.project.docs.chart import CHART, HELM, rendered
from tests.project.docs.operating import find_example
from tests.project.docs.pages import Page
from tests.support.paths import ROOT

CASES = sorted((CHART / "ci").glob("*.yaml"))
PLATFORM = CHART / "ci" / "platform-values.yaml"
BOTH = "--set=serve.enabled=true,persistence.enabled=false"


@pytest.mark.parametrize("file", [CHART / "values.yaml", *CASES], ids=lambda file: file.stem)
def test_values_file_matches_the_schema(file: Path) -> None:
    schema = json.loads((CHART / "values.schema.json").read_text())

    Draft7Validator.check_schema(schema)
    Draft7Validator(schema).validate(yaml.safe_load(file.read_text()))


def test_schema_lists_exactly_the_chart_values() -> None:
    """Helm and parent charts add `global` and `enabled`."""
    schema = json.loads((CHART / "values.schema.json").read_text())["properties"]
    values = yaml.safe_load((CHART / "values.yaml").read_text())

    assert schema.keys() == values.keys() | {"global", "enabled"}
    for name, value in values.items():
        if isinstance(value, dict) and value:  # an empty one, like nodeSelector, takes any key
            assert schema[name]["properties"].keys() == value.keys()


def test_chart_rules_are_a_copy_of_the_documented_rules() -> None:
    rules = CHART / "files" / "prometheus-rules.yaml"

    assert rules.read_text() == find_example("prometheus-rules.yaml").read_text()


def test_copy_of_the_chart_renders_the_same(tmp_path: Path) -> None:
    copy = shutil.copytree(CHART, tmp_path / "chart", symlinks=True)  # like cp -r
    values = ("--values", str(CHART / "ci" / "serve-values.yaml"))

    assert rendered(*values, chart=copy) == rendered(*values)


def test_chart_and_readme_use_the_package_version() -> None:
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())

    assert (chart["version"], chart["appVersion"]) == (__version__, __version__)
    assert f"/lockdoctor:{__version__} ." in (CHART / "README.md").read_text()


def test_containerfile_references_existing_extras_and_files() -> None:
    text = (ROOT / "deploy" / "Containerfile").read_text()
    (extras,) = re.findall(r"'\.\[(.*)\]'", text)
    project = (ROOT / "pyproject.toml").read_text()

    assert [name for name in extras.split(",") if f"\n{name} = [" not in project] == []
    copied = [words.split()[:-1] for words in re.findall(r"^COPY ([^-].*)$", text, re.MULTILINE)]
    assert [name for names in copied for name in names if not (ROOT / name).exists()] == []


def test_containerfile_copies_every_page_that_the_wheel_ships() -> None:
    shipped = re.findall(r'^"(docs/\S+)" = ', (ROOT / "pyproject.toml").read_text(), re.MULTILINE)

    assert shipped
    assert set(shipped) <= set((ROOT / "deploy" / "Containerfile").read_text().split())


@pytest.mark.parametrize("file", CASES, ids=lambda file: file.stem)
def test_rendered_chart_is_valid_and_its_command_parses(file: Path) -> None:
    schema = json.loads(Path(__file__).with_name("kubernetes.schema.json").read_text())
    manifests = rendered("--values", str(file))

    for kind in manifests.keys() & schema["$defs"].keys():
        Draft202012Validator({"$ref": f"#/$defs/{kind}", **schema}).validate(manifests[kind])
    work = manifests.get("Deployment") or manifests["CronJob"]["spec"]["jobTemplate"]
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
def test_liveness_probe_matches_the_web_config(values: list[str], probe: dict[str, Any]) -> None:
    """An HTTP probe against a TLS server would restart the pod forever."""
    serves = ["--set", "check.enabled=false", "--set", "serve.enabled=true"]
    spec = rendered(*serves, *values)["Deployment"]["spec"]["template"]["spec"]

    assert spec["containers"][0]["livenessProbe"] == {**probe, "timeoutSeconds": 5}


def render_check_args(*values: str) -> list[str]:
    job = rendered(*values)["CronJob"]["spec"]["jobTemplate"]
    (container,) = job["spec"]["template"]["spec"]["containers"]
    return list(container["args"])


@pytest.mark.parametrize("has_volume", [True, False])
def test_first_run_is_unknown_only_without_a_volume(*, has_volume: bool) -> None:
    args = render_check_args("--set-json", f"persistence.enabled={json.dumps(has_volume)}")

    assert ("--first-run-unknown" in args) is not has_volume


@pytest.mark.parametrize(
    "added", [[], ["--notify-unknown"], ["--prefix", "/a/", "--prefix", "/b/"]], ids=str
)
def test_check_args_are_added_after_notify_unknown(added: list[str]) -> None:
    args = render_check_args("--set-json", f"check.args={json.dumps(added)}")

    assert args[args.index("--notify-unknown") + 1 :] == added
    assert callable(main._parse(args))


def render_check_hostname(*args: str) -> str:
    job = rendered(*args)["CronJob"]["spec"]["jobTemplate"]
    return str(job["spec"]["template"]["spec"]["hostname"])


def test_checks_keep_their_hostname_across_an_upgrade() -> None:
    assert render_check_hostname() == render_check_hostname("--is-upgrade", "--set=image.tag=new")


@pytest.mark.parametrize("other", ["--namespace=staging", "--set=config=# another etcd"])
def test_releases_of_the_same_name_have_different_hostnames(other: str) -> None:
    """With one hostname and one database, each would suppress the other's notifications."""
    assert render_check_hostname() != render_check_hostname(other)


def test_helm_keeps_the_claim_of_the_history() -> None:
    claim = rendered()["PersistentVolumeClaim"]

    assert claim["metadata"]["annotations"] == {"helm.sh/resource-policy": "keep"}


def test_both_pods_get_the_scheduling_values_and_annotations() -> None:
    file = CHART / "ci" / "postgres-values.yaml"
    values, manifests = yaml.safe_load(file.read_text()), rendered("--values", str(file))

    for pod in list_pods(manifests):
        assert pod["metadata"]["annotations"] == values["podAnnotations"]
        assert pod["spec"]["nodeSelector"] == values["nodeSelector"]
        assert pod["spec"]["tolerations"] == values["tolerations"]


def list_pods(manifests: dict[str, Any]) -> list[dict[str, Any]]:
    workloads = (manifests["Deployment"], manifests["CronJob"]["spec"]["jobTemplate"])
    return [workload["spec"]["template"] for workload in workloads]


def test_both_pods_get_the_platform_values() -> None:
    values = yaml.safe_load(PLATFORM.read_text())

    for pod in list_pods(rendered("--values", str(PLATFORM))):
        (container,) = pod["spec"]["containers"]
        assert pod["metadata"]["labels"]["team"] == "storage"
        assert pod["spec"]["affinity"] == values["affinity"]
        assert pod["spec"]["volumes"][-1:] == values["volumes"]
        assert container["volumeMounts"][-1:] == values["volumeMounts"]
        assert container["envFrom"] == values["envFrom"]


def test_service_and_account_get_the_platform_values() -> None:
    manifests = rendered("--values", str(PLATFORM))
    service, account = manifests["Service"], manifests["ServiceAccount"]

    assert service["metadata"]["name"] == account["metadata"]["name"] == "etcd-locks"
    assert service["spec"]["selector"]["app.kubernetes.io/name"] == "locks"
    assert service["spec"]["type"] == "NodePort"
    assert service["spec"]["ports"] == [{"name": "http", "port": 80, "targetPort": "http"}]
    assert account["metadata"]["annotations"] == {"example.org/role": "locks"}


def test_pod_labels_cannot_change_what_selectors_match() -> None:
    labels = {f"app.kubernetes.io/{name}": "other" for name in ("name", "instance", "component")}

    assert rendered(BOTH, f"--set-json=podLabels={json.dumps(labels)}") == rendered(BOTH)


def test_security_contexts_merge_over_the_defaults() -> None:
    manifests = rendered(
        BOTH,
        "--set=podSecurityContext.runAsGroup=0,podSecurityContext.fsGroup=null",
        "--set=securityContext.readOnlyRootFilesystem=false",
        "--set=securityContext.capabilities.add={NET_BIND_SERVICE}",
    )

    for pod in list_pods(manifests):
        assert pod["spec"]["securityContext"] == {
            "runAsNonRoot": True,
            "runAsUser": 10001,
            "runAsGroup": 0,
            "seccompProfile": {"type": "RuntimeDefault"},
        }
        assert pod["spec"]["containers"][0]["securityContext"] == {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": False,
            "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
        }


@pytest.mark.parametrize(
    ("account", "name"),
    [
        ({}, None),
        ({"create": True}, "lockdoctor"),
        ({"create": True, "name": "ops"}, "ops"),
        ({"name": "ops", "automount": True}, "ops"),
    ],
    ids=str,
)
def test_account_and_token_exist_only_on_request(account: dict[str, Any], name: str | None) -> None:
    manifests = rendered(BOTH, f"--set-json=serviceAccount={json.dumps(account)}")

    assert ("ServiceAccount" in manifests) is ("create" in account)
    for pod in list_pods(manifests):
        assert pod["spec"].get("serviceAccountName") == name
        assert pod["spec"]["automountServiceAccountToken"] is ("automount" in account)


def test_longest_name_with_dots_gives_a_valid_hostname() -> None:
    hostname = render_check_hostname(f"--set=fullnameOverride=a.{'b' * 61}")

    assert re.fullmatch(r"[a-z0-9-]{1,63}", hostname)


def test_helm_leaves_prometheus_templates_unexpanded() -> None:
    manifests = rendered("--values", str(CHART / "ci" / "serve-values.yaml"))
    written = yaml.safe_load(find_example("prometheus-rules.yaml").read_text())["groups"]

    groups = manifests["PrometheusRule"]["spec"]["groups"]
    renamed = json.dumps(written).replace(
        "example.org/lockdoctor/docs", "wiki.example.org/lockdoctor"
    )
    assert groups == json.loads(renamed)


def test_notes_have_every_command_of_the_runbook(tmp_path: Path) -> None:
    copy = shutil.copytree(CHART, tmp_path / "chart")
    # `helm template` omits the notes, and Helm 3's `install --dry-run` needs a cluster.
    (copy / "templates" / "notes.yaml").write_text(
        'kind: Notes\ntext: {{ include "lockdoctor/templates/NOTES.txt" . | toJson }}'
    )
    runbook = "".join(Page(ROOT / "docs" / "runbook.md").blocks("sh"))

    notes = "\n".join(
        rendered("--namespace=locks", *values, chart=copy)["Notes"]["text"]
        for values in ([], [BOTH])
    )

    assert set(re.findall(r"^  (.+)", notes, re.MULTILINE)) >= set(runbook.splitlines())


def test_helm_lint_passes() -> None:
    rendered()
    command = [str(HELM), "lint", "--strict", str(CHART)]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == 0, result.stdout


def test_first_check_and_the_notes_command_name_a_mistyped_key(tmp_path: Path, capsys) -> None:
    """Helm cannot read TOML, so such a config installs."""
    config = tmp_path / "lockdoctor.toml"
    config.write_text('[[prefix]]\nprefix = "/my-lock/"\nmax_hodl = 3\n')
    objects = rendered(f"--set-file=config={config}")
    config.write_text(objects["ConfigMap"]["data"]["lockdoctor.toml"])
    pod = objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    (test,) = re.findall(
        r"`lockdoctor (selfcheck .*?)`", (CHART / "templates/NOTES.txt").read_text()
    )

    for args, status in ((pod["containers"][0]["args"], 3), (test.split(), 2)):
        assert main.main([str(config) if arg.endswith(".toml") else arg for arg in args]) == status
        assert 'unknown key "max_hodl"' in "".join(capsys.readouterr())
