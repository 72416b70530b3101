"""A job keeps its open incidents when the endpoints in its config file are edited."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check import job

CHECK = "check --config lockdoctor.toml --changes"


def use_endpoints(*hosts):
    endpoints = ", ".join(f'"{host}:2379"' for host in hosts)
    prefix = '[[prefix]]\nprefix = "/jobs/"\nmax_hold = "1m"\n'
    Path("lockdoctor.toml").write_text(f"[connection]\nendpoints = [{endpoints}]\n{prefix}")


def mails(incident, flags=""):
    """Return what two checks print."""
    printed = ""
    for _ in range(2):
        incident.cluster.clock.advance(300)
        printed += incident.run(f"{CHECK} {flags}")
    return printed


@pytest.fixture
def leases(incident):
    use_endpoints("a", "b", "c")
    incident.run("list /other/")  # with an empty history, the first check would be UNKNOWN
    return {name: incident.lock(name) for name in ("/jobs/open", "/jobs/ends")}


@pytest.mark.parametrize("edits", [["abx"], ["x"], ["abcx", "abc"], ["abx", "ayx"]], ids=str)
def test_open_leak_is_not_new_and_one_that_ended_is_resolved(incident, leases, edits):
    assert mails(incident).count("(new)") == 2
    for hosts in edits[:-1]:
        use_endpoints(*hosts)
        assert mails(incident) == ""
    use_endpoints(*edits[-1])
    incident.unlock("/jobs/ends", leases["/jobs/ends"])

    mail = mails(incident)

    assert (mail.count("RESOLVED"), "(new)" in mail) == (1, False)
    assert mail.splitlines()[0].endswith("/jobs/ends")


@pytest.mark.usefixtures("leases")
def test_upgrade_repeats_no_mail_and_neither_does_an_edit_after_it(incident, monkeypatch):
    add_clusters = job.add_clusters
    with monkeypatch.context() as patch:  # 0.9.0 has the same records, but no pointer to them
        patch.setattr(job, "add_clusters", lambda *args: replace(add_clusters(*args), file_id=""))
        assert "(new)" in mails(incident)

    assert mails(incident) == ""
    use_endpoints("a", "b", "d")
    assert mails(incident) == ""


@pytest.mark.usefixtures("leases")
def test_endpoints_from_a_flag_or_a_variable_are_other_jobs(incident, monkeypatch):
    assert "(new)" in mails(incident)
    assert "(new)" in mails(incident, "--endpoints staging:2379")
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", "test:2379")
    assert "(new)" in mails(incident)
