"""A check of every team's locks mails steps that cover only the team with the stuck locks."""

import pytest

from lockdoctor.output.messages.suggested_commands import common_directory
from tests.support.commands.incident import open_incident


@pytest.mark.parametrize(
    ("scanned", "names", "directory"),
    [
        ("/", "/payments/invoices/71 /payments/invoices/72", "/payments/invoices/"),
        ("/", "/payments/71/invoice /payments/72/invoice", "/payments/"),
        ("/payments/7", "/payments/71 /payments/72", "/payments/7"),
    ],
)
def test_steps_name_the_common_directory(tmp_path, capfd, scanned, names, directory):
    with open_incident(tmp_path, capfd) as incident:
        incident.lock("/search/index")
        for name in names.split():
            incident.lock(name), incident.lock(name)
        mails = ""
        for _ in range(3):
            mails += incident.run(f"check {scanned} --changes")
            incident.cluster.clock.advance(600)

    lines = [line.strip() for line in mails.splitlines()]
    assert f"List them: lockdoctor scan {directory}" in lines
    assert f"Free what is stuck (asks): lockdoctor revoke --prefix {directory}" in lines


@pytest.mark.parametrize(
    ("names", "directory"),
    [
        ("/a/b/1", "/a/b/"),
        ("/a/b/1 /a/bc/1", "/a/"),
        ("/a/b/1 /a/b", "/a/"),
        ("/a/1 /b/1", "/"),
        ("/a /b", "/"),
        ("a/1 b/1", ""),
        ("job-1 job-2", ""),
    ],
)
def test_common_directory(names, directory):
    assert common_directory(names.encode().split()) == directory.encode()
