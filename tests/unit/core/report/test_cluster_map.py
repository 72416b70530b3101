"""The cluster map of a shared etcd: leaders, stuck locks and changes, across commands."""

import json
import re
from collections.abc import Iterator, Sequence
from contextlib import nullcontext
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

import jsonschema
import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.cli.main import main
from lockdoctor.core.evidence.cluster_changes import Disruption, LeaderEnded
from lockdoctor.core.formatting import format_time
from lockdoctor.core.interfaces import StopRequest
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.locks.locks import KeySnapshot
from lockdoctor.core.locks.plain_keys import MayMatter
from lockdoctor.core.locks.policy import Policy
from lockdoctor.core.report.report import Report
from lockdoctor.errors import ClusterError
from lockdoctor.files.history_location import HistoryLocation
from lockdoctor.history.reader import open_reader
from lockdoctor.history.sqlite_store import open_history
from lockdoctor.output.events import event_text
from lockdoctor.output.json.schemas import schema_text
from lockdoctor.scan.continuous_scan import RUN_DURATION_S, scan_continuously
from lockdoctor.scan.environment import ScanEnvironment
from lockdoctor.scan.request import ScanRequest
from lockdoctor.scan.single_scan import scan
from tests.golden.record.machine import machine
from tests.support.approval import Approval
from tests.support.effort import examples
from tests.support.eventually import run
from tests.support.factories.history import a_clock
from tests.support.factories.products import a_kubernetes_lease, run_products
from tests.support.fakes.cluster import START, FakeClock, FakeCluster
from tests.support.http_sink import http_sink

LEADER = b"/service/shop-db/leader"


class Etcd(FakeCluster):
    """A fake cluster shared by thirteen products, with methods that simulate incidents."""

    def __init__(self) -> None:
        """Start the products and let them run for 15 minutes."""
        super().__init__(FakeClock())
        self.latency_s = 0.0
        for number in range(40):
            self.put(b"/app/settings/%d" % number, b"v")
        run_products(self)
        self.delete(b"/tooz/lockscinder-volume-1-delete")  # would be a suspected leak
        self.put(b"tooz/groups/cinder/", b"")
        self.clock.advance(900)

    def _fail_if_unreachable(self) -> None:
        self._settle()  # run scheduled events, which may end the outage
        super()._fail_if_unreachable()

    def lead(self, member: bytes) -> None:
        """Make `member` the Patroni leader."""
        self.delete(LEADER)
        self.put(LEADER, member, self._keys[b"/service/shop-db/members/" + member].lease_id)

    def cut_off(self, prefix: bytes) -> None:
        """Stop renewing the leases of the keys under `prefix`."""
        for key in list(self._keys.values()):
            if key.key.startswith(prefix):
                self.stop_renewing(key.lease_id)

    def stick(self) -> None:
        """Add a lock outside / with a holder and two waiters."""
        for _ in range(3):
            lease = self.session(60)
            self.put(b"jobs/invoice-export/%x" % lease, b"", lease)

    def restore(self, revision: int) -> None:
        """Simulate a snapshot restore: drop the keys created after `revision`."""
        self._settle()
        self._keys = {n: key for n, key in self._keys.items() if key.create_revision <= revision}
        self._revision, self._log = revision, []


class Shell:
    """Runs lockdoctor commands against the fake cluster."""

    def __init__(self, printed: pytest.CaptureFixture[str]) -> None:
        """Start the products."""
        self.etcd, self.status, self.page, self._printed = Etcd(), 0, "", printed

    def __call__(self, line: str, after_s: float = 0.0) -> str:
        """Advance the clock, run a command, and return its output as one line."""
        self.etcd.clock.advance(after_s)
        self.status = main(line.split())
        self.page = self._printed.readouterr().out
        return " ".join(self.page.split())

    def map(self, *flags: str) -> dict[str, Any]:
        """Return the cluster map's JSON entries by name."""
        self(" ".join(("scan --all-keys --no-history -o json", *flags)))
        entries = json.loads(self.page)["instances"]
        return {entry["text"].partition(": ")[0]: entry for entry in entries}


@pytest.fixture
def shell(tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Iterator[Shell]:
    runner = Shell(capfd)
    with machine(tmp_path, runner.etcd.clock, runner.etcd):
        yield runner


def test_cluster_map_matches_approved_output(shell: Shell, pytestconfig: pytest.Config) -> None:
    """A healthy map of thirteen products fits in 24 lines, and problems come first."""
    outputs, etcd = {}, shell.etcd
    shell("scan --all-keys")
    outputs["calm"] = shell.page
    etcd.stick()
    shell("scan /")
    outputs["root"] = shell.page
    shell("check --all-keys", 300)
    etcd.lead(b"pg1")
    etcd.cut_off(b"v1/")
    shell("check --all-keys", 60)
    shell("scan --all-keys", 600)
    outputs["night"] = shell.page
    etcd.cut_off(LEADER)
    shell("scan /service/", 60)
    outputs["no-leader"] = shell.page
    shell("history changes")
    outputs["history"] = shell.page

    assert len(outputs["calm"].splitlines()) <= 24
    Approval(Path(__file__).parent, pytestconfig).require(
        {f"maps/{k}": v for k, v in outputs.items()}
    )
    for line, name in (("scan --all-keys", "report"), ("history changes", "history-changes")):
        jsonschema.validate(json.loads(shell(f"{line} -o json")), json.loads(schema_text(name)))


def test_long_names_of_two_leaders_are_shortened_separately(shell: Shell) -> None:
    for name in (b"old-" + b"1" * 32, b"new-" + b"2" * 32):
        shell.etcd.delete(LEADER)
        shell.etcd.put(LEADER, name, shell.etcd.session(30))

    assert re.search(r"new-2+\W+2+ \(was old-1+\W+1+\)", shell("scan / --window 0 --no-history"))


def test_first_scan_shows_the_previous_leader_unless_compacted(shell: Shell) -> None:
    shell.etcd.delete(LEADER)
    shell.etcd.clock.advance(100)
    shell.etcd.lead(b"pg1")
    assert "pg1 (was pg2) 2 members" in shell("scan / --window 0 --no-history")
    shell.etcd.compact()
    assert "pg1 2 members" in shell("scan / --window 0 --no-history")


@pytest.mark.parametrize("other_writes", [0, 50])
def test_previous_leader_is_the_most_recent_one(shell: Shell, other_writes: int) -> None:
    """All three candidates campaigned while `a` was the leader."""
    etcd, keys = shell.etcd, []
    for name in (b"a", b"b", b"c"):
        lease = etcd.session(60)
        keys.append(b"/vt/elections/vtorc/locks/%d" % lease)
        etcd.put(keys[-1], name, lease)
    for key in keys[:2]:
        etcd.delete(key)
        for _ in range(other_writes):
            etcd.put(b"/elsewhere")

    (leader,) = shell.map("--window 0")["Vitess vtorc"]["leaders"]
    assert (leader["owner"], leader["earlier"]) == ("c", "b")


def test_map_entries_are_named_by_product_and_instance(shell: Shell) -> None:
    etcd, lease = shell.etcd, shell.etcd.session(30)
    etcd.put(b"/service/citus/0/members/pg1", b'{"conn_url":"x","api_url":"y"}', lease)
    etcd.put(b"/service/citus/0/leader", b"pg1", lease)
    etcd.put(b"shedlock:default:mail", b"ADDED:2026-12-24T10:00:00Z@a", etcd.grant(600))
    for number in range(20):  # the Leases are not among the first keys of /registry/
        etcd.put(b"/registry/configmaps/%d" % number, b"k8s\0")
    for name, age_s in ((b"kube-scheduler", 5), (b"kube-controller-manager", 3600)):
        value = a_kubernetes_lease(b"cp-1", int(etcd.clock.now()) - age_s)
        etcd.put(b"/registry/leases/kube-system/" + name, value)

    texts = {entry["text"] for entry in shell.map("--window 0").values()}
    assert texts >= {
        "Patroni citus/0: leader pg1, 1 member",
        "ShedLock: 1 lock",
        "Vault: leader see `vault status`, 1 standby",
        "Kubernetes kube-scheduler: leader cp-1",
        "Kubernetes kube-controller-manager: leader cp-1 (expired)",
    }


@pytest.mark.parametrize(
    ("key", "value", "is_paused"),
    [
        (b"config", b'{"ttl":30,"loop_wait":10,"pause":true}', True),
        (b"config", b'{"pause":true}', True),
        (b"members/pg1", b'{"conn_url":"x","api_url":"y","pause":true}', True),
        (b"config", b'{"ttl":30,"loop_wait":10,"pause":false}', False),
        (b"../shop-db2/config", b'{"ttl":30,"loop_wait":10,"pause":true}', False),
    ],
)
def test_patroni_pause_flag_is_shown(
    shell: Shell, key: bytes, value: bytes, *, is_paused: bool
) -> None:
    """Paused or not, a missing leader key does not prove that no primary is running."""
    etcd, name = shell.etcd, (b"/service/shop-db/" + key).replace(b"shop-db/../", b"")
    etcd.put(name, value, etcd._keys[name].lease_id if name in etcd._keys else NO_LEASE)
    etcd.delete(LEADER)
    output = shell("scan /service/")

    assert shell.status == 1
    assert ("is paused" in output) is is_paused
    assert "no primary" not in output
    assert ("paused" in shell.map()["Patroni shop-db"]["text"]) is is_paused


def test_registration_without_a_lease_is_found_among_many_plain_keys(shell: Shell) -> None:
    for number in range(20):
        shell.etcd.put(b"shop.rpc/0-setting-%d" % number, b"on")
    shell.etcd.put(b"shop.rpc/12", b"192.0.2.12:3031")

    for flags in ("", "--kind lock"):
        (finding,) = json.loads(shell(f"scan shop.rpc/ -o json {flags}"))["findings"]
        assert (finding["verdict"], finding["key"]) == ("eternal-registration", "shop.rpc/12")


def test_permission_denied_outside_the_prefix_is_a_note_not_a_failure(shell: Shell) -> None:
    shell.etcd.denied_prefixes.add(b"")
    assert "may not count them" in shell("scan /")
    assert shell.status == 0


def test_no_leader_warning_needs_live_candidates_and_a_grace_period(shell: Shell) -> None:
    """A handover, a prefix that excludes the leader key, and a stopped cluster do not warn."""
    shell("check /service/")
    shell("check /service/", 60)
    shell.etcd.delete(LEADER)
    assert shell("check /service/", 5).startswith("LOCKDOCTOR OK")
    assert shell("check /service/", 15).startswith("LOCKDOCTOR WARNING")
    assert LEADER.decode() in shell.page
    assert shell("check /service/shop-db/members/", 15).startswith("LOCKDOCTOR OK")
    assert not json.loads(shell("revoke --dry-run --prefix /service/ -o json"))["plan"]["targets"]
    shell.etcd.cut_off(b"/service/shop-db/members/")
    assert shell("check /service/", 60).startswith("LOCKDOCTOR OK")


def test_restore_is_reported_with_revisions_and_lost_keys(shell: Shell) -> None:
    backup = shell.etcd.revision
    shell.etcd.clock.advance(3600)
    shell.etcd.lead(b"pg1")
    shell("check /service/")
    last = shell.etcd.revision
    shell.etcd.restore(backup)

    first = shell("check /service/", 2).partition("|")[0]
    later = shell("scan /service/", 60)

    assert f"etcd went back from revision {last} to {backup} " in first
    assert "probably a restore; /service/shop-db/leader is gone" in first
    assert later.count("went back") == 1
    assert "shop-db/leader no-leader" in later


def test_cluster_changes_are_notified_once(shell: Shell) -> None:
    """Changes get no reminder or resolution, and a redeployment is not a change."""
    etcd = shell.etcd
    with http_sink() as sink:
        check = partial(shell, f"check --all-keys --notify webhook+{sink.url}")
        check()
        etcd.cut_off(b"shop.rpc/")
        for lease in (etcd.session(10), etcd.session(10)):
            etcd.put(b"shop.rpc/%d" % lease, b"10.0.0.9:8080", lease)
        check(60)
        etcd.change_leader()
        etcd.lead(b"pg1")
        etcd.cut_off(b"v1/")
        for after_s in (60, 60, 3600, 60):
            check(after_s)
        (message,) = sink.take()

    cause, leader, workers = (change["text"] for change in message["changes"])
    assert message["text"].startswith("CHANGED")
    assert cause.startswith("etcd restarted or elected a new leader")
    assert leader.endswith("pg1 took over.")
    assert workers.startswith("2 workers of NVIDIA Dynamo llm/backend disappeared together")


def test_secret_values_are_not_printed_or_stored_as_owners(shell: Shell, tmp_path: Path) -> None:
    lease = shell.etcd.session(60)
    shell.etcd.put(b"/own/leader/%x" % lease, b"hunter2", lease)
    shell.etcd.put(b"mooncake-store/b/master_view", b"redis://a:hunter2@db", lease)

    assert "hunter2" not in shell("scan --all-keys -o json")
    assert b"hunter2" not in (tmp_path / "history.sqlite3").read_bytes()


def test_oldest_hold_metric_excludes_leaders_and_registrations(shell: Shell) -> None:
    shell("check /service/")
    shell.etcd.clock.advance(600)
    lease = shell.etcd.session(60)
    shell.etcd.put(b"/service/job/%x" % lease, b"", lease)

    assert re.search(r"\|.* oldest_hold=0s", shell("check /service/"))


def watch_changes(
    etcd: Etcd, for_s: float, place: HistoryLocation | None, prefixes: Sequence[bytes] = (b"",)
) -> list[str]:
    """Run a continuous scan for `for_s` and return the text of its change events."""
    request = ScanRequest(
        prefixes=tuple(prefixes), policy=Policy(), window_s=0, scans_sessions=False
    )

    def opened() -> Any:
        return open_history(place, a_clock(etcd.clock.now() + 0.01)) if place else nullcontext()

    async def collect_changes() -> list[str]:
        stop = StopRequest()
        etcd.at(etcd.clock.now() + for_s, stop.end_sampling)
        live_states = scan_continuously(etcd, etcd.clock, request, stop, opened)
        return [event_text(e) async for state in live_states for e in state.events if e.change]

    with patch("lockdoctor.scan.collector.REPORT_INTERVAL_S", 4):
        return run(collect_changes())


def test_watch_reports_and_stores_each_leader_change_once(history_place: HistoryLocation) -> None:
    """This includes the changes in a run that a restore cut short."""
    etcd = Etcd()
    for after_s, member in ((10, b"pg1"), (30, b"pg2"), (50, b"pg1")):
        etcd.at(etcd.clock.now() + after_s, partial(etcd.lead, member))
    etcd.at(etcd.clock.now() + 70, partial(etcd.restore, etcd.revision - 20))

    messages = watch_changes(etcd, 110, history_place)
    with open_reader(history_place, a_clock(etcd.clock.now())) as reader:
        (stored,) = reader.changes(etcd.clock.now()).values()

    assert messages[0] == (
        f"{LEADER.decode()}: pg2 lost the leadership at {format_time(START + 910)}; pg1 took over"
    )
    assert [message.endswith("took over") for message in messages] == [
        True,
        True,
        True,
        False,
        False,
    ]
    assert "went back" in messages[3]
    assert "lost its leader pg1" in messages[4]
    assert [type(change) for change in stored] == [*[LeaderEnded] * 3, Disruption, LeaderEnded]


def test_outage_is_reported_once_before_the_workers_that_disappeared() -> None:
    etcd = Etcd()
    etcd.at(etcd.clock.now() + 10, partial(setattr, etcd, "unreachable", ClusterError("no answer")))
    etcd.at(etcd.clock.now() + 20, partial(etcd.cut_off, b"v1/"))
    etcd.at(etcd.clock.now() + 70, partial(setattr, etcd, "unreachable", None))

    outage, workers = watch_changes(etcd, 120, None)

    assert outage.startswith("etcd was unreachable between")
    assert workers.startswith("2 workers of NVIDIA Dynamo llm/backend disappeared together")


def test_writes_between_two_prefix_reads_are_not_a_restore(tmp_path: Path) -> None:
    """A watch's next run starts from keys older than the last stored revision."""

    class Busy(Etcd):
        async def keys(self, prefix: bytes, may_matter: MayMatter | None = None) -> KeySnapshot:
            self.put(b"/elsewhere")
            return await super().keys(prefix, may_matter)

    assert (
        watch_changes(Busy(), RUN_DURATION_S + 20, tmp_path / "history", (b"/service/", b"v1/"))
        == []
    )


@examples(15)
@given(
    st.lists(st.tuples(st.integers(1, 20), st.sampled_from([b"pg1", b"pg2", 0, 10])), max_size=10)
)
def test_leader_changes_have_the_true_owner_and_time_bounds(
    steps: list[tuple[int, bytes | int]],
) -> None:
    etcd, ended = Etcd(), {}

    def lead(member: bytes) -> None:
        ended[etcd._keys[LEADER].create_revision] = etcd._keys[LEADER].value.decode(), etcd._moment
        etcd.lead(member)

    async def scanned(window_s: int) -> Report:
        request = ScanRequest(
            prefixes=(b"/service/",), policy=Policy(), window_s=window_s, scans_sessions=False
        )
        with open_history(Path(directory) / "history", a_clock(etcd.clock.now())) as history:
            return await scan(request, ScanEnvironment(etcd, etcd.clock, history=history))

    with TemporaryDirectory() as directory:
        for after_s, step in [(0, 0), *steps, (30, 0)]:
            if isinstance(step, bytes):
                etcd.at(etcd.clock.now() + after_s + 0.3, partial(lead, step))
            else:
                etcd.clock.advance(after_s)
                report = run(scanned(step))

    assert bool(report.changes) == bool(ended)
    for change in report.changes:
        assert isinstance(change, LeaderEnded)
        owner, at = ended[change.before.create_revision]
        assert change.before.owner == owner
        assert change.after_at - 1 <= at <= change.by_at
        assert change.next is not None
        assert change.next.create_revision > change.before.create_revision
