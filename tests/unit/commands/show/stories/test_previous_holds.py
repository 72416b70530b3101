"""What `show --details`, `history show` and a lock's page have about its previous holds."""

from pathlib import Path

from lockdoctor.commands.serve.hold_bars import read_lock_history
from lockdoctor.history.reader import open_reader
from tests.support.factories.history import a_clock


def test_chart_compares_the_current_hold_with_the_previous_ones(incident):
    for _ in range(3):
        incident.job("/l/orders", None)
    incident.lock("/l/orders")
    for _ in range(50):
        incident.cluster.put(b"/other", b"data")

    chart = incident.run("show /l/orders --details").partition("Hold times")[2].partition("\n\n")[0]

    title, *rows = (line.split() for line in chart.splitlines())
    assert "revisions" in title
    assert [row[0] for row in rows] == ["current", "previous", "previous", "previous"]
    assert rows[0][2] == "50+"
    assert all(len(row[1]) * 10 < len(rows[0][1]) for row in rows[1:])


def test_released_hold_is_listed_for_its_own_lock_only(incident):
    incident.run("check /l/ --history history.db")  # so that the hold's start has a bound
    cluster, lease = incident.cluster, incident.lock("/l/orders")
    cluster.at(cluster.now + 10, lambda: incident.unlock("/l/orders", lease))
    incident.run("scan /l/ --window 30s --history history.db")

    screen = incident.run("history show /l/orders --history history.db")
    with open_reader(Path("history.db"), a_clock(cluster.now)) as reader:
        own, other = (
            read_lock_history(reader, cluster.cluster_id, ["fake:2379"], name)
            for name in (b"/l/orders", b"/l/other")
        )

    assert "1 released hold lasted at least 8s and at most 11s." in screen
    assert (len(own.seen), len(own.ended), len(other.seen), len(other.ended)) == (1, 1, 0, 0)
