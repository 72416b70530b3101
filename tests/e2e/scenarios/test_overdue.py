"""An etcd that cannot expire leases, because its token provider cannot act as root."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.x509 import load_pem_x509_certificate

from tests.support.commands.scan import scan
from tests.support.etcd.certificates import Authority
from tests.support.etcd.servers import EtcdServer, ServerTls
from tests.support.lock_clients import eventually

pytestmark = [pytest.mark.etcd, pytest.mark.slow, pytest.mark.timeout(120)]

PREFIX = b"/my-lock/"


@pytest.fixture
def root(tmp_path: Path) -> Iterator[tuple[EtcdServer, list[str]]]:
    """
    An etcd that can verify JWTs but not sign them, and the flags to connect as root.

    With this setup, etcd 3.4 and 3.5 deny their own request to revoke an expired lease that has
    keys (etcd-io/etcd#14616). Root authenticates with a certificate, which needs no token.
    """
    authority = Authority(tmp_path, "authority")
    server, pair = authority.sign("server"), authority.sign("root")
    public = tmp_path / "public.pem"
    key = load_pem_x509_certificate(server.cert.read_bytes()).public_key()
    public.write_bytes(
        key.public_bytes(
            serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
        )
    )
    tls = ServerTls(cert=server.cert, key=server.key, client_ca=authority.cert)
    tokens = ["--auth-token", f"jwt,pub-key={public},sign-method=ES256"]
    with EtcdServer(tmp_path / "etcd", tls=tls, flags=tokens) as etcd:
        yield etcd, [f"--cacert={authority.cert}", f"--cert={pair.cert}", f"--key={pair.key}"]


def test_lease_that_etcd_fails_to_expire_is_overdue(
    root: tuple[EtcdServer, list[str]], etcdctl: Path
) -> None:
    server, flags = root

    def run_etcdctl(*args: str) -> str:
        command = [str(etcdctl), "--endpoints", server.endpoint, *flags, *args]
        done = subprocess.run(command, check=True, capture_output=True, text=True, timeout=30)
        return done.stdout

    for args in ("user add root:secret", "user grant-role root root", "auth enable"):
        run_etcdctl(*args.split())
    lease = run_etcdctl("lease", "grant", "2").split()[1]
    run_etcdctl("put", f"--lease={lease}", f"/my-lock/orders/{lease.lstrip('0')}", "")
    ttl_match = eventually(
        lambda: re.search(
            r"already expired|remaining\(-[2-9]s\)", run_etcdctl("lease", "timetolive", lease)
        ),
        within_s=20,
    )
    if ttl_match and ttl_match[0] == "already expired":
        pytest.skip("this etcd ends leases all the same")
    result = scan(server.endpoint, PREFIX, *flags)

    assert (result.status, result.findings) == (1, ["overdue"])
    finding = result.finding("overdue")
    assert (finding["lease"], finding["confidence"]) == (lease, "proven")
    assert finding["evidence"][0]["for_s"] >= 5

    run_etcdctl("lease", "revoke", lease)
    after = scan(server.endpoint, PREFIX, "--window=0", *flags)

    assert (after.status, after.verdicts) == (0, {})
