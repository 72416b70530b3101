"""The dates of a PEM certificate, compared with those that the cryptography package reads."""

import base64
import tempfile
from pathlib import Path

from cryptography import x509
from hypothesis import example, given
from hypothesis import strategies as st

from lockdoctor.etcd.connection.certificate import read_validity
from tests.support.etcd.certificates import Authority


@given(st.integers(-15_000, 30_000), st.integers(1, 30_000))
@example(-15_000, 30_000)  # from the last century to after 2049, when the format of a time changes
def test_dates_are_those_of_the_first_certificate_in_the_file(first_day, days):
    with tempfile.TemporaryDirectory() as directory:
        authority = Authority(Path(directory), "ca")
        pem = authority.sign("client", days=(first_day, first_day + days)).cert.read_bytes()
        chain = b"subject=client\n" + pem + authority.cert.read_bytes()
    expected = x509.load_pem_x509_certificate(pem)

    assert read_validity(chain) == (
        expected.not_valid_before_utc.timestamp(),
        expected.not_valid_after_utc.timestamp(),
    )


@given(st.binary(max_size=40))
def test_anything_else_has_no_dates(content):
    pem = b"-----BEGIN CERTIFICATE-----\n%b\n-----END CERTIFICATE-----" % base64.b64encode(content)

    assert read_validity(content) is read_validity(pem) is None
