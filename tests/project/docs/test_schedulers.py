"""The example files that schedule `lockdoctor check`: cron, systemd, Kubernetes, Nagios, Icinga."""

import json
import os
import re
import shlex
import stat
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml
from jsonschema import Draft202012Validator

from lockdoctor.cli import main
from lockdoctor.config import file as config
from lockdoctor.config import tables
from lockdoctor.config.file import read_config
from lockdoctor.core.locks.recipes.declaration import MATCHING_FIELDS, PRODUCT_FIELDS
from lockdoctor.options.formats import OutputFormat
from lockdoctor.options.typer_adapter import Job
from lockdoctor.remediation.plan.unattended import MAX_KEEPALIVE_WAIT_S
from tests.project.docs.operating import DIRECTORIES, PROGRAM, cron_command, statements, text, unit
from tests.project.docs.pages import OPERATING, Page, arguments
from tests.support.paths import ROOT
from tests.support.programs import installed

HISTORY = "/var/lib/lockdoctor/history.sqlite3"


def accepted(words: list[str]) -> dict[str, Any]:
    """Parse the arguments of a `check` command and return its options."""
    parsed = main._parse(words)
    assert words[0] == "check"
    groups = getattr(parsed, "keywords", {})
    assert groups, "the command would only print something"
    return {name: value for group in groups.values() for name, value in vars(group).items()}


def test_unknown_flag_is_rejected() -> None:
    """The other tests rely on this to catch obsolete flags."""
    with pytest.raises(Exception, match="No such option"):
        accepted(["check", "--silent"])


def test_cron_entry_mails_the_changes_every_five_minutes() -> None:
    *variables, line = statements("lockdoctor.cron")
    environ = dict(variable.split("=", 1) for variable in variables)

    assert line.split()[:6] == ["*/5", "*", "*", "*", "*", "lockdoctor"]
    assert "%" not in line, "cron takes it for a line break"
    (words,) = arguments(cron_command())
    assert accepted(words)["changes"] is True
    assert f"{environ['XDG_STATE_HOME']}/lockdoctor/history.sqlite3" == HISTORY
    assert accepted(words)["config"] == Path("/etc/lockdoctor/lockdoctor.toml")


def test_systemd_service_has_a_valid_command_paths_and_timeout() -> None:
    service = unit("lockdoctor-check.service")["Service"]
    drop_in = unit("lockdoctor-check.service.d/textfile.conf")["Service"]
    for command in (service["ExecStart"], drop_in["ExecStart"]):
        program, *words = shlex.split(command)
        assert program == PROGRAM
        options = accepted(words)

    assert options["textfile"].parent == Path(drop_in["ReadWritePaths"].removeprefix("-"))
    assert service["StateDirectory"] == "lockdoctor"
    assert "ExecStart=\n" in text("lockdoctor-check.service.d/textfile.conf"), "or both would run"
    job = kinds()["CronJob"]["spec"]["jobTemplate"]["spec"]
    for limit in (service["TimeoutStartSec"], job["activeDeadlineSeconds"]):
        assert float(limit) > options["timeout_s"] + MAX_KEEPALIVE_WAIT_S + 60, (
            "or --treat is cut off"
        )


def test_systemd_analyze_accepts_the_units(tmp_path: Path) -> None:
    installed("systemd-analyze", "systemd")
    program = tmp_path / "lockdoctor"
    program.write_text("#!/bin/sh\n")
    program.chmod(stat.S_IRWXU)
    names = ("lockdoctor-check.service", "lockdoctor-check.timer", "lockdoctor-serve.service")
    templates = ("lockdoctor@.service", "lockdoctor@.timer")
    for name in (*names, *templates, "lockdoctor-check.service.d/textfile.conf"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text(name).replace(PROGRAM, str(program)))
    instances = [tmp_path / name.replace("@", "@staging") for name in templates]

    assert systemd_warnings(*(tmp_path / name for name in names), *instances) == ""
    drop_in = tmp_path / "lockdoctor-check.service.d" / "textfile.conf"
    drop_in.write_text(drop_in.read_text().replace("ReadWritePaths", "ReadWritePath"))
    assert "ReadWritePath" in systemd_warnings(tmp_path / names[0])


def systemd_warnings(*units: Path) -> str:
    """Return the warnings of `systemd-analyze verify` that concern our units."""
    result = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", *units],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    return "".join(line for line in result.stderr.splitlines(True) if "lockdoctor" in line)


def test_template_unit_checks_the_cluster_named_by_its_instance() -> None:
    service = unit("lockdoctor@.service")["Service"]
    program, *words = shlex.split(service["ExecStart"].replace("%i", "staging"))
    options = accepted(words)
    alone = unit("lockdoctor-check.service")["Service"]

    assert program == PROGRAM
    assert options["cluster"] == "staging"
    assert (
        options["textfile"]
        == Path(service["ReadWritePaths"].removeprefix("-")) / "lockdoctor-staging.prom"
    )
    assert {**alone, "ExecStart": "", "ReadWritePaths": ""} == {
        **service,
        "ExecStart": "",
        "ReadWritePaths": "",
    }


@pytest.mark.parametrize("name", ["lockdoctor-check.timer", "lockdoctor@.timer"])
def test_timer_starts_its_service_every_five_minutes(name: str) -> None:
    timer = unit(name)

    assert "Unit" not in timer["Timer"], "the service of the same name"
    assert timer["Timer"]["OnCalendar"] == "*:0/5"
    assert timer["Install"]["WantedBy"] == "timers.target"


def objects() -> list[dict[str, Any]]:
    return list(yaml.safe_load_all(text("cronjob.yaml")))


def kinds() -> dict[str, Any]:
    """Return the first object of each kind, which for ConfigMap is the configuration."""
    return {manifest["kind"]: manifest for manifest in reversed(objects())}


def test_cronjob_manifests_match_the_kubernetes_schema() -> None:
    schema = json.loads(Path(__file__).with_name("kubernetes.schema.json").read_text())
    Draft202012Validator.check_schema(schema)
    for manifest in objects():
        Draft202012Validator({"$ref": f"#/$defs/{manifest['kind']}", **schema}).validate(manifest)


def test_cronjob_mounts_match_its_volumes_and_paths() -> None:
    by_kind = kinds()
    pod = by_kind["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    volumes = {volume["name"]: volume for volume in pod["volumes"]}
    options = accepted(container["args"])
    state = {entry["name"]: entry["value"] for entry in container["env"]}["XDG_STATE_HOME"]

    assert container["command"] == ["lockdoctor"]
    assert mounts.keys() == volumes.keys()
    maps = {
        manifest["metadata"]["name"]: manifest
        for manifest in objects()
        if manifest["kind"] == "ConfigMap"
    }
    assert {v["configMap"]["name"] for v in pod["volumes"] if "configMap" in v} == maps.keys()
    assert volumes["etcd-password"]["secret"]["secretName"] == by_kind["Secret"]["metadata"]["name"]
    claim = by_kind["PersistentVolumeClaim"]["metadata"]["name"]
    assert volumes["history"]["persistentVolumeClaim"]["claimName"] == claim
    assert mounts["history"] == str(Path(state) / "lockdoctor")
    assert options["config"].parent == Path(mounts["config"])
    assert options["config"].name in by_kind["ConfigMap"]["data"]


def test_cronjob_config_parses_and_points_to_mounted_files(tmp_path: Path) -> None:
    by_kind = kinds()
    file = tmp_path / "lockdoctor.toml"
    file.write_text(by_kind["ConfigMap"]["data"]["lockdoctor.toml"])
    connection = read_config(file).connection

    authority = Path(connection["cacert"])
    assert authority.parent == Path("/etc/etcd-tls")
    assert any(
        authority.name in manifest["data"]
        for manifest in objects()
        if manifest["kind"] == "ConfigMap"
    )
    password = Path(connection["password_file"])
    assert password.parent == Path("/etc/etcd-password")
    assert password.name in by_kind["Secret"]["stringData"]


def test_nagios_command_parses_after_macro_expansion() -> None:
    written = text("nagios-command.cfg")
    (line,) = re.findall(r"^\s*command_line\s+(.*)$", written, re.MULTILINE)
    (name,) = re.findall(r"^\s*command_name\s+(\S+)$", written, re.MULTILINE)
    (call,) = re.findall(r"^\s*check_command\s+(\S+)$", written, re.MULTILINE)
    command, *values = call.split("!")
    for number, value in enumerate(values, start=1):
        line = line.replace(f"$ARG{number}$", value)
    program, *words = shlex.split(line)
    options = accepted(words)

    assert command == name
    assert program == PROGRAM
    assert options["prefix"] == ["/my-lock/"]
    assert str(options["history"]) == HISTORY
    assert "$" not in line
    assert written.count("define ") == written.count("\n}") == 2


def test_icinga_command_uses_valid_flags_and_macros() -> None:
    written = re.sub(r"//.*", "", text("icinga2-command.conf"))
    (command,) = re.findall(r"^  command = \[(.*)\]$", written, re.MULTILINE)
    program, *first = re.findall(r'"([^"]+)"', command)
    flags = re.findall(r'^    "(-[^"]+)" = \{\n      value = "\$(\w+)\$"$', written, re.MULTILINE)
    macros = dict.fromkeys((macro for _, macro in flags), "waiters=5")
    words = [word for flag, macro in flags for word in (flag, macros[macro])]
    options = accepted([*first, *words])

    assert program == PROGRAM
    assert len(flags) == written.count("value =") == 6
    assert options["warning"] == options["critical"] == ["waiters=5"]
    assert set(re.findall(r"vars\.(\w+) =", written)) <= macros.keys()
    assert f'vars.lockdoctor_history = "{HISTORY}"' in written
    (timeout,) = re.findall(r"timeout = (\d+)s", written)
    assert float(timeout) > options["timeout_s"]
    assert written.count("{") == written.count("}")


def test_example_config_parses_and_mentions_every_key() -> None:
    file = OPERATING / "lockdoctor.toml"
    read = read_config(file)

    keys = {*config._CONNECTION, *tables._PREFIX, *config._ACCEPT, *config._NOTIFY}
    keys |= {"history", "pattern", *MATCHING_FIELDS, *PRODUCT_FIELDS}
    written = set(re.findall(r"^(?:# )?(\w+) =", file.read_text(), re.MULTILINE))
    assert written >= keys
    assert read.cluster("staging")["endpoints"] == ("http://10.0.0.5:2379",)
    assert len(read.acceptances) == 3


@pytest.mark.parametrize("words", [["scan"], ["scan", "--format", OutputFormat.JSON.value]])
def test_parsed_job_exposes_its_flags(words: list[str]) -> None:
    """The accepted() helper depends on this."""
    parsed: Job = main._parse(words)

    assert "flags" in getattr(parsed, "keywords", {})


def test_checks_guide_links_every_example_file() -> None:
    guide = Page(ROOT / "docs/guides/checks.md")
    linked = {Path(os.path.normpath(guide.path.parent / link)) for link in guide.links()}
    files = {path for directory in DIRECTORIES for path in directory.rglob("*") if path.is_file()}

    assert files - linked == set()
