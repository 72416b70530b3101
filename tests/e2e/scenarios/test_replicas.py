"""Three replicas of a real Go service have one session each, and wait for each other's locks."""

import itertools
import json
import re
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.e2e.real_clients.account import Account
from tests.e2e.verdict_table.printed import find_asked_lock, list_commands, read_findings
from tests.support.etcd.servers import EtcdServer
from tests.support.go_programs import SOURCES, build
from tests.support.lock_clients import LockClientProcess

pytestmark = [pytest.mark.etcd, pytest.mark.go, pytest.mark.timeout(300)]

WARNING_S = 5
CONFIG = f'[[prefix]]\nprefix = "/shop/"\nsuspect_after = "{WARNING_S}s"\n'
DECLARED_JOBS = '[[lock]]\npattern = "/shop/export/*"\nmax_hold = "90m"\n'

EVERY_CHANGE = (2, "1h", True)
DEPLOYMENTS = [
    pytest.param(*values, marks=[] if values == EVERY_CHANGE else [pytest.mark.slow])
    for values in itertools.product((1, 2, 3), ("1h", "4s"), (True, False))
]


def read_holders(etcdctl: Path, endpoint: str, names: list[str]) -> dict[str, tuple[int, int]]:
    """Return the lease and the create revision of each queue's first key."""
    holders = {}
    for name in names:
        args = ("get", "--prefix", f"{name}/", "--sort-by=CREATE", "--order=ASCEND", "-w", "json")
        answer = json.loads(subprocess.check_output([etcdctl, f"--endpoints={endpoint}", *args]))
        for key in answer.get("kvs", [])[:1]:
            holders[name] = key["lease"], key["create_revision"]
    return holders


def confirm_leak(lock: str, screen: str) -> str:
    """Answer a prompt, which asks for the diagnosis if the lock is in a cycle."""
    return "leak" if re.search(r"type (deadlock or )?leak", screen) else lock


def free_leaks(user: Account, scan: str, leaks: list[str]) -> list[list[str]]:
    """Paste `revoke`, and scan again while it says so. Return what each run asks about."""
    asked = []

    def answer(screen: str) -> str:
        asked.append(lock := find_asked_lock(screen))
        return confirm_leak(lock, screen) if lock in leaks else ""

    steps = [step for step in list_commands(scan) if step.startswith("lockdoctor revoke")]
    if not steps:
        return []
    (step,) = steps
    revoked = user.paste(step, answer).stdout
    if "Scan again." not in " ".join(revoked.split()):
        return [asked]
    (check,) = (step for step in list_commands(revoked) if step.startswith("lockdoctor scan"))
    return [asked, *free_leaks(user, user.paste(check).stdout, leaks)]


@pytest.mark.usefixtures("lockclient")
@pytest.mark.parametrize(("leak_count", "patience", "elects"), DEPLOYMENTS)
def test_pasted_steps_free_each_leak_and_spare_every_job_leader_and_session(
    etcd_binary, etcdctl, tmp_path, leak_count, patience, elects
):
    kept = [f"{'wallet' if number < leak_count else 'export'}/{number}" for number in range(3)]
    leaks, jobs = (
        [f"/shop/{name}" for name in part] for part in (kept[:leak_count], kept[leak_count:])
    )
    # The simulation has every combination. Here, a service with an election declares its jobs.
    (tmp_path / "lockdoctor.toml").write_text(CONFIG + DECLARED_JOBS * elects)
    with ExitStack() as stack:
        etcd = stack.enter_context(EtcdServer(tmp_path / "etcd", binary=etcd_binary))
        flags = [f"-endpoint={etcd.endpoint}", f"-locks={','.join(kept)}", f"-patience={patience}"]
        command = [str(build("replicas")), *flags, f"-elects={elects}"]
        replicas = [
            stack.enter_context(LockClientProcess([*command, f"-keeps={name}"], read=json.loads))
            for name in kept
        ]
        variables = {"ETCDCTL_ENDPOINTS": etcd.endpoint, "LOCKDOCTOR_CONFIG": "lockdoctor.toml"}
        user = Account(tmp_path, Path(sys.executable).parent, variables, as_user=())
        for replica in replicas:
            replica.wait_for("served", 6)
        for replica in replicas:
            replica.go_on()
            replica.wait_for("kept")
        before = read_holders(etcdctl, etcd.endpoint, [*leaks, *jobs, "/election"])

        mails = user.paste("lockdoctor check --changes | cat").stdout
        time.sleep(WARNING_S)
        mails += user.paste("lockdoctor check --changes | cat").stdout
        scan = user.paste("lockdoctor scan /shop/").stdout
        source = user.paste(f"lockdoctor scan /shop/ --source {SOURCES / 'replicas'} | cat").stdout
        runs = free_leaks(user, scan, leaks)
        after = read_holders(etcdctl, etcd.endpoint, list(before))
        leases = subprocess.check_output([etcdctl, f"--endpoints={etcd.endpoint}", "lease", "list"])

    transcript = "\n".join(f"$ {run.args[0]}\n{run.stdout}" for run in user.transcript)
    print(transcript)  # noqa: T201  # pytest shows this after a failure
    assert ("May be deadlocked" in " ".join(scan.split())) == (patience == "1h")
    assert read_findings(scan).keys() == {*leaks, *jobs}
    if elects:  # a declared job is asked about last, if at all
        assert all(asked == sorted(asked, key=jobs.__contains__) for asked in runs)
    for leak in leaks:
        # The first indented line after a row is that row's, or one that it shares.
        assert re.search(
            rf"^{leak} .*\n(?:/.*\n)*  .*\bcharge \(\S*main.go:\d+\) can", source, re.MULTILINE
        )
        assert re.search(rf"{leak} (is )?(likely )?(blocking|leaked|suspect)", mails)
    assert [name for name in before if after.get(name) != before[name]] == leaks
    assert leases.startswith(b"found 3 leases")
