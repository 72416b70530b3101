"""Which processes count as clients of a cluster, given the connections on a host."""

from ipaddress import ip_address

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.processes.local.connections import Connection, Socket, find_clients

DOCTOR, ETCD, APP, PROXY, OTHER_ETCD, OTHER_APP = range(1, 7)


def at(text):
    ip, _, port = text.rpartition(":")
    return Socket(ip_address(ip), int(port))


def makes(pid, local, remote, network="host"):
    return Connection(network == "host", network, at(local), at(remote), None, frozenset({pid}))


def accepts(pid, local, remote, network="host", listener="0.0.0.0"):  # noqa: S104
    end = makes(pid, local, remote, network)
    return end._replace(listener=Socket(ip_address(listener), end.local.port))


def both(client, server, source, target, networks=("host", "host"), **listens):
    return [
        makes(client, source, target, networks[0]),
        accepts(server, target, source, networks[1], **listens),
    ]


def clients(connections, endpoint="127.0.0.1:2379"):
    return find_clients(connections, {at(endpoint)}, {2379, at(endpoint).port})


OWN = both(DOCTOR, ETCD, "127.0.0.1:40000", "127.0.0.1:2379")
FROM_POD = both(APP, ETCD, "172.17.0.2:40001", "172.17.0.1:2379", ("pod", "host"))


def test_bridge_address_leads_to_the_cluster_only_if_the_same_socket_listens_there():
    only_local = both(DOCTOR, ETCD, "127.0.0.1:40000", "127.0.0.1:2379", listener="127.0.0.1")
    found = clients(only_local + FROM_POD)

    assert clients(OWN + FROM_POD).direct == {DOCTOR, APP}
    assert (found.direct, found.same_port) == ({DOCTOR}, set())


def test_clients_own_end_is_that_of_its_most_certain_connection_to_the_cluster():
    to_service = makes(APP, "172.17.0.2:40002", "10.96.0.9:2379", "pod")
    to_database = makes(APP, "172.17.0.2:40003", "10.96.0.5:5432", "pod")

    assert clients([*OWN, to_service, to_database]).sockets[APP] == {to_service.local}
    assert clients([*OWN, *FROM_POD, to_service]).sockets[APP] == {FROM_POD[0].local}


def test_port_that_nat_publishes_leads_to_the_clients_of_the_container():
    connections = [
        makes(DOCTOR, "127.0.0.1:40000", "127.0.0.1:12379"),
        accepts(ETCD, "172.17.0.3:2379", "172.17.0.1:40000", "etcd"),
        *both(APP, ETCD, "172.17.0.2:40001", "172.17.0.3:2379", ("pod", "etcd")),
    ]

    assert clients(connections, "127.0.0.1:12379").direct == {DOCTOR, APP}


def test_proxy_leads_only_to_its_backends_on_the_clusters_port():
    connections = [
        *both(DOCTOR, PROXY, "127.0.0.1:40000", "127.0.0.1:12379"),
        *both(PROXY, ETCD, "127.0.0.1:40001", "127.0.0.1:2379"),
        *both(PROXY, OTHER_ETCD, "127.0.0.1:40002", "127.0.0.1:5432"),
        *both(APP, ETCD, "127.0.0.1:40003", "127.0.0.1:2379"),
        *both(OTHER_APP, OTHER_ETCD, "127.0.0.1:40004", "127.0.0.1:5432"),
    ]

    assert clients(connections, "127.0.0.1:12379").direct == {DOCTOR, PROXY, APP}


def test_unknown_address_counts_only_on_the_clusters_port():
    service = makes(APP, "10.1.0.5:40001", "10.96.0.7:2379", "pod")
    database = makes(OTHER_APP, "10.1.0.6:40001", "10.96.0.8:5432", "other pod")

    assert clients([*OWN, service, database]).same_port == {APP}


def test_connection_of_an_invisible_process_is_counted():
    client, server = both(APP, ETCD, "127.0.0.1:40001", "127.0.0.1:2379")

    assert clients(OWN).unowned_count == 0
    assert clients([*OWN, client._replace(pids=frozenset()), server]).unowned_count == 1


@given(
    st.sampled_from(
        [
            ("127.0.0.1", "127.0.0.1:2479", ("host", "host")),
            ("127.0.0.1", "127.0.0.1:2379", ("other", "other")),
            ("172.17.0.2", "172.17.0.9:2379", ("pod", "other")),
            ("172.17.0.1", "172.17.0.9:2379", ("host", "other")),
        ]
    ),
    st.integers(40000, 40002),
    st.randoms(),
)
def test_another_cluster_on_this_host_changes_nothing(route, source_port, random):
    source, target, networks = route
    other = both(OTHER_APP, OTHER_ETCD, f"{source}:{source_port}", target, networks)
    connections = OWN + FROM_POD + other
    random.shuffle(connections)

    assert clients(connections) == clients(OWN + FROM_POD)
