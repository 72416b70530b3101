"""A scan on a terminal while etcd hangs and restarts."""

import time
from pathlib import Path

import pytest

from tests.e2e.real_life.checks import faults_of
from tests.e2e.real_life.runs import MAX_RUN_S, PROGRAM, Run, variables
from tests.e2e.real_life.scene import LEAKED, PREFIX, open_scene
from tests.support.terminal import ForegroundProcess

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.slow]

HANGS_S = 1.0


def test_scan_completes_after_etcd_hangs_and_restarts(etcd_binary: Path) -> None:
    args = ("scan", PREFIX, "--format=json")
    with open_scene(etcd_binary, ttl_s=5) as scene:
        environ = variables(scene, scene.address)
        with ForegroundProcess([PROGRAM, *args], environ=environ) as running:
            running.wait_for(LEAKED)
            scene.server.freeze()
            time.sleep(HANGS_S)
            scene.server.thaw()
            scene.server.kill()  # etcd 3.7 takes 7s to shut down, longer than a scan waits
            scene.server.start()
            printed = running.read_to_end(within_s=MAX_RUN_S)
        status = running.process.returncode
        run = Run(words=args, cut=None, status=status, printed=printed, calls=frozenset())
        faults = faults_of(run, scene)
    assert not faults, "\n".join(faults)
