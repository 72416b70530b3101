"""A client certificate in the config is either cron's login, or only what TLS requires."""

import subprocess
from pathlib import Path

import pytest

from tests.support.commands.scan import run_in_process
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.programs import installed

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

SETUP = (
    "user add root:not-a-secret",
    "user grant-role root root",
    "user add cron:not-a-secret",
    "role add cron",
    "role grant-permission cron read --prefix /pay/",
    "user grant-role cron cron",
    "auth enable",
)


@pytest.mark.parametrize(("name", "is_login"), [("cron", True), ("host", False)])
def test_grant_is_printed_only_for_a_certificate_that_can_run_the_checks(
    etcd_binary, tmp_path, monkeypatch, name, is_login
):
    monkeypatch.chdir(tmp_path)
    ca = Authority(tmp_path, "ca")
    server, client = ca.sign("server"), ca.sign(name)
    tls = ServerTls(cert=server.cert, key=server.key, client_ca=ca.cert)
    flags = ["--bcrypt-cost", "4"]
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls, flags=flags) as etcd:
        etcdctl = [installed("etcdctl", "etcd-client"), f"--endpoints={etcd.endpoint}"]
        etcdctl += [f"--cacert={ca.cert}", f"--cert={client.cert}", f"--key={client.key}"]
        lease = subprocess.check_output([*etcdctl, "lease", "grant", "600"], text=True).split()[1]
        for command in (f"put /jobs/a worker-1 --lease {lease}", *SETUP):
            subprocess.run([*etcdctl, *command.split()], check=True)
        Path("c.toml").write_text(
            f'[connection]\nendpoints = ["{etcd.endpoint}"]\ncacert = "{ca.cert}"\n'
            f'cert = "{client.cert}"\nkey = "{client.key}"\n[[prefix]]\nprefix = "/pay/"\n'
        )
        init = "init /jobs/a --kind lock --write --config c.toml --user root:not-a-secret"
        screen = run_in_process([*init.split(), "--window", "1s"])["stdout"]

    assert ("grant-permission" in screen) is is_login
    assert ('prefix = "/jobs/a"' in Path("c.toml").read_text()) is not is_login, screen
