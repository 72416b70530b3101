"""`--source` on a checkout in another language names the line, even without the lint extra."""

import subprocess
import sys

import pytest

from tests.support.lock_clients import python_lock

pytestmark = [pytest.mark.etcd, pytest.mark.slow]

WITHOUT_THE_EXTRA = """
import sys
sys.modules["tree_sitter"] = None
from lockdoctor.cli.main import main
sys.exit(main(sys.argv[1:]))
"""


def test_show_names_the_line_of_a_python_lock_without_tree_sitter(etcd, tmp_path):
    (tmp_path / "reports.py").write_text('import etcd3\nlock = client.lock("mentioned")\n')
    flags = ["--source=.", "--no-history", "--endpoints", etcd.endpoint]
    command = [sys.executable, "-c", WITHOUT_THE_EXTRA, "show", "/locks/mentioned", *flags]

    with python_lock(etcd.address, "mentioned", ttl=6) as holder:
        holder.wait_for("locked")
        shown = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)

    assert 'reports.py:2  mentions the end of this name, "mentioned"' in shown.stdout
    assert "client.lock" not in shown.stdout
    assert "`lint` extra" in shown.stderr
