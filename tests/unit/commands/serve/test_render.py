"""The web UI, without JavaScript."""

import re
import shlex
from functools import partial
from html import unescape
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from lockdoctor.commands.check.health import Health
from lockdoctor.commands.serve.hold_bars import LockHistory
from lockdoctor.commands.serve.render import NO_HISTORY
from lockdoctor.core.evidence.queue import Ending
from lockdoctor.core.locks.locks import Hold
from lockdoctor.core.model.hold_lengths import PastHold
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.locks import MAX_FAMILIES, MAX_MEMBERS
from tests.support.factories.live_states import an_event
from tests.support.factories.report_examples import everything
from tests.support.factories.reports import a_key, a_lock, a_lock_report, a_report
from tests.support.factories.shared_cluster import a_shared_cluster
from tests.support.factories.stored import a_cluster, a_stored_hold
from tests.support.fakes.cluster import START
from tests.support.scan.continuous_scans import observed
from tests.support.scan.scans import leak, scanned, with_limit
from tests.support.serve.site import RunningSite

ORDERS = b"/my-lock/orders"


def test_pages_are_complete_without_javascript(site: RunningSite) -> None:
    assert site.get("/").status == 200
    site.history = LockHistory(seen=[a_stored_hold(hold=Hold(ORDERS + b"/1", 1))])
    site.show(everything(), an_event(lock=ORDERS))

    page = unescape(site.get("/").text)
    assert page.index("<table") < page.index('class="group"') < page.index("Recent events")
    link = f"locks/?name={quote(ORDERS, safe='')}"
    assert f'href="{link}"' in page

    lock_page = site.get(f"/{link}").text
    assert site.get(f"/locks/{quote(ORDERS, safe='')}").status == 404
    assert 'class="chart"' in lock_page
    assert "Previous holds" in lock_page
    assert lock_page.count("<time>") == 1


@pytest.mark.parametrize("has_history", [True, False])
def test_revoke_command_keeps_the_limit_only_with_the_history_that_proves_it(site, has_history):
    history = ("--history", "/var/lib/locks.db") if has_history else ()
    flags = UserFlags(limits=("--max-hold", "10s"), history=history, has_history=has_history)
    site.show(replace(scanned(leak, with_limit(10.0)), user_flags=flags))

    blocks = re.findall("<pre>(.*?)</pre>", site.get("/").text)
    (command,) = (re.sub("<.*?>", "", block) for block in blocks if "revoke" in block)

    assert ("--max-hold 10s" in command) == has_history
    assert command.endswith(" ".join(history))


def test_only_html_requests_enable_per_second_sampling(site):
    """Prometheus and API clients poll all day, and draw no chart."""
    site.show(everything())
    site.get("/metrics")
    site.get("/api/v1/report")
    assert not site.audience.has_viewers()

    site.get("/")

    assert site.audience.has_viewers()


def test_unknown_lock_is_not_found_in_ui_and_api(site: RunningSite) -> None:
    site.show(a_report())

    assert site.get("/locks/?name=x").status == 404
    assert site.get("/api/v1/locks?name=x").text == '{"error":"No such lock: x"}'


@pytest.mark.foresees_failures
def test_etcd_error_is_shown_above_last_report(site: RunningSite) -> None:
    site.show(everything())
    assert "Cannot reach" not in site.get("/").text
    site.show(everything(), error="Cannot reach etcd.")

    page = site.get("/").text
    assert page.index("Cannot reach etcd.") < page.index("<h1>")


@pytest.mark.foresees_failures
@pytest.mark.parametrize(
    ("report", "error", "status"),
    [
        (None, None, Health.UNKNOWN),
        (None, "Cannot reach etcd.", Health.UNKNOWN),
        (a_shared_cluster(has_leaks=False), None, Health.OK),
        (a_shared_cluster(has_leaks=False), "Cannot reach etcd.", Health.UNKNOWN),
        (a_shared_cluster(has_leaks=True), "Cannot reach etcd.", Health.CRITICAL),
        (everything(), None, Health.WARNING),
    ],
)
def test_banner_has_the_status_of_the_metrics(site: RunningSite, report, error, status) -> None:
    site.show(report, error=error)

    assert re.findall("<strong>(.*?)<", site.get("/").text) == [status.name]
    assert f'lockdoctor_status{{cluster="prod"}} {status.value}' in site.get("/metrics").text


@pytest.mark.parametrize(("name", "shown"), [("a:1,b:2,c:3", "a:1 +2"), ("eu,us", "eu,us")])
def test_cluster_without_a_name_goes_by_its_first_endpoint(name: str, shown: str) -> None:
    with RunningSite([name]) as site:
        site.show(a_report(), cluster=name)

        assert f"<h1>{shown}</h1>" in site.get("/").text


@pytest.mark.foresees_failures
def test_overview_lists_monitored_and_stored_clusters_worst_first() -> None:
    elsewhere = a_cluster(cluster_id=7, endpoint="etcd-7:2379")
    with RunningSite(["prod", "test", "dead"]) as site:
        site.show(everything())
        site.show(a_report(), cluster="test")
        site.show(None, cluster="dead", error="Cannot reach etcd.")
        page = site.get("/").text
        assert "dead: Cannot reach etcd." in page
        assert "3 clusters: 1 with findings, 1 not scanned" in page
        assert re.findall("<strong>(.*?)<", page) == ["UNKNOWN"]
        assert page.index("dead</a> UNKNOWN") < page.index("prod</a> WARNING")
        assert page.rindex(">WARNING<") < page.rindex(">OK<")
        assert NO_HISTORY in page

        site.show(a_report(), cluster="test", error="Cannot reach etcd.")
        assert ">OK<" not in site.get("/").text

        site.stored_fleet = (elsewhere,)
        site.show(a_report(), cluster="test")
        page = site.get("/").text
        assert NO_HISTORY not in page
        assert "<span>etcd-7:2379</span>" in page
        assert f'href="locks/?name={quote(ORDERS, safe="")}&amp;cluster=prod"' in page


@pytest.mark.parametrize("path", ["/", "/locks/?name=/l/orders"])
def test_event_says_force_released_only_for_the_hold_that_revoke_ended(site, path) -> None:
    keys = []

    def hold_twice(cluster) -> None:
        session = cluster.session(60)
        key_name = b"/l/orders/%x" % session
        for at in (START + 1.0, START + 5.0):
            cluster.at(at, lambda: keys.append(cluster.put(key_name, lease_id=session)))
            cluster.at(at + 2.0, partial(cluster.delete, key_name))

    live_states = observed(hold_twice, 10.0)
    events = [event for live_state in live_states for event in live_state.events]
    freed = PastHold(
        lock=events[0].lock,
        hold=keys[0].hold,
        ending=Ending.FORCE_RELEASED,
        ended_at=START + 3.0,
        at_least_s=2.0,
        at_most_s=None,
    )
    unlocked = replace(freed, hold=keys[1].hold, ending=Ending.RELEASED)
    site.history = LockHistory(ended=[freed, unlocked])
    site.show(live_states[-1].report, *events)

    newest_first = re.findall(r"</time> /l/orders: ([a-z-]+)", site.get(path).text)

    assert newest_first == ["released", "acquired", "force-released"]


@pytest.mark.parametrize("is_one_family", [True, False])
def test_page_that_omits_locks_names_a_whole_command_that_lists_them(site, is_one_family) -> None:
    numbers = [b"%d" % number for number in range(max(MAX_FAMILIES, MAX_MEMBERS) + 1)]
    to_letters = bytes.maketrans(b"0123456789", b"ghijklmnop")
    names = [b"/my-lock/" + (it if is_one_family else it.translate(to_letters)) for it in numbers]
    report = a_report(*(a_lock_report(a_lock(name, holder=a_key(lock=name))) for name in names))
    flags = ("--endpoints", "etcd:2379")
    site.show(replace(report, user_flags=UserFlags(portable=flags)))

    hints = re.findall(r"more \w+; (.*?) has them all", unescape(site.get("/").text))

    assert {tuple(shlex.split(hint)) for hint in hints} == {
        ("lockdoctor", "scan", "/my-lock/", "--format", "json", *flags)
    }
