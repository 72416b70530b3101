"""Runs Debian's PgBouncer in transaction pooling mode in front of a test database."""

import contextlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from lockdoctor.etcd.local_server import reserve_port
from lockdoctor.files.history_location import DatabaseAddress
from tests.support.postgres_server import PASSWORD, PostgresServer, unprivileged
from tests.support.programs import installed


@contextlib.contextmanager
def pooled(postgres: PostgresServer, database: str) -> Iterator[DatabaseAddress]:
    """Yield a database's address behind a pool of two connections. Skip without PgBouncer."""
    program = installed("pgbouncer", "pgbouncer")
    port = reserve_port()
    directory = Path(tempfile.mkdtemp(prefix="lockdoctor-pgbouncer-"))
    settings = directory / "pgbouncer.ini"
    settings.write_text(
        f"""[databases]
{database} = host=127.0.0.1 port={postgres.port} user=ops password='{PASSWORD}'
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = 2
"""
    )
    user = None if os.getuid() else unprivileged()  # it refuses root
    if user:
        directory.chmod(0o755)
    with subprocess.Popen([program, settings], user=user, stderr=subprocess.PIPE) as process:
        try:
            assert process.stderr is not None
            assert any(b"process up" in line for line in process.stderr)
            yield DatabaseAddress(f"postgresql://ops@127.0.0.1:{port}/{database}")
        finally:
            process.kill()
            shutil.rmtree(directory)
