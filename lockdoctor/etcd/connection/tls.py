"""TLS settings: the CAs to trust, the client certificate, and how to verify servers."""

import os
import ssl
from dataclasses import dataclass

from lockdoctor.errors import ConfigError
from lockdoctor.etcd.connection.certificate import Validity, read_validity
from lockdoctor.files.inputs import CERTIFICATE, PRIVATE_KEY, provide_path, read_bytes, read_text

type PathName = str | os.PathLike[str]

SYSTEM_ROOTS = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/pki/tls/cacert.pem",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
"""
Where Linux distributions keep their CA bundle. By default, gRPC would use its own list.

Source: Go's crypto/x509/root_linux.go, so that lockdoctor trusts what etcdctl trusts.
"""


def find_system_roots() -> str | None:
    """Return the path of the system's CA bundle, or None if there is none."""
    default = ssl.get_default_verify_paths().cafile
    return next(
        (path for path in (default, *SYSTEM_ROOTS) if path and os.access(path, os.R_OK)), None
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class TlsSettings:
    """The TLS settings: which CAs to trust, the client certificate, and how to verify servers."""

    cacert: PathName | None = None
    """The CA bundle. None uses the system's."""
    cert: PathName | None = None
    key: PathName | None = None
    server_name: str | None = None
    """The name that the server's certificate must have. None uses the endpoint's host."""
    insecure_skip_tls_verify: bool = False
    """True accepts any certificate, as etcdctl does."""
    insecure_transport: bool = True
    """False uses TLS for endpoints without a scheme, even without a TLS file."""

    @property
    def uses_tls(self) -> bool:
        """
        Return whether an endpoint without a scheme uses TLS.

        Source: newTLSConfig in etcd's client/v3/config.go, 3.6.
        """
        named = self.cacert or self.cert or self.key or self.server_name
        return bool(named or self.insecure_skip_tls_verify or not self.insecure_transport)

    def expected_name(self, host: str) -> str:
        """Return the name that this host's certificate must have."""
        return self.server_name or host

    def read_roots(self) -> bytes | None:
        """Read the CA bundle. Return None if none is configured and the system has none."""
        if self.cacert is not None:
            return _read_pem(self.cacert)
        bundle = find_system_roots()
        return _read_pem(bundle) if bundle else None

    def read_client_pair(self) -> tuple[bytes, bytes] | tuple[None, None]:
        """
        Read the client certificate and its key. Return (None, None) if neither is configured.

        Raises:
            ConfigError: Only one of them is configured, or one cannot be read.
        """
        if self.cert is None and self.key is None:
            return None, None
        if self.cert is None or self.key is None:
            raise ConfigError("A client certificate needs its key. Pass both --cert and --key.")
        return read_bytes(self.cert, CERTIFICATE), read_bytes(self.key, PRIVATE_KEY)

    def read_client_validity(self) -> Validity | None:
        """Return when the client certificate is valid; None without one."""
        certificate, _ = self.read_client_pair()
        return read_validity(certificate) if certificate else None

    def create_context(self) -> ssl.SSLContext:
        """Build an `ssl.SSLContext` from these settings. Raises ConfigError for a bad file."""
        context = ssl.create_default_context()
        # By default, Python has stricter checks for certificates than gRPC and Go.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        roots = self.read_roots()
        if roots is not None:
            self._load_roots(context, roots)
        if self.read_client_pair() != (None, None):
            self._load_client_certificate(context)
        if self.insecure_skip_tls_verify:
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
        return context

    def _load_roots(self, context: ssl.SSLContext, roots: bytes) -> None:
        try:
            context.load_verify_locations(cadata=roots.decode("ascii"))
        except (ssl.SSLError, ValueError) as error:
            raise ConfigError(
                f"The CA certificate {self.cacert} contains no PEM certificates. Check --cacert."
            ) from error

    def _load_client_certificate(self, context: ssl.SSLContext) -> None:
        try:
            load_key_pair(context, str(self.cert), str(self.key))
        except OSError as error:  # SSLError is one
            raise ConfigError(
                f"{self.cert} and {self.key} are not a PEM certificate and its unencrypted "
                "key. Check --cert and --key."
            ) from error


def load_key_pair(context: ssl.SSLContext, cert: PathName, key: PathName) -> None:
    """
    Load a certificate and its key, from files or pipes.

    Raises:
        InputError: One of them cannot be read.
        OSError: They are not a PEM certificate and its unencrypted key.
    """
    with provide_path(cert, CERTIFICATE) as cert_path, provide_path(key, PRIVATE_KEY) as key_path:
        # Without a password callback, OpenSSL would prompt for an encrypted key's password.
        context.load_cert_chain(cert_path, key_path, password=lambda: b"")


def _read_pem(file: PathName) -> bytes:
    """Read a CA bundle as ASCII. Python's ssl refuses anything else, even in a comment."""
    return read_text(file, CERTIFICATE).encode("ascii", errors="ignore")
