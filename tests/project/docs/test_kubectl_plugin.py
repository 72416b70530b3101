"""
deploy/kubectl-lockdoctor without a cluster: the words of `show` that it reads, and its pod.

`release/deployments/run plugin` runs all of it against a real API server.
"""

import json
import shutil
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.coverage import CoverageGap, ProcessPart, SourcePart
from lockdoctor.core.evidence.process_data import LocalProcess, PodName, SeenReplies
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.processes.correlate import add_local_evidence
from lockdoctor.processes.source_types import ProcessData
from tests.project.docs.chart import rendered
from tests.project.docs.pages import Page
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.paths import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("jq"), reason="no jq in PATH")

PLUGIN = ROOT / "deploy" / "kubectl-lockdoctor"
PIPE_WIDTH = 120

LOCK = a_leak(b"/my-lock/orders")
HELD = frozenset({LOCK.lock.holder.lease_id})
GO = LocalProcess(pid=7, program="orders", user="app", is_go=True)
JAVA = LocalProcess(pid=8, program="java", user="app")
LONG_POD = PodName("a-long-namespace-" * 3 + "x", "a-long-name-" * 5 + "x")
DENIED = CoverageGap(what=ProcessPart("java (pid 8)"), count=None, why="permission denied")
HIDDEN = CoverageGap(what=SourcePart("--local"), count=None, why="no permission to inspect 3")


def call(script: str, *args: str) -> subprocess.CompletedProcess[str]:
    """Run some shell code with the plugin's functions."""
    functions = PLUGIN.read_text().removesuffix('main "$@"\n')
    command = ["bash", "-c", functions + script, "plugin", *args]
    return subprocess.run(command, capture_output=True, text=True, check=False)


def show(*processes, gaps=(), value=b""):
    """Return the screen of `show --local --no-history` on a host with these processes."""
    holder = replace(LOCK.lock.holder, value=value, value_size=len(value))
    lock = replace(LOCK, lock=replace(LOCK.lock, holder=holder))
    report = a_report(lock, user_flags=UserFlags(has_local=True), coverage_gaps=gaps)
    report = add_local_evidence(report, ProcessData(local=processes))
    return page(show_parts(report, PIPE_WIDTH), PIPE_WIDTH)


HOSTS = {
    "Go holder": ("holder", show(replace(GO, leases=HELD))),
    "long pod name": ("holder", show(replace(GO, leases=HELD, pod_name=LONG_POD))),
    "by its replies": ("holder", show(replace(JAVA, replies=SeenReplies(new=HELD)))),
    "beside an unread one": ("holder", show(replace(GO, leases=HELD), gaps=(DENIED,))),
    "candidate": ("candidate", show(replace(JAVA, program="python3", int_leases=HELD))),
    "unread process": ("unread", show(GO, gaps=(DENIED,))),
    "hidden processes": ("unread", show(gaps=(HIDDEN,))),
    "no client": ("", show()),
    "another Go client": ("", show(GO)),
    "may be a Java client": ("", show(JAVA)),
    "proxy": ("", show(replace(GO, program="etcd", leases=HELD, is_proxy=True))),
    "named in the value": ("", show(GO, value=b'{"host": "web-1 (pid 3)"}')),
}


@pytest.mark.parametrize(("found", "screen"), HOSTS.values(), ids=HOSTS)
def test_node_is_sorted_by_the_words_of_show(found, screen):
    script = """
        screen=$1 searched=0 holders='' candidates='' unread=''
        kube() { printf '%s' "$screen"; }
        report_node web-1 1 pod
        echo "$searched:${holders:+holder}${candidates:+candidate}${unread:+unread}" >&2
    """

    result = call(script, screen)

    assert result.stderr == f"1:{found}\n"
    assert ("web-1" in result.stdout) is bool(found)
    assert (screen.strip() in result.stdout) is (found in {"holder", "candidate"})


@pytest.mark.parametrize(("found", "screen"), HOSTS.values(), ids=HOSTS)
def test_manuals_loop_over_hosts_selects_the_same_lines(found, screen):
    (loop,) = (b for b in Page(ROOT / "docs/guides/processes.md").blocks("sh") if "ssh " in b)

    result = call(f'screen=$1; ssh() {{ printf "%s" "$screen"; }}\n{loop}', screen)

    assert bool(result.stdout) is (found in {"holder", "candidate"})


@pytest.mark.parametrize(("status", "log"), [(3, "lockdoctor: timed out"), (1, "exec error")])
def test_node_without_a_report_is_not_counted_as_searched(status, log):
    script = f'searched=0; kube() {{ echo {log}; }}; report_node n {status} pod; echo "$searched"'

    assert call(script).stdout == f"n: not searched: {log}\n0\n"


@pytest.mark.parametrize(
    "args",
    [[], [""], ["/a", "/b"], ["/a", "--window", "0"], ["/a", "-n"], ["/a", "--timeout=a[$(id)]"]],
)
def test_bad_usage_exits_with_2_before_any_request(args):
    result = call('kubectl() { echo sent; }; main "$@"', *args)

    assert (result.returncode, result.stdout, result.stderr.count("\n")) == (2, "", 1)


def build_pod(tmp_path: Path, values: dict, *args: str) -> dict:
    """Return the spec of the pod that the plugin makes of a release with these values."""
    (tmp_path / "values.json").write_text(json.dumps(values))
    objects = rendered("--values", str(tmp_path / "values.json"))
    template = objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]
    script = """
        template=$1 toml=$2 run=1
        kube() { printf '%s' "$toml"; }
        parse_arguments "${@:3}"
        build_pod "$template"
    """
    config = objects["ConfigMap"]["data"]["lockdoctor.toml"]
    result = call(script, json.dumps(template), config, *args)
    assert result.stderr == ""
    return json.loads(result.stdout)["spec"]


@pytest.mark.parametrize(
    ("name", "argument"),
    [
        ("/a b/\"c'\\\n", "/a b/\"c'\\\n"),
        ("/$(ETCDCTL_PASSWORD)$$", "/$$(ETCDCTL_PASSWORD)$$$$"),
        ("--help", "--help"),
        ("/锁", "/锁"),
    ],
)
def test_lock_name_reaches_show_as_text(tmp_path, name, argument):
    (container,) = build_pod(tmp_path, {}, "--", name, "--window", "0")["containers"]

    assert container["args"][-4:] == ["--window", "0", "--", argument]


def from_secret(name: str) -> dict:
    return {"name": name, "valueFrom": {"secretKeyRef": {"name": "env", "key": name}}}


def test_pod_gets_the_connections_files_flags_and_variables_and_no_other_secret(tmp_path):
    values = {
        "config": (
            'history = "/etc/database/history"\n'
            "clusters.a = { cacert = \"/etc/tls/ca.pem\", cert='/csi/a/cert.pem' }\n"
            '[connection]\n# key = "/etc/old/key"\npassword_file = "../login/password"\n'
        ),
        "check": {"args": ["--cluster", "a", "--notify", "https://chat", "--key=/etc/tls/key.pem"]},
        "env": [from_secret(name) for name in ("ETCDCTL_USER", "LOCKDOCTOR_NOTIFY", "PGPASSWORD")],
        "envFrom": [{"secretRef": {"name": "env"}}],
        "files": [
            {"secret": name, "path": f"/etc/{name}"}
            for name in ("login", "log", "tls", "old", "database")
        ],
        "volumes": [{"name": name, "emptyDir": {}} for name in ("csi", "reports")],
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("csi", "reports")],
        "serviceAccount": {"automount": True},
    }

    pod = build_pod(tmp_path, values, "/etc/database/lock")

    (container,) = pod["containers"]
    secrets = [volume["secret"] for volume in pod["volumes"] if "secret" in volume]
    assert {one["secretName"]: [item["key"] for item in one["items"]] for one in secrets} == {
        "login": ["password"],
        "tls": ["ca.pem", "key.pem"],
    }
    others = {volume["name"] for volume in pod["volumes"] if "secret" not in volume}
    assert others == {"config", "tmp", "csi", "node-pods", "node-containers"}
    assert container["args"][5:-2] == ["--cluster", "a", "--key=/etc/tls/key.pem"]
    assert [variable["name"] for variable in container["env"]] == ["ETCDCTL_USER"]
    assert ("envFrom" in container, pod["automountServiceAccountToken"]) == (False, False)
