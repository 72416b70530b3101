"""--etcd-log reads etcd's log in its common formats, or says why it cannot."""

import asyncio
import contextlib
import gzip
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from hypothesis import given

from lockdoctor.processes.addresses.client_addresses import Recording
from lockdoctor.processes.addresses.etcd_log import EtcdLog
from tests.support.etcd.servers import EtcdServer
from tests.support.lock_clients import eventually
from tests.support.paths import CAPTURES
from tests.support.processes.inputs import LOG
from tests.support.processes.mutations import mutated

TRUTH = json.loads((CAPTURES / "truth.json").read_text()).values()
CLIENTS = {(int(client["lease"], 16), client["address"]) for client in TRUTH}
TIME = "2026-01-02T03:04:05.123456789Z"


def per_line(change):
    return "".join(f"{change(line)}\n" for line in LOG.splitlines()).encode()


def console(line):
    entry = json.loads(line)
    head = [entry.pop(field) for field in ("ts", "level", "caller", "msg")]
    return "\t".join([*head, json.dumps(entry)])


def bracketed(line):
    entry = json.loads(line)
    return (
        f'[{TIME}] [DEBUG] [interceptor.go:182] ["request stats"] [remote={entry["remote"]}]'
        f' ["request content"={json.dumps(entry["request content"])}]'
    )


def capnslog(line):
    entry = json.loads(line)
    return (
        f"2026-01-02 03:04:05.123456 D | etcdserver/api/v3rpc: time spent = 1ms, remote ="
        f" {entry['remote']}, response size = 1, request content = {entry['request content']}"
    )


FORMS = {
    "plain": LOG.encode(),
    "gzip": gzip.compress(LOG.encode()),
    "UTF-16": LOG.replace("\n", "\r\n").encode("utf-16"),
    "truncated": (LOG + LOG[:700]).encode(),
    "journalctl": per_line(lambda line: f"Jan 02 03:04:05 node-1 etcd[812]: {line}"),
    "journalctl -o json": per_line(lambda line: json.dumps({"MESSAGE": line})),
    "kubectl --timestamps": per_line(lambda line: f"{TIME} {line}"),
    "CRI": per_line(lambda line: f"{TIME} stderr P {line[:200]}\n{TIME} stderr F {line[200:]}"),
    "Docker": per_line(lambda line: json.dumps({"log": f"{line}\n", "stream": "stderr"})),
    "embedded, console": per_line(console),
    "embedded, bracketed": per_line(bracketed),
    "embedded, renamed fields": LOG.replace('"msg"', '"message"').encode(),
    "3.4": per_line(capnslog),
}


def read(file):
    source = Recording("--etcd-log", str(file), EtcdLog())
    data = asyncio.run(source.poll(is_last=True))
    return {(client.lease_id, client.address) for client in data.clients}, data.coverage_gaps


@pytest.mark.parametrize("form", FORMS)
def test_lease_writers_are_found_in_every_log_format(form, tmp_path):
    (tmp_path / "log").write_bytes(FORMS[form])

    assert read(tmp_path / "log") == (CLIENTS, ())


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (b"", "it is empty"),
        (b"GET /orders 200\n", "not an etcd log"),
        (b"LPKSHHRH\0\0\xff\xfe", "not an etcd log"),
        (
            b'{"level":"info","caller":"etcdserver/server.go:1","msg":"ready"}\n',
            "--log-level debug",
        ),
        (LOG.partition("\n")[0].replace("debug", "warn").encode(), "--log-level debug"),
        (LOG.partition("\n")[0].encode(), "none of the logged requests wrote a key"),
        (json.dumps(json.loads(LOG.partition("\n")[0]), indent=2).encode(), "jq -c"),
        (json.dumps({"MESSAGE": "etcdserver: ready"}, indent="\t").encode(), "jq -c"),
        (gzip.compress(LOG.encode())[:40], "gzip data is truncated"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_unusable_log_is_a_gap_that_names_the_cause(content, cause, tmp_path):
    (tmp_path / "log").write_bytes(content)

    clients, (gap,) = read(tmp_path / "log")

    assert not clients
    assert cause in gap.why


def test_text_in_a_key_is_not_taken_for_a_lease_or_an_address():
    content = r'key:"a key:\"b\" lease:7 remote = 6.6.6.6:6" value_size:1 lease:42 '
    log = EtcdLog()
    log.add([json.dumps({"remote": "[fd00::7]:4000", "request content": content})])

    assert [(client.lease_id, client.address) for client in log.list_clients()] == [
        (42, "[fd00::7]:4000")
    ]


@given(mutated([form for name, form in FORMS.items() if name not in {"gzip", "UTF-16"}]))
def test_damaged_log_gives_clients_or_a_cause(raw):
    log = EtcdLog()
    log.add(raw.decode(errors="replace").splitlines())

    assert bool(list(log.list_clients())) != bool(log.describe_problem())


@pytest.mark.etcd
@pytest.mark.slow
@pytest.mark.parametrize("binary", ["/usr/bin/etcd", None], ids=["system", "default"])
def test_real_server_log_maps_lease_to_client(binary, etcd_binary, tmp_path):
    """Debian's etcd is 3.4, whose default logger is capnslog."""
    binary = binary or etcd_binary
    if not Path(binary).exists() or not shutil.which("etcdctl"):
        pytest.skip("needs etcd and etcdctl")
    version = subprocess.run([binary, "--version"], capture_output=True, text=True, check=True)
    is_old = "Version: 3.4." in version.stdout.partition("\n")[0]
    flags = ["--debug"] if is_old else ["--log-level=debug"]
    with (
        EtcdServer(tmp_path, binary=binary, flags=flags) as server,
        contextlib.ExitStack() as stack,
    ):
        command = ["etcdctl", "--endpoints", server.endpoint, "lock", "/job"]
        client = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
        stack.callback(client.kill)
        lease = int(client.stdout.readline().rpartition("/")[2], 16)

        ((logged_lease, address),) = eventually(lambda: read(tmp_path / "etcd.log")[0], within_s=10)

    assert logged_lease == lease
    assert address.startswith("127.0.0.1:")
