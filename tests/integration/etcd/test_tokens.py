"""Authentication with a supplied JWT, issued by etcd or signed externally."""

import asyncio
import base64
import json
import os
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from lockdoctor.cli.main import main
from lockdoctor.core.locks.actions import WriteOutcome
from lockdoctor.core.locks.leases import LeaseId, LeaseNotFound, LeaseSample
from lockdoctor.errors import AccessDeniedError, ConfigError
from lockdoctor.etcd.connection.settings import SuppliedToken
from lockdoctor.etcd.protos import rpc
from lockdoctor.etcd.writer import EtcdWriter
from lockdoctor.runtime.clock import SystemClock
from tests.support.etcd.connections import connected, writing
from tests.support.etcd.servers import EtcdServer
from tests.support.eventually import run

pytestmark = pytest.mark.etcd

ALLOWED_PREFIX = b"/may/"
SECRETS = {"root": "root-secret", "reader": "reader-secret"}
SHORT_S, LONG_S = 3, 600


class Signer:
    """An RSA key pair on disk that signs tokens."""

    def __init__(self, directory: Path, name: str) -> None:
        """Generate the key pair."""
        self._key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.private, self.public = directory / f"{name}.key", directory / f"{name}.pub"
        self.private.write_bytes(
            self._key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.TraditionalOpenSSL,
                serialization.NoEncryption(),
            )
        )
        self.public.write_bytes(
            self._key.public_key().public_bytes(
                serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
            )
        )

    def token(self, user: str, revision: int, life_s: float = LONG_S) -> str:
        """Sign the claims that etcd would. Source: server/auth/jwt.go in etcd."""
        claims = {"username": user, "revision": revision, "exp": int(time.time() + life_s)}
        body = ".".join(
            _base64url(json.dumps(part)) for part in ({"alg": "RS256", "typ": "JWT"}, claims)
        )
        signature = self._key.sign(body.encode(), padding.PKCS1v15(), hashes.SHA256())
        return f"{body}.{_base64url(signature)}"


def _base64url(part: str | bytes) -> str:
    raw = part.encode() if isinstance(part, str) else part
    return base64.urlsafe_b64encode(raw).rstrip(b"=").decode()


@pytest.fixture(scope="module")
def signer(tmp_path_factory: pytest.TempPathFactory) -> Signer:
    """The key pair that the cluster trusts."""
    return Signer(tmp_path_factory.mktemp("keys"), "cluster")


@pytest.fixture(scope="module")
def signing(
    etcd_binary: Path, signer: Signer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """A server that issues its own JWTs, valid for a few seconds."""
    token_option = (
        f"jwt,pub-key={signer.public},priv-key={signer.private},sign-method=RS256,ttl={SHORT_S}s"
    )
    directory = tmp_path_factory.mktemp("signing")
    with EtcdServer(directory, binary=etcd_binary, flags=["--auth-token", token_option]) as server:
        run(_enable_auth(server))
        yield server


@pytest.fixture(scope="module")
def verifying(
    etcd_binary: Path, signer: Signer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[EtcdServer]:
    """A server that has only the public key and cannot issue tokens."""
    token_option = f"jwt,pub-key={signer.public},sign-method=RS256"
    directory = tmp_path_factory.mktemp("verifying")
    with EtcdServer(directory, binary=etcd_binary, flags=["--auth-token", token_option]) as server:
        run(_enable_auth(server))
        yield server


async def _enable_auth(server: EtcdServer) -> None:
    async with writing(server.address) as writer:
        await writer.put(ALLOWED_PREFIX + b"see", lease_id=await writer.grant(LONG_S))
        await writer.allow("root", SECRETS["root"], None)
        await writer.allow("reader", SECRETS["reader"], ALLOWED_PREFIX)
        await writer.demand_users()


async def _issued(server: EtcdServer, user: str) -> str:
    async with writing(server.address) as writer:
        request = rpc.AuthenticateRequest(name=user, password=SECRETS[user])
        return str((await writer.auth.Authenticate(request)).token)


def _revision(token: str) -> int:
    claims = token.split(".")[1]
    return int(json.loads(base64.urlsafe_b64decode(claims + "=" * (-len(claims) % 4)))["revision"])


@pytest.fixture(scope="module")
def revision(signing: EtcdServer) -> int:
    """The auth revision, which is equal on both servers because they have the same users."""
    return _revision(run(_issued(signing, "root")))


async def assert_can_read(server: EtcdServer, **settings: Any) -> None:
    async with connected(server.endpoint, **settings) as cluster:
        (key,) = (await cluster.keys(ALLOWED_PREFIX)).keys
        ids = [key.lease_id] * 50
        samples = [r async for r in cluster.read_leases(ids, with_keys=True)]
        assert sum(isinstance(sample, LeaseSample) for sample in samples) == 50
        assert cluster.notes == []


def test_etcd_issued_token_works_with_any_line_ending(signing: EtcdServer, tmp_path: Path) -> None:
    file = tmp_path / "token"
    for end in ("", "\n", "\r\n"):
        file.write_text(run(_issued(signing, "reader")) + end, newline="")
        run(assert_can_read(signing, token=SuppliedToken(file=file)))
    run(assert_can_read(signing, token=SuppliedToken(token=run(_issued(signing, "reader")))))


def test_verify_only_cluster_accepts_a_signed_token_but_no_password(
    verifying: EtcdServer, signer: Signer, revision: int, tmp_path: Path
) -> None:
    file = tmp_path / "token"
    file.write_text(signer.token("reader", revision))
    run(assert_can_read(verifying, token=SuppliedToken(file=file)))

    with pytest.raises(AccessDeniedError, match="cannot issue a token") as caught:
        run(assert_can_read(verifying, user="reader", password=SECRETS["reader"]))
    assert SECRETS["reader"] not in str(caught.value)


@pytest.mark.slow
def test_expired_token_is_reloaded_from_its_file(
    verifying: EtcdServer, signer: Signer, revision: int, tmp_path: Path
) -> None:
    file = tmp_path / "token"

    async def expire_and_replace() -> None:
        await asyncio.sleep(SHORT_S + 1)  # the server's clock cannot be faked
        file.write_text(signer.token("root", revision, SHORT_S))

    async def scenario() -> None:
        file.write_text(signer.token("root", revision, SHORT_S))
        async with connected(verifying.endpoint, token=SuppliedToken(file=file)) as cluster:
            await expire_and_replace()
            assert len((await cluster.keys(ALLOWED_PREFIX)).keys) == 1
            await expire_and_replace()
            ids = map(LeaseId, range(1, 50))
            samples = [sample async for sample in cluster.read_leases(ids, with_keys=True)]
            assert sum(isinstance(sample, LeaseNotFound) for sample in samples) == 49
            key_writer = EtcdWriter(cluster.connection, SystemClock())
            lease_id = await key_writer.grant(60)
            await expire_and_replace()
            assert (await key_writer.revoke(lease_id)).outcome is WriteOutcome.DONE

    run(scenario())


def test_rejected_token_error_names_its_source_and_hides_the_token(
    verifying: EtcdServer, signer: Signer, revision: int, tmp_path: Path
) -> None:
    stranger = Signer(tmp_path, "stranger")
    refused = {
        "expired": signer.token("reader", revision, -SHORT_S),
        "stranger": stranger.token("reader", revision),
        "old": signer.token("reader", revision - 1),
    }
    for name, token in refused.items():
        file = tmp_path / name
        file.write_text(token)
        with pytest.raises(AccessDeniedError, match="Write a new token to the file") as caught:
            run(assert_can_read(verifying, token=SuppliedToken(file=file)))
        assert str(file) in str(caught.value)
        assert token not in str(caught.value)

    with pytest.raises(AccessDeniedError, match="the token in ETCDCTL_AUTH_JWT_TOKEN"):
        run(assert_can_read(verifying, token=SuppliedToken(token=refused["expired"])))


def test_valid_token_without_permission_is_a_permission_error(
    verifying: EtcdServer, signer: Signer, revision: int
) -> None:

    async def scenario() -> None:
        token = SuppliedToken(token=signer.token("reader", revision))
        async with connected(verifying.endpoint, token=token) as cluster:
            with pytest.raises(AccessDeniedError, match="permi"):
                await cluster.keys(b"/other/")

    run(scenario())


def test_token_is_ignored_when_auth_is_disabled(etcd: EtcdServer, prefix: bytes) -> None:

    async def scenario() -> None:
        async with connected(etcd.endpoint, token=SuppliedToken(token="any")) as cluster:
            assert (await cluster.keys(prefix)).keys == ()

    run(scenario())


@pytest.mark.parametrize("content", [None, b"", b"\n", b"two words", b"tok\xc3\xa9n", b"\xff"])
def test_invalid_token_file_is_named_without_showing_its_content(
    content: bytes | None, tmp_path: Path
) -> None:
    file = tmp_path / "token"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(ConfigError, match="token file") as caught:
        SuppliedToken(file=file).read()

    assert str(file) in str(caught.value)
    assert "two words" not in str(caught.value)


def test_scan_takes_a_token_from_the_flag_or_variable_and_never_prints_it(
    verifying: EtcdServer,
    signer: Signer,
    revision: int,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """ETCDCTL_AUTH_JWT_TOKEN takes precedence over ETCDCTL_USER."""
    monkeypatch.chdir(tmp_path)
    token = signer.token("reader", revision)
    file = tmp_path / "token"
    file.write_text(token)
    scan = ["scan", "--prefix", "/may/", "--window", "0", "--endpoints", verifying.endpoint]
    assert main([*scan, "--auth-token-file", str(file)]) == 0

    monkeypatch.setenv("ETCDCTL_AUTH_JWT_TOKEN", token)
    monkeypatch.setenv("ETCDCTL_USER", "reader:wrong")
    assert main(scan) == 0

    monkeypatch.setenv("ETCDCTL_AUTH_JWT_TOKEN", token[:-2])
    os.environ["LOCKDOCTOR_DEBUG"] = "1"
    assert main(scan) == 3
    out, err = capsys.readouterr()
    assert "etcd rejected the token in ETCDCTL_AUTH_JWT_TOKEN" in err
    assert token[:-2] not in out + err
