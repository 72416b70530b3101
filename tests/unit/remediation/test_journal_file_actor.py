"""The user, host and PID that a journal entry records."""

import os
import pwd
import socket

import pytest

from lockdoctor.remediation.journal_file import identify_actor
from lockdoctor.remediation.plan.journal_entry import Actor


def test_actor_comes_from_the_uid_and_names_the_sudo_user() -> None:
    name = pwd.getpwuid(os.getuid()).pw_name
    here = Actor(user=name, host=socket.gethostname(), pid=os.getpid())

    assert identify_actor({"USER": "somebody"}) == here
    assert identify_actor({"SUDO_USER": "ops"}).user == f"{name} (sudo by ops)"


def test_user_without_passwd_entry_is_recorded_by_uid(monkeypatch: pytest.MonkeyPatch) -> None:
    """This is common in containers."""
    monkeypatch.setattr(os, "getuid", lambda: 4_000_000)

    assert identify_actor({}).user == "uid 4000000"
