"""A doubt about the cluster protects its locks."""

from pathlib import Path

import pytest

from tests.support.commands.incident import open_incident, unwrapped

LIMIT = '[[prefix]]\nprefix = "/l/"\nmax_hold = "2s"\n'
CLUSTERS = (
    '[clusters.prod]\nendpoints = ["prod:2379"]\n[clusters.test]\nendpoints = ["test:2379"]\n'
)
STAGING = '[connection]\nendpoints = ["staging:2379"]\n'
REVOKE = "revoke -p /l/ --yes"


@pytest.mark.parametrize("setting", ['kind = "election"', 'max_hold = "1h"'])
@pytest.mark.parametrize(
    ("flags", "is_kept"), [("", True), ("--cluster prod", True), ("--cluster test", False)]
)
def test_unknown_address_gets_the_protection_of_every_cluster(incident, setting, flags, is_kept):
    table = f'[[lock]]\nname = "/l/boss"\ncluster = "prod"\n{setting}\n'
    Path("lockdoctor.toml").write_text(CLUSTERS + LIMIT + table)
    declared, _ = incident.lock("/l/boss"), incident.lock("/l/leak")

    screen = incident.run(f"{REVOKE} --endpoints localhost:12379 --config lockdoctor.toml {flags}")

    assert incident.cluster.lease_ids == ({declared} if is_kept else set())
    assert ("may lead to the cluster prod" in screen) == (not flags)


@pytest.mark.parametrize(
    ("flags", "is_kept"),
    [("", True), ("--config lockdoctor.toml", False), ("--max-hold 2s", False)],
)
def test_found_file_of_another_cluster_confirms_no_leak(incident, flags, is_kept):
    Path("lockdoctor.toml").write_text(STAGING + LIMIT)
    job = incident.lock("/l/job")

    screen = unwrapped(incident.run(f"{REVOKE} --endpoints prod:2379 {flags}"))

    assert screen.startswith("On prod:2379, with lockdoctor.toml")
    assert (job in incident.cluster.lease_ids, incident.status) == (is_kept, int(is_kept))
    assert ("may be for another cluster" if is_kept else "over its limit of 2s") in screen


@pytest.mark.parametrize(("flags", "is_kept"), [("--endpoints prod:2379", True), ("", False)])
def test_file_that_init_wrote_at_the_default_address_is_for_that_cluster(incident, flags, is_kept):
    incident.run("init /l/ --write")
    file = Path("lockdoctor.toml")
    file.write_text(f'{file.read_text()}max_hold = "2s"\n')
    job = incident.lock("/l/job")

    incident.run(f"{REVOKE} {flags}")

    assert (job in incident.cluster.lease_ids) is is_kept


def test_prompt_asks_about_each_such_lock_and_states_the_doubt(incident):
    Path("lockdoctor.toml").write_text(STAGING + LIMIT)
    incident.lock("/l/a")
    incident.lock("/l/b")

    screen = incident.run("revoke -p /l/ --endpoints prod:2379", "2\n\n\n")

    assert (
        " ".join(screen.split()).count("It may be healthy") == len(incident.cluster.lease_ids) == 2
    )


@pytest.mark.parametrize("endpoint", ["prod", "staging"])
def test_treat_reports_what_it_withholds(incident, endpoint):
    treat = 'kind = "lock"\ntreat = "revoke"\ntreat_min_held = "30m"\n'
    Path("lockdoctor.toml").write_text(STAGING + LIMIT + treat)
    job, screen = incident.lock("/l/job"), ""
    for _ in range(8):
        screen = incident.run(f"check --treat --endpoints {endpoint}:2379")
        incident.cluster.clock.advance(600.0)

    assert (job in incident.cluster.lease_ids) == (endpoint == "prod")
    assert ("may be for another cluster" in unwrapped(screen)) == (endpoint == "prod")


def test_address_that_is_known_to_reach_the_same_cluster_is_no_doubt(incident):
    Path("lockdoctor.toml").write_text(STAGING + LIMIT)
    incident.lock("/l/job")
    incident.run("check")

    incident.run(f"{REVOKE} --endpoints localhost:12379")

    assert not incident.cluster.lease_ids


@pytest.mark.parametrize("writes", [0, 10])
@pytest.mark.parametrize(
    "command", ["revoke --from-plan plan.json", "journal restore 000000000001"]
)
def test_twin_cluster_is_refused_and_a_second_address_is_not(incident, capfd, command, writes):
    incident.lock("/l/job")
    incident.run("revoke /l/job --force --plan plan.json --endpoints a:2379")
    incident.run("revoke /l/job --force --yes --endpoints a:2379")
    with open_incident(Path.cwd(), capfd) as twin:
        for _ in range(writes):
            twin.cluster.put(b"/data")
        assert "another cluster with the same ID" in unwrapped(
            twin.run(f"{command} --yes --endpoints b:2379")
        )
        assert (twin.status, twin.cluster.key_names - {b"/data"}) == (3, set())

    assert "made on a:2379, but this is c:2379" in incident.run(
        f"{command} --yes --endpoints c:2379"
    )
    assert incident.status == 0


def test_plan_of_a_restore_begins_with_the_cluster_and_the_file(incident):
    Path("lockdoctor.toml").write_text(CLUSTERS)
    incident.lock("/l/job")
    incident.run("revoke /l/job --force --yes --cluster prod")

    screen = incident.run("journal restore 000000000001 --dry-run --cluster prod")

    assert screen.startswith("On prod (prod:2379), with lockdoctor.toml\n")


def test_plan_names_no_file_if_the_config_is_turned_off(incident):
    incident.lock("/l/job")

    screen = incident.run("revoke /l/job --force --dry-run --config /dev/null")

    assert screen.startswith("On 127.0.0.1:2379\n")


def test_reused_port_and_last_scan_prove_nothing_about_a_twin(incident, capfd):
    Path("lockdoctor.toml").write_text(STAGING + LIMIT)
    incident.lock("/l/job")
    incident.run("scan --max-hold 2s")
    incident.run("scan --max-hold 2s --endpoints localhost:12379")
    with open_incident(Path.cwd(), capfd) as twin:
        twin.cluster.clock.advance(600.0)
        for _ in range(20):
            twin.cluster.put(b"/data")
        job = twin.lock("/l/job")

        assert "--max-hold" not in twin.run("revoke --dry-run --endpoints prod:2379")
        twin.run(f"{REVOKE} --endpoints localhost:12379")
        assert job in twin.cluster.lease_ids
