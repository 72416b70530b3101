"""No command gives an all-clear for what it did not examine."""

from pathlib import Path

import pytest

from tests.golden.record.machine import machine
from tests.support.commands.incident import Incident, unwrapped
from tests.support.fakes.cluster import FakeClock, FakeCluster


def test_leak_is_reported_beside_a_cluster_with_the_same_id(tmp_path, capfd):
    clock = FakeClock()
    leaking, quiet = (Incident(FakeCluster(clock), capfd) for _ in range(2))
    for _ in range(3):
        leaking.lock("/l/job")
    for _ in range(20):
        quiet.cluster.put(b"/data")
    for _ in range(4):
        for address, incident in {"a": leaking, "b": quiet}.items():
            with machine(tmp_path, clock, incident.cluster):
                incident.run(f"check /l/ --endpoints {address}:2379")
        clock.advance(300.0)

    assert (leaking.status, quiet.status) == (1, 0)


def test_two_addresses_of_one_cluster_share_its_history(incident):
    incident.lock("/l/job")
    incident.run("check /l/ --endpoints a:2379")
    incident.cluster.clock.advance(600.0)

    assert "10m" in incident.run("list /l/ --endpoints b:2379")


def test_check_says_how_many_queues_it_left_for_later(incident):
    for number in range(11):
        incident.lock(f"/l/job-{number}")
    incident.job("/l/job-0", incident.cluster.session(15))

    assert "3 queues for waiters that gave up" in unwrapped(incident.run("check /l/"))


def give_up_on(incident, name):
    """Join the queue of a held lock, and leave it."""
    incident.job(name, incident.cluster.session(15))


def test_leaks_whose_callers_give_up_between_checks_warn_beside_many_leaders(incident):
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/l/leader/"\nkind = "election"\n')
    for number in range(64):
        incident.lock(f"/l/leader/{number}")
    leaks = [f"/l/{letter}" for letter in "abcde"]
    for name in leaks:
        incident.lock(name)

    for _ in range(4):
        for name in leaks:
            give_up_on(incident, name)
        mail = incident.run("check /l/")
        incident.cluster.clock.advance(301.0)

    assert [name for name in leaks if f"{name} is blocking" not in mail] == []


@pytest.mark.parametrize("flags", ["", "-o json"])
@pytest.mark.parametrize("leak", ["/l/a", "/l/p"])
def test_checks_search_each_queue_in_turn_while_old_runs_are_deleted(incident, flags, leak):
    for letter in "abcdefghijklmnop":
        incident.lock(f"/l/{letter}")

    for number in range(7):
        if number >= 2:  # from now on, the number of stored runs stays the same
            lease = incident.lock(leak)
            for _ in range(100):  # so that any sample of old revisions shows the waiter
                incident.cluster.put(b"/data")
            incident.cluster.revoke(lease)
        incident.run(f"check /l/ {flags}")
        incident.run("check /other/")  # a second job takes no turn of the first
        incident.run("history prune --older-than 400s")
        assert incident.status == 0
        incident.cluster.clock.advance(301.0)

    assert [finding["lock"] for finding in incident.json("check /l/")["findings"]] == [leak]


def test_second_leak_is_still_reported_after_the_first_was_revoked(incident):
    incident.lock("/l/a")
    incident.lock("/l/b")
    incident.run("scan /l/ --max-hold 2s")

    step = incident.run("revoke /l/a --max-hold 2s --yes").partition("Check the result:")[2].strip()

    assert step == "lockdoctor scan /l/ --max-hold 2s"
    for command in (step, "revoke --dry-run", "scan"):
        assert "/l/b" in incident.run(command, typed="")


def test_bare_scan_is_not_narrowed_by_the_last_one(incident):
    incident.lock("/l/b")
    incident.run("scan /l/a/")

    assert "/l/b" in incident.run("scan", typed="")


def test_explicit_window_waits_for_a_lock_that_is_rarely_used(incident):
    cluster = incident.cluster
    cluster.at(cluster.now + 8, lambda: incident.job("/l/job", cluster.session(15)))

    assert "/l/job" in incident.run("scan /l/ --window 30s")


def test_new_registration_does_not_end_the_wait_for_a_rare_lock(incident):
    cluster = incident.cluster
    cluster.at(cluster.now + 2, lambda: cluster.put(b"/l/workers/a", b"up", cluster.session(15)))
    cluster.at(cluster.now + 20, lambda: incident.job("/l/job", cluster.session(15)))

    assert "/l/job" in incident.run("scan /l/ --window 30s")


def test_name_is_understood_as_the_table_showed_it(incident):
    directory = "/shop/production/europe/locks/"
    for name in ("wallet/1042", "invoice/7"):
        incident.lock(directory + name)
    incident.run("scan /shop/")

    assert incident.json("show wallet/1042")["locks"][0]["status"] == "suspect"
    assert f"Did you mean {directory}wallet/1042?" in unwrapped(
        incident.run("revoke wallet/1042 --force --yes")
    )
    assert len(incident.cluster.lease_ids) == 2
    incident.run("revoke", "wallet/1042\ninvoice/7\nwallet/1042\n")
    assert not incident.cluster.lease_ids


def test_json_has_the_true_keepalive_period(incident):
    incident.lock("/l/job", incident.cluster.session(60))

    assert incident.json("scan /l/")["locks"][0]["holder"]["renewal_period_s"] == pytest.approx(
        20, abs=1
    )


@pytest.mark.parametrize(
    ("command", "goes_on"), [("show /l/job", True), ("list /l/", True), ("check /l/", False)]
)
def test_inspection_goes_on_without_the_history_of_another_host(
    incident, monkeypatch, command, goes_on
):
    monkeypatch.delenv("LOCKDOCTOR_HISTORY")
    Path("lockdoctor.toml").write_text('history = "/nonexistent/monitor/history.sqlite3"\n')
    incident.lock("/l/job")

    assert ("/l/job" in incident.run(command)) == goes_on


def test_init_of_a_directory_does_not_narrow_the_check(incident):
    incident.lock("/a/report/1")
    incident.run("check /a/")

    screen = incident.run("init /a/report/ --write")

    assert "[[prefix]]" not in Path("lockdoctor.toml").read_text()
    assert "lockdoctor init /a/\n" in screen


def test_init_says_that_the_configured_prefixes_miss_a_lock(incident):
    Path("lockdoctor.toml").write_text('[[prefix]]\nprefix = "/a/"\n')
    incident.lock("/b/job")
    incident.run("scan /b/")

    screen = incident.run("init /b/job/", "j\n20m\nn\ny\n")  # the limit, but not the prefix

    assert "No [[prefix]] in the file covers /b/job, so cron will not check it unless" in screen


def test_answer_that_a_key_is_no_lock_never_reaches_its_neighbors(incident):
    incident.cluster.put(b"/a/locks/aa", b"up", incident.cluster.session(15))
    incident.lock("/a/locks/pay")
    incident.run("scan /a/")

    incident.run("init /a/locks/aa", "n\ny\ny\n")

    assert 'name = "/a/locks/aa"' in Path("lockdoctor.toml").read_text()


@pytest.mark.parametrize("after_ms", range(1, 9))
def test_busy_lock_is_active_even_if_a_lease_ends_before_its_first_sample(incident, after_ms):
    cluster = incident.cluster
    keys = [cluster.put(b"/c/lock/b", b"locked", cluster.session(15))]

    def next_job():
        cluster.revoke(keys[-1].lease_id)
        keys.append(cluster.put(b"/c/lock/b", b"locked", cluster.session(15)))

    for second in range(30):
        cluster.at(cluster.clock.now() + second + after_ms / 1000, next_job)

    assert incident.json("scan /c/")["locks"][0]["status"] == "active"
