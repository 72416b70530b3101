"""Endpoint discovery through DNS SRV records."""

import subprocess
import sys
from pathlib import Path

import pytest

from lockdoctor.cli.main import main
from lockdoctor.config.connection import (
    ConnectionValues,
    build_connection_settings,
    settings_from_environment,
)
from lockdoctor.errors import ClusterUnreachableError, format_install_hint
from lockdoctor.etcd.connection.endpoints import discover_endpoints
from lockdoctor.etcd.connection.settings import ConnectionSettings
from tests.support.etcd.certificates import Authority
from tests.support.etcd.dns_server import dns_server
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.paths import ROOT

DOMAIN = "cluster.example"
TLS, PLAIN = f"_etcd-client-ssl._tcp.{DOMAIN}", f"_etcd-client._tcp.{DOMAIN}"


def settings(*sources: ConnectionValues) -> ConnectionSettings:
    return build_connection_settings(sources, None)


def test_srv_records_are_ordered_by_tls_priority_and_weight() -> None:
    records = {
        TLS: ["10 1 2379 b.example.", "5 1 2379 a.example."],
        PLAIN: ["0 1 2380 d.example.", "0 9 2379 c.example."],
    }
    with dns_server(records) as queries:
        assert discover_endpoints(DOMAIN) == (
            "https://a.example:2379",
            "https://b.example:2379",
            "http://c.example:2379",
            "http://d.example:2380",
        )
    assert queries == [TLS, PLAIN]


@pytest.mark.parametrize("name", [TLS, PLAIN])
def test_either_srv_service_alone_is_enough(name: str) -> None:
    with dns_server({name: ["0 0 2379 a.example."]}):
        assert [endpoint.partition("://")[2] for endpoint in discover_endpoints(DOMAIN)] == [
            "a.example:2379"
        ]


def test_discovery_srv_name_is_appended_to_the_service() -> None:
    records = {f"_etcd-client-ssl-blue._tcp.{DOMAIN}": ["0 0 2379 blue.example."]}
    with dns_server(records) as queries:
        discovered = settings({"discovery_srv": DOMAIN, "discovery_srv_name": "blue"})

    assert discovered.endpoints == ("https://blue.example:2379",)
    assert f"_etcd-client-blue._tcp.{DOMAIN}" in queries


def test_missing_srv_records_fail_and_name_both_queries() -> None:
    """The default endpoint must not be used as a fallback."""
    with dns_server({}), pytest.raises(ClusterUnreachableError) as caught:
        settings({"discovery_srv": DOMAIN})

    assert f"{TLS} does not exist; {PLAIN} does not exist" in str(caught.value)
    assert "--discovery-srv-name" in str(caught.value)


@pytest.mark.parametrize("domain", ["", "a" * 64, "a..b"])
def test_invalid_domain_gives_a_one_line_error(domain: str) -> None:
    with (
        dns_server({}),
        pytest.raises(ClusterUnreachableError, match=r"^No endpoints found") as caught,
    ):
        discover_endpoints(domain or "." * 3)
    assert "\n" not in str(caught.value)


def test_discovery_overrides_env_endpoints_but_not_flag_endpoints() -> None:
    """As in etcdctl, discovery wins over endpoints from the same source."""
    environ = {"ETCDCTL_DISCOVERY_SRV": DOMAIN, "ETCDCTL_ENDPOINTS": "env:1"}
    with dns_server({TLS: ["0 0 2379 a.example."]}) as queries:
        assert settings(settings_from_environment(environ)).endpoints == ("https://a.example:2379",)
        queries.clear()
        flags: ConnectionValues = {"endpoints": ("flag:1",)}
        assert settings(flags, settings_from_environment(environ)).endpoints == ("flag:1",)
    assert queries == []


def test_secure_discovery_drops_plaintext_endpoints_and_pins_the_domain() -> None:
    both = {TLS: ["0 0 2379 a.example."], PLAIN: ["0 0 2379 b.example."]}
    with dns_server(both):
        discovered = settings({"discovery_srv": DOMAIN, "insecure_discovery": False})
    assert discovered.endpoints == ("https://a.example:2379",)
    assert discovered.server_name == DOMAIN

    with dns_server({PLAIN: both[PLAIN]}):
        explicit = settings(
            {"discovery_srv": DOMAIN, "insecure_discovery": False, "endpoints": ("x:1",)}
        )
        assert explicit.endpoints == ("x:1",)
        assert explicit.uses_tls
        with pytest.raises(ClusterUnreachableError, match="no TLS endpoint"):
            settings({"discovery_srv": DOMAIN, "insecure_discovery": False})


@pytest.mark.etcd
def test_scan_finds_the_cluster_from_the_discovery_variable(
    etcd: EtcdServer,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", DOMAIN)
    with dns_server({PLAIN: [f"0 0 {etcd.client_port} localhost."]}):
        assert main(["scan", "--prefix", "/no-such-lock/", "--window", "0"]) == 0

    assert f"localhost:{etcd.client_port}" in capsys.readouterr().out


@pytest.mark.etcd
def test_certificate_is_checked_for_the_domain_only_with_secure_discovery(
    etcd_binary: Path,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    monkeypatch.chdir(tmp_path)
    authority = Authority(tmp_path, "authority")
    pair = authority.sign("of-the-domain", address=None, hosts=[DOMAIN])
    tls = ServerTls(cert=pair.cert, key=pair.key)
    scan = ["scan", "--prefix", "/no/", "--window", "0", "--cacert", str(authority.cert)]
    scan += ["--discovery-srv", DOMAIN, "--dial-timeout", "20s"]  # a busy machine needs over 2s
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary, tls=tls) as server:
        records = {TLS: [f"0 0 {server.client_port} localhost."]}
        with dns_server(records):
            assert main([*scan, "--insecure-discovery", "false"]) == 0
            assert main(scan) == 3

    stderr = capsys.readouterr().err
    assert f"not for localhost: use a name from the certificate: {DOMAIN}" in stderr


def test_missing_dnspython_names_the_variable_and_the_extra(tmp_path: Path) -> None:
    hidden = tmp_path / "dns.py"
    hidden.write_text("raise ImportError")
    command = [sys.executable, "-m", "lockdoctor", "scan", "--prefix", "/a"]
    path = f"{tmp_path}:{ROOT}"
    result = subprocess.run(
        command,
        env={"PYTHONPATH": path, "ETCDCTL_DISCOVERY_SRV": DOMAIN, "HOME": str(tmp_path)},
        cwd=tmp_path,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert result.returncode == 2
    assert "ETCDCTL_DISCOVERY_SRV: dnspython is not installed" in result.stderr
    assert format_install_hint("srv") in result.stderr
