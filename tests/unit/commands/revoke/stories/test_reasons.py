"""A command that frees nothing says why, and what the user can do next."""

import re
import uuid
from pathlib import Path

import pytest

from tests.support.commands.incident import keys_of, put, revoke_steps, unwrapped

ACCEPT = """
[[accept]]
lock = "/locks/known"
verdict = "leaked-lock"
until = 2999-01-01
reason = "x"
"""


def test_script_lists_each_finding_that_it_leaves_alone_with_the_real_reason(incident):
    Path("lockdoctor.toml").write_text(ACCEPT)
    cluster = incident.cluster
    cluster.put(b"/locks/export", uuid.uuid1().bytes, cluster.grant(3600))
    incident.lock("/locks/known")
    put(incident, "/locks/hand-made")
    line = "revoke -p /locks/ --max-hold 5s --yes"

    left_alone = incident.json(line)["plan"]["left_alone"]
    screen = unwrapped(incident.run(line))

    assert {lock["lock"]: lock["reason"]["text"][:18] for lock in left_alone} == {
        "/locks/export": "Too few keepalives",
        "/locks/known": "Accepted in lockdo",
        "/locks/hand-made": "/locks/hand-made i",
    }
    assert all(
        f"{lock['lock']} (leaked): {lock['reason']['text'][:18]}" in screen for lock in left_alone
    )
    assert len(keys_of(incident)) == 3


@pytest.mark.parametrize("has_other_key", [True, False])
@pytest.mark.parametrize("flags", ["--force", "--max-hold 5s"])
def test_dry_run_says_if_yes_would_need_how(incident, has_other_key, flags):
    session = incident.cluster.session(15)
    (incident.lock if has_other_key else incident.job)("/l/other", session)
    incident.lock("/l/job", session)

    screen = unwrapped(incident.run(f"revoke /l/job {flags} --dry-run"))

    assert "lease stays" in screen
    assert ("--how release" in screen.partition("Dry run")[2]) is has_other_key


def test_unrecognized_key_is_freed_by_the_printed_steps(incident):
    put(incident, "/jobs/nightly")

    (show,) = re.findall(r"lockdoctor show .*", incident.run("revoke /jobs/nightly", typed=""))
    (revoke,) = revoke_steps(incident.run(show))
    incident.run(revoke, typed="/jobs/nightly\n")

    assert show == "lockdoctor show /jobs/nightly --kind lock"
    assert keys_of(incident) == set()


@pytest.mark.parametrize(("key", "has_lease"), [("/services/web-1", True), ("/app/config", False)])
def test_key_that_looks_like_a_registration_or_data_gets_no_step(incident, key, has_lease):
    incident.cluster.put(key.encode(), b"x", incident.cluster.session(15) if has_lease else 0)

    assert "--kind" not in incident.run(f"revoke {key}", typed="")


@pytest.mark.parametrize("flags", ["/l/job", "/l/job --force --yes", "-p /l/ --whole-prefix --yes"])
def test_key_that_outlived_its_lease_is_refused_with_the_fix(incident, flags):
    incident.cluster.lose(incident.lock("/l/job"))

    screen = unwrapped(incident.run(f"revoke {flags}", ""))

    assert (incident.status, len(keys_of(incident))) == (1, 1)
    assert ("etcdctl del" in screen, "Gone" in screen) == (True, False)
