"""Which names say that a key is a lock, and which keys may be one queue."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.locks.hand_made import (
    cuts_possible_queue,
    has_leader_word,
    is_named_like_leader,
    is_named_like_lock,
    looks_like_registration,
    possible_queue_of,
)
from lockdoctor.core.locks.locks import LockKey

LOCKS = """
    /my-lock/job1 /cron/lock/backup locks/orders JobLock /app/orders.lock lock:orders /a/LOCK_KEY
    /mutex/a /lock/ /lock1 /locks/order:1042 /lock/lock:1042 /workers/7/lock /DBLock/a
    mylock /kvlocks/a /app/distlock/7 /RWMUTEX/a globallock:orders
""".split()  # noqa: SIM905

OTHERS = """
    /clock/a /blocks/1 /lock-service/web-1 /deadlock/a /unlock /locker/7 /locksmith/a /BLOCK/1
    /lock/workers/a /smart-lock/devices/7 /lock/192.0.2.7 /lock/192.0.2.7:80/a /lock/web-1:8080
    /lock/[fd00::7]:80 /lock/fd00::7 /lock/http://web/ /lock/localhost:80 /jobs/nightly
    /lock/worker/a /lock/node/a /services/lock-service /nodes/lock-server-1
    /myclock/a /adblock/a /mylock/workers/a /mylock-service/web-1
""".split()  # noqa: SIM905


@pytest.mark.parametrize("name", LOCKS + OTHERS)
def test_name_says_lock_only_with_the_whole_word_and_no_sign_of_a_registry(name):
    assert is_named_like_lock(name.encode()) is (name in LOCKS)


@given(st.binary(), st.sampled_from(LOCKS))
def test_namespace_hides_no_lock(namespace, name):
    assert is_named_like_lock(namespace + b"/" + name.encode())


@given(st.sampled_from(LOCKS), st.ip_addresses())
def test_key_that_ends_in_an_address_is_no_lock(name, address):
    assert not is_named_like_lock(f"{name}/{address}".encode())


@given(st.uuids(), st.integers(1 << 56, (1 << 63) - 1))
def test_random_ids_share_a_possible_queue(uuid, lease):
    names = (
        f"/lock/a/{last}".encode()
        for last in (uuid, lease, f"{lease:016x}", f"web-1-{uuid}", "9f86d081")
    )

    assert set(map(possible_queue_of, names)) == {b"/lock/a/*"}


@pytest.mark.parametrize(
    "name", [b"/lock/order-1042", b"/lock/reconciliation", b"/694da2b1945dbde8/lock"]
)
def test_ordinary_name_is_no_part_of_a_queue(name):
    assert possible_queue_of(name) == name
    assert not cuts_possible_queue(name, name)


@given(
    st.uuids(),
    st.sampled_from(["/lock/a/", "/app/lock-", "lock:"]),
    st.sampled_from(["", "web1-"]),
    st.integers(0, 50),
)
def test_prefix_cuts_a_queue_once_it_reaches_into_the_host_or_id(uuid, constant, host, length):
    name = f"{constant}{host}{uuid}".encode()

    assert cuts_possible_queue(name[: len(constant) + length], name) is (length > 0)


@given(
    st.sampled_from(LOCKS),
    st.sampled_from(["leader", "master", "election"]),
    st.sampled_from(["/{}", "/{}_lock", "/db-{}", "/db.{}:1"]),
)
def test_only_the_whole_word_names_a_leader(name, word, form):
    def names_leader(text):
        return is_named_like_leader((name + form.format(text)).encode())

    assert all(map(names_leader, (word, word.upper(), f"Job{word.title()}")))
    assert not any(map(names_leader, (f"{word}board", f"s{word}", "")))


def test_id_without_a_digit_is_no_word():
    assert is_named_like_leader(b"/db/master-lock/ffffffffffffffa")


@pytest.mark.parametrize("word", [b"dbFacade", b"WebFacade", b"addfeedback", b"addFeedFacade"])
def test_word_of_hex_letters_is_no_id(word):
    assert not is_named_like_leader(b"/locks/master/" + word)
    assert not cuts_possible_queue(b"/locks/" + word, b"/locks/" + word)


@given(st.uuids(), st.integers(1 << 56, (1 << 63) - 1))
def test_master_names_a_leader_only_as_the_last_word_apart_from_lock_and_an_id(uuid, lease):
    for ending in ("", "-1", "/lock", f"/{uuid}", f"-lock/{lease:x}", "/node-2"):
        assert is_named_like_leader(f"/db/master{ending}".encode())
        for topic in ("/locks/master-data-sync", "/master/locks/order", "/master/reconciliation"):
            name = f"{topic}{ending}".encode()
            assert (is_named_like_leader(name), has_leader_word(name)) == (False, True)


@pytest.mark.parametrize(
    ("name", "value", "expected"),
    [
        (b"pay/instances/api-0", b"", True),
        (b"pay/activeWorkers/a", b"", True),
        (b"presence:alice", b"", True),
        (b"pay/192.0.2.7:80", b"", True),
        (b"pay/api-0", b"[fd00::7]:80", True),
        (b"pay/api-0", b"grpc://api", True),
        (b"pay/api-0", b'{"addr":"api-0.pay:8080"}', True),
        (b"notify/campaign/winback", b"", False),
        (b"billing-service/run/order:1042", b"worker-1", False),
        (b"billing/run", b"since: 2026-01-01T10:00:00Z", False),
    ],
)
def test_registry_word_or_address_suggests_a_registration(name, value, expected):
    assert looks_like_registration(LockKey(name, 1, 1, 1, 7, value)) is expected
