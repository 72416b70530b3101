"""The cost of looking for lease IDs in a large Python heap. With -s, it prints the figures."""

import re
import subprocess
import sys

import pytest

from tests.benchmarks.usage import measured
from tests.support.commands.scan import PROGRAM
from tests.support.etcd.servers import EtcdServer

pytestmark = [
    pytest.mark.etcd,
    pytest.mark.benchmark,
    pytest.mark.timeout(300),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
]

LOCK_COUNT = 12
MAX_ADDED_CPU_S = 5
MAX_PEAK_MB = 200

HOLDER = """
import base64, json, random, sys, urllib.request

def call(path, **request):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    opener.open(f"{sys.argv[1]}/v3/{path}", json.dumps(request).encode()).read()

random.seed(1)
# Each ID has its own middle digit, which is the worst case.
leases = [random.getrandbits(63) for _ in range(int(sys.argv[2]) + 1)]
for number, lease in enumerate(leases):
    call("lease/grant", ID=lease, TTL=600)
    call("kv/put", key=base64.b64encode(b"/locks/%d" % number).decode(), lease=lease)
# One ID is gone, so that the search cannot end early.
del leases[0], lease
rows = []
while int(open("/proc/self/statm").read().split()[1]) * 4096 < 1e9:
    ids = (random.getrandbits(63) for _ in range(100_000))
    rows += ({"id": number, "name": f"volume-{number}", "size": number / 7} for number in ids)
print(flush=True)
input()
"""


def test_twelve_locks_in_a_heap_of_1_gb_cost_at_most_5s(etcd_binary, tmp_path):
    with EtcdServer(tmp_path / "etcd", binary=etcd_binary) as etcd:
        holder = [sys.executable, "-c", HOLDER, etcd.endpoint, str(LOCK_COUNT - 1)]
        scan = [*PROGRAM, "scan", "/locks/", f"--endpoints={etcd.endpoint}", "--no-history"]
        scan += ["--window=0", "--max-hold=1s"]
        with subprocess.Popen(holder, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
            process.stdout.readline()
            plain = measured(scan, statuses=(0, 1, 3))
            searching = measured([*scan, f"--pid={process.pid}"], statuses=(0, 1, 3))
            process.kill()

    added_s = searching.cpu_s - plain.cpu_s
    print(f"added CPU time: {added_s:.1f}s, peak memory: {searching.peak_mb:.0f} MB")  # noqa: T201
    assert re.search(rf"Candidates:.*\(pid\s+{process.pid},", searching.output), searching.output
    assert "Not read" not in searching.output
    assert added_s <= MAX_ADDED_CPU_S
    assert searching.peak_mb < MAX_PEAK_MB
