"""The demo's temporary etcd cleans up after itself."""

from pathlib import Path

import pytest

from lockdoctor.errors import DemoError
from lockdoctor.etcd.local_server import temporary_etcd

pytestmark = pytest.mark.etcd


@pytest.mark.usefixtures("etcd_binary")
def test_server_and_directory_are_removed_on_exit() -> None:
    with temporary_etcd() as server:
        assert server.is_running
        assert server.directory.is_dir()

    assert not server.is_running
    assert not server.directory.exists()


@pytest.mark.usefixtures("etcd_binary")
def test_server_and_directory_are_removed_on_interrupt() -> None:
    with pytest.raises(KeyboardInterrupt), temporary_etcd() as server:
        raise KeyboardInterrupt

    assert not server.is_running
    assert not server.directory.exists()


def test_missing_etcd_binary_leaves_no_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    monkeypatch.setenv("LOCKDOCTOR_ETCD", str(tmp_path / "no-etcd"))

    with pytest.raises(DemoError, match="LOCKDOCTOR_ETCD"), temporary_etcd():
        pass

    assert list(tmp_path.iterdir()) == []
