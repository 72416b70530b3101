"""Tests for measuring a command's resource usage."""

import sys

import pytest

from tests.benchmarks.usage import BenchError, measured


def test_peak_memory_excludes_test_process_and_launcher() -> None:
    small = measured([sys.executable, "-c", "print('small')"])
    large = measured([sys.executable, "-c", "x = bytes(range(256)) * 400_000"])
    assert small.output == "small\n"
    assert small.peak_mb < 60
    assert 60 < large.peak_mb - small.peak_mb < 150


def test_cpu_time_counts_work_but_not_sleep() -> None:
    working = "import time\nwhile time.process_time() < 0.3: pass"
    waiting = "import time; time.sleep(1)"
    assert measured([sys.executable, "-c", working]).cpu_s >= 0.3
    idle = measured([sys.executable, "-c", waiting])
    assert idle.cpu_s < 1 <= idle.seconds


def test_unexpected_exit_status_raises_with_stderr() -> None:
    fails = [sys.executable, "-c", "import sys; sys.exit('no lease')"]
    with pytest.raises(BenchError, match="ended with 1: no lease"):
        measured(fails)
    assert measured(fails, statuses=(0, 1)).cpu_s > 0
