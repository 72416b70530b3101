"""Certificates, keys and other secrets can come from a pipe, although a run reads them again."""

import os
import ssl
import threading
from contextlib import ExitStack
from pathlib import Path

import pytest

from lockdoctor.commands.serve.web_config import read_web_config, tls_context
from lockdoctor.config.file import read_config, read_history_setting
from lockdoctor.errors import ConfigError, FileRefusedError, InputError
from lockdoctor.etcd.connection.settings import SuppliedToken
from lockdoctor.etcd.connection.tls import TlsSettings
from lockdoctor.files.inputs import CERTIFICATE, MIB, PASSWORD, provide_path, read_bytes
from lockdoctor.files.safe_writes import require_own_file
from lockdoctor.history.database.paths import HISTORY
from tests.support.etcd.certificates import Authority


@pytest.fixture(params=["pipe", "fifo"])
def pipe(request, tmp_path):
    """Return a function that gives the path of a pipe whose writer writes once."""

    def create(content: bytes) -> Path:
        if request.param == "fifo":
            path = writer = tmp_path / f"fifo-{len(list(tmp_path.iterdir()))}"
            os.mkfifo(path)
        else:
            reader, writer = os.pipe()
            stack.callback(os.close, reader)
            path = Path(f"/dev/fd/{reader}")

        def write():
            with open(writer, "wb") as file:  # noqa: PTH123  # a path or a descriptor
                file.write(content)

        threading.Thread(target=write, daemon=True).start()
        return path

    with ExitStack() as stack:
        yield create


@pytest.fixture
def pems(tmp_path):
    """The content of a CA certificate, of a certificate that it signed, and of the key."""
    authority = Authority(tmp_path, "ca")
    pair = authority.sign("client")
    return [file.read_bytes() for file in (authority.cert, pair.cert, pair.key)]


def test_piped_client_files_serve_every_connection(pipe, pems):
    cacert, cert, key = map(pipe, pems)
    tls = TlsSettings(cacert=cacert, cert=cert, key=key)

    for _ in range(2):
        assert isinstance(tls.create_context(), ssl.SSLContext)
        assert [tls.read_roots(), *tls.read_client_pair()] == pems


def test_one_pipe_can_hold_the_certificate_and_its_key(pipe, pems):
    both = pipe(pems[1] + pems[2])

    assert isinstance(TlsSettings(cert=both, key=both).create_context(), ssl.SSLContext)


def test_empty_key_pipe_is_a_config_error(pipe, pems):
    with pytest.raises(ConfigError, match="--key"):
        TlsSettings(cert=pipe(pems[1]), key=pipe(b"")).create_context()


def test_piped_web_config_and_its_files_survive_a_reload(pipe, pems):
    ca, cert, key = map(pipe, pems)
    text = f"tls_server_config: {{cert_file: {cert}, key_file: {key}, client_ca_file: {ca}}}"
    file = pipe(text.encode())

    first, reloaded = read_web_config(file), read_web_config(file)

    assert reloaded == first
    assert len(tls_context(reloaded.tls).get_ca_certs()) == 1


def test_piped_token_and_password_are_remembered(pipe):
    token, password = SuppliedToken(file=pipe(b"abc\n")), pipe(b"secret")

    assert [token.read(), token.read()] == ["abc", "abc"]
    assert [read_bytes(password, PASSWORD), read_bytes(password, PASSWORD)] == [b"secret"] * 2


def test_fifo_is_read_only_once(tmp_path):
    os.mkfifo(fifo := tmp_path / "token")
    threading.Thread(target=fifo.write_text, args=["old"], daemon=True).start()
    token = SuppliedToken(file=fifo)
    assert token.read() == "old"

    # A FIFO keeps what was written for as long as any reader has it open.
    with os.fdopen(os.open(fifo, os.O_RDONLY | os.O_NONBLOCK)):
        fifo.write_text("new")

        assert token.read() == "old"


def test_piped_config_is_the_same_when_it_is_read_again(pipe):
    file = pipe(b'history = "/var/locks.db"')

    assert read_config(file).history == read_history_setting(file) == Path("/var/locks.db")


def test_content_that_does_not_fit_a_pipe_needs_a_file(pipe):
    with (
        pytest.raises(InputError, match="Use a file"),
        provide_path(pipe(b"x" * MIB * 2), CERTIFICATE),
    ):
        pass


def test_pipe_is_refused_as_a_history_by_what_it_is(pipe):
    path = pipe(b"")

    with pytest.raises(FileRefusedError, match="is a pipe"):
        require_own_file(path, HISTORY)
    path.read_bytes()  # let the writer finish
