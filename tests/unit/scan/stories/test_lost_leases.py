"""A product's registration is still recognized after it has lost its lease."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Kind
from lockdoctor.core.locks.policy import Limits, Policy
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS
from lockdoctor.remediation.plan.model import Selection
from lockdoctor.remediation.plan.selection import select_candidates
from lockdoctor.scan.keys.neighbors import read_neighbors
from tests.support.eventually import run
from tests.support.factories.recipe_examples import MAGIC, a_json
from tests.support.fakes.cluster import FakeClock, FakeCluster
from tests.support.scan.scans import REQUEST, scanned

UUID = b"6f1c0a52-7d0e-4b5b-9c55-0d6a3f1e2b7%d"
KUBERNETES = b"/registry/masterleases/192.0.2.%d", lambda _: MAGIC
ALWAYS_LEASED = [
    KUBERNETES,
    (b"/tidb/server/info/" + UUID, lambda _: a_json(ip="192.0.2.1")),
    (b"/topology/tidb/192.0.2.%d:4000/ttl", lambda _: b"1763942400"),
    (b"cilium/state/ip/v1/default/192.0.2.%d", lambda _: a_json(ID=1001)),
    (b"cilium/state/identities/v1/value/k8s:app=web;/192.0.2.%d", lambda _: b"1001"),
    (b"by-dev/meta/session/datanode-%d", lambda lease: a_json(ServerID=2, LeaseID=lease)),
]
SOMETIMES_PERMANENT = [
    (b"/service/db/members/pg%d", lambda _: a_json(conn_url="postgres://a", api_url="http://a")),
    (b"cilium/state/nodes/v1/prod/node-%d", lambda _: a_json(Name="node")),
    (b"/coreos.com/network/subnets/10.1.%d.0-24", lambda _: a_json(PublicIP="192.0.2.1")),
]


def register(cluster, layout, *, with_sibling=True):
    """Write key 7 of a layout without a lease, and key 1 with one."""
    name, value = layout
    if with_sibling:
        lease = cluster.session(15)
        cluster.put(name % 1, value(lease), lease_id=lease)
    for number in range(30):  # a scan drops the plain keys beyond the first few
        cluster.put(name[: name.index(b"/", 1)] + b"/a/%d-data" % number, b"x")
    return cluster.put(name % 7, value(77))


def find(setup, kind=None):
    request = replace(REQUEST, prefixes=(b"",), policy=Policy(overrides=Limits(kind=kind)))
    return [(finding.kind, finding.key) for finding in scanned(setup, request).findings]


@pytest.mark.parametrize("layout", ALWAYS_LEASED)
def test_key_without_lease_beside_a_leased_sibling_never_expires(layout):
    findings = find(lambda cluster: register(cluster, layout))

    assert findings == [(VerdictKind.ETERNAL_REGISTRATION, layout[0] % 7)]


@pytest.mark.parametrize("layout", ALWAYS_LEASED)
def test_key_without_lease_and_without_sibling_may_be_a_copy(layout):
    assert find(lambda cluster: register(cluster, layout, with_sibling=False)) == []


@pytest.mark.parametrize("layout", SOMETIMES_PERMANENT)
def test_key_that_its_product_can_write_without_lease_is_no_finding(layout):
    findings = find(lambda cluster: register(cluster, layout))

    assert layout[0] % 7 not in {key for _, key in findings}


def test_sibling_under_another_root_says_nothing():
    def two_clusters(cluster):
        register(cluster, KUBERNETES, with_sibling=False)
        cluster.put(b"/other/masterleases/192.0.2.1", MAGIC, lease_id=cluster.session(15))

    assert find(two_clusters) == []


@pytest.mark.parametrize("kind", [Kind.REGISTRATION, Kind.LOCK, Kind.ELECTION])
def test_only_kind_registration_replaces_the_sibling_and_objects_stay_data(kind):
    def alone(cluster):
        cluster.put(b"/registry/masterleases/192.0.2.7", MAGIC)
        cluster.put(b"/registry/pods/default/web", MAGIC)

    expected = [(VerdictKind.ETERNAL_REGISTRATION, b"/registry/masterleases/192.0.2.7")]
    assert find(alone, kind) == (expected if kind is Kind.REGISTRATION else [])


@pytest.mark.parametrize("layout", ALWAYS_LEASED)
def test_named_key_finds_its_leased_sibling(layout):
    async def scenario():
        cluster = FakeCluster(FakeClock())
        return await read_neighbors(cluster, [register(cluster, layout)], Policy().recipes)

    assert len(run(scenario())) == 1


@pytest.mark.parametrize("verdicts", [frozenset(), frozenset(SELECTABLE_VERDICTS)])
@pytest.mark.parametrize("layout", ALWAYS_LEASED)
def test_revoke_selects_no_such_key_by_prefix(layout, verdicts):
    report = scanned(lambda cluster: register(cluster, layout), replace(REQUEST, prefixes=(b"",)))

    assert report.findings
    assert not select_candidates(report, Selection(verdicts=verdicts)).candidates
