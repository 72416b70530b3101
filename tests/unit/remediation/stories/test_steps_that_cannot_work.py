"""No printed step deletes a key in vain: a waiting writer's, half a lock's, or one in motion."""

import pytest

from tests.support.commands.incident import keys_of, revoke_steps, unwrapped

LOCK = "/etcd-lock/stock"
READERS = "/go-etcd-lock-rw/readers/L2V0Y2QtbG9jay9zdG9jaw"
INTENTS = READERS.replace("readers", "writer-intents")


def write(incident):
    """Acquire go-etcd-lock's mutex for a writer, and return its intent key."""
    return f"{INTENTS}/{incident.lock(LOCK, incident.lock(INTENTS)):x}"


@pytest.mark.parametrize("limit", ["", "--max-hold 10s", "--max-hold 1h"])
def test_writer_beside_a_reader_is_never_offered_and_the_reader_is_named(incident, limit):
    reader = f"{READERS}/{incident.lock(READERS):x}"
    write(incident)
    write(incident)
    before = keys_of(incident)

    scan = incident.run(f"scan /etcd-lock/ {limit}")
    screens = [
        incident.run(f"revoke {target} {limit} {flags}", f"{LOCK}\n")
        for target in (LOCK, "--prefix /etcd-lock/")
        for flags in ("", "--yes --how release")
    ]

    assert f"lockdoctor show {reader}" in scan
    assert revoke_steps("".join([scan, *screens])) == []
    assert keys_of(incident) == before
    incident.run(f"revoke --lock-key {reader} --force --yes")
    assert keys_of(incident) == before - {reader}


@pytest.mark.parametrize("has_reader", [True, False])
def test_writer_with_a_long_ttl_is_offered_only_if_no_reader_blocks_it(incident, has_reader):
    session = incident.cluster.session
    reader = f"{READERS}/{incident.lock(READERS, session(3600)):x}" if has_reader else "no reader"
    writer = incident.lock(LOCK, incident.lock(INTENTS, session(3600)))

    screen = unwrapped(incident.run(f"revoke {LOCK} --window 5s", f"{LOCK}\n"))

    assert any(key.endswith(b"%x" % writer) for key in incident.cluster.key_names) == has_reader
    assert (reader in screen) == has_reader


@pytest.mark.parametrize("has_reader", [True, False])
def test_reader_is_named_before_its_writer_is_suspected_of_a_leak(incident, has_reader):
    session = incident.cluster.session
    reader = f"{READERS}/{incident.lock(READERS, session(3600)):x}" if has_reader else READERS
    incident.lock(LOCK, incident.lock(INTENTS, session(3600)))

    scan = unwrapped(incident.run("scan /etcd-lock/ --window 5s"))
    shown = incident.run(f"show {LOCK} --window 5s")

    assert ("waiting for /go-etcd-lock-rw/readers/" in scan) is has_reader
    assert (reader in shown) is has_reader


@pytest.mark.parametrize("prefix", ["/etcd-lock/", "/"])
def test_step_for_a_leaked_writer_deletes_its_intent_too(incident, prefix):
    other_reader = f"{READERS}x/{incident.lock(READERS + 'x'):x}"
    write(incident)

    (step,) = revoke_steps(incident.run(f"scan {prefix}"))
    incident.run(step, f"{LOCK}\n")

    assert keys_of(incident) == {other_reader}


def test_script_deletes_no_intent_and_a_release_names_the_key_that_stays(incident):
    intent = write(incident)

    incident.run(f"revoke {LOCK} --max-hold 10s --yes")
    screen = incident.run(f"revoke {LOCK} --max-hold 10s --yes --how release")

    assert keys_of(incident) == {intent}
    assert intent in screen


@pytest.mark.parametrize("has_intent", [True, False])
def test_release_and_its_mail_say_that_an_intent_blocks_readers(incident, has_intent):
    incident.lock(LOCK, incident.lock(INTENTS if has_intent else "/other"))
    check = "check /etcd-lock/ --max-hold 10s --changes"
    incident.run(check)
    incident.cluster.clock.advance(60)
    incident.run(check)

    screen = unwrapped(incident.run(f"revoke {LOCK} --max-hold 10s --yes --how release"))
    mail = unwrapped(incident.run(check))

    assert ("still blocks readers" in screen) == has_intent
    assert ("The lock is free" in screen) != has_intent
    assert "RESOLVED" in mail
    assert "readers are still blocked" in mail


@pytest.mark.parametrize(("every_s", "has_revoke"), [(2, False), (200, True)])
def test_key_that_is_often_rewritten_gets_no_revoke_step(incident, every_s, has_revoke):
    cluster = incident.cluster

    def rewrite():
        lease = cluster.session(every_s * 5)
        cluster.stop_renewing(lease)
        cluster.put(b"/locks/job", b"worker-1", lease)
        cluster.at(cluster.now + every_s, rewrite)

    rewrite()
    incident.run("check /locks/")
    cluster.clock.advance(every_s * 2.1)

    screen = incident.run("scan /locks/ --max-hold 10s")

    assert bool(revoke_steps(screen)) == has_revoke
    assert ("stop its process" in unwrapped(screen)) != has_revoke


def hold_reentrant_lock(incident, other_key="_locks/job/holders"):
    """Acquire etcd3-py's reentrant lock, which keeps its depth in a second key."""
    lease = incident.cluster.session(15)
    incident.cluster.put(b"_locks/job", b"web-1:proc:12", lease)
    incident.cluster.put(other_key.encode(), b"1", lease)


@pytest.mark.parametrize(
    ("other_key", "is_kept"), [("_locks/job/holders", False), ("_locks/mail/holders", True)]
)
def test_step_for_a_reentrant_lock_deletes_only_its_own_counter(incident, other_key, is_kept):
    hold_reentrant_lock(incident, other_key)

    (step,) = revoke_steps(incident.run("scan _locks/"))
    incident.run(step, "_locks/job\n")

    assert keys_of(incident) == ({other_key} if is_kept else set())


@pytest.mark.parametrize("is_own", [True, False])
def test_counter_under_another_prefix_is_deleted_with_its_lock(incident, is_own):
    name, lease = "/app/locks/job", incident.cluster.session(15)
    counter = f"{name}/holders" if is_own else "/app/mail/holders"
    incident.cluster.put(name.encode(), b"web-1:proc:12", lease)
    incident.cluster.put(counter.encode(), b"1", lease)

    (step,) = revoke_steps(incident.run(f"show {name}"))
    incident.run(step, f"{name}\n")

    assert keys_of(incident) == (set() if is_own else {counter})


def test_scan_does_not_say_that_a_counter_has_no_lease(incident):
    hold_reentrant_lock(incident)

    assert "Not scanned: 1 key: data" in incident.run("scan _locks/")


def test_script_deletes_no_counter_and_is_not_suggested(incident):
    hold_reentrant_lock(incident)

    assert "--yes" not in incident.run("revoke _locks/job --dry-run")
    incident.run("revoke _locks/job --verdict suspect --yes")
    assert keys_of(incident) == {"_locks/job", "_locks/job/holders"}


@pytest.mark.parametrize(
    ("hold", "prefix", "name"),
    [(hold_reentrant_lock, "_locks/", "_locks/job"), (write, "/etcd-lock/", LOCK)],
)
def test_step_after_a_refused_script_deletes_the_whole_hold(incident, hold, prefix, name):
    hold(incident)

    refusal = incident.run(f"revoke -p {prefix} --max-hold 5s --yes")
    (step,) = revoke_steps(refusal)
    prompt = incident.run(step, f"{name}\n")

    assert keys_of(incident) == set()
    assert "--how release" not in unwrapped(refusal + prompt)


def test_refused_script_suggests_release_if_the_other_key_is_no_companion(incident):
    hold_reentrant_lock(incident, "_locks/mail/holders")

    (step,) = revoke_steps(incident.run("revoke -p _locks/ --max-hold 5s --yes"))

    assert "--how release" in step
