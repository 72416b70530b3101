"""In a project's directory, the printed steps include `--source .`, whatever its language."""

import re
import uuid
from functools import partial
from pathlib import Path

import pytest


@pytest.mark.parametrize(
    ("file", "is_offered"),
    [
        ("go.mod", True),
        ("pom.xml", True),
        ("package.json", True),
        ("pyproject.toml", True),
        ("notes.txt", False),
    ],
)
def test_source_is_offered_beside_a_projects_build_file(incident, file, is_offered):
    incident.lock("/shop/a")
    Path(file).touch()

    assert ("--local --source ." in incident.run("scan /shop/")) is is_offered


def test_screen_says_once_that_the_other_names_have_no_mention(incident):
    for name in ("/shop/a", "/shop/b", "/shop/c"):
        incident.lock(name)
    Path("a.js").write_text("lock('/shop/a')")

    screen = incident.run("scan /shop/ --source .")

    assert (screen.count("a.js:1"), screen.count("no mention")) == (1, 1)


JOBS = """import etcd3
client = etcd3.client()
def export():
    with client.lock("exports", ttl=15):
        work()
def bill():
    with client.lock("bills", ttl=15):
        work()
"""


@pytest.mark.parametrize("jobs", [{"exports": "export"}, {"exports": "export", "bills": "bill"}])
def test_lost_python_lock_gets_its_code(incident, jobs):
    cluster = incident.cluster
    for name in jobs:
        lease = cluster.session(15)
        cluster.put(f"/locks/{name}".encode(), uuid.uuid1(node=1).bytes, lease)
        cluster.at(cluster.clock.now() + 6, partial(cluster.stop_renewing, lease))
    Path("jobs.py").write_text(JOBS)

    screen = incident.run("scan /locks/ --source . --window 40s")

    assert "lost" in screen
    place = r"(\w+) \(jobs.py:\d+\)" if len(jobs) > 1 else r" +jobs.py:\d+ +(\w+)"
    assert sorted(re.findall(place, screen)) == sorted(jobs.values())
    assert "Session" not in screen
    assert "keeps the lock" not in screen
