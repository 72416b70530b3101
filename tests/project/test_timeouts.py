"""No test outlives its timeout, and a failed one leaves no process behind."""

import signal
import subprocess

import pytest

from tests.support.child_processes import children_killed_on_failure


@pytest.mark.timeout(60)
def test_timeout_kills_the_child_that_a_test_waits_for_and_its_descendants() -> None:
    script = 'trap "" TERM; sleep 600 & echo ready; wait'
    child = subprocess.Popen(["sh", "-c", script], stdout=subprocess.PIPE)
    with child:
        assert child.stdout.readline() == b"ready\n"

        with pytest.raises(pytest.fail.Exception, match="Timeout"):
            signal.raise_signal(signal.SIGALRM)

        assert child.stdout.read() == b""  # `sleep` has closed the pipe too
    assert child.returncode == -signal.SIGKILL


def test_failure_kills_a_child_and_success_does_not() -> None:
    with children_killed_on_failure():
        kept = subprocess.Popen(["sleep", "600"])
    kept.terminate()
    assert kept.wait() == -signal.SIGTERM

    with pytest.raises(ZeroDivisionError), children_killed_on_failure():  # noqa: PT012
        killed = subprocess.Popen(["sleep", "600"])
        raise ZeroDivisionError
    assert killed.wait() == -signal.SIGKILL
