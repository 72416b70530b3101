"""The markup of the HTML report."""

import re
from pathlib import Path

import pytest

from lockdoctor.core.model.recent_runs import SeenHolder
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.html.locks import MAX_MEMBERS
from lockdoctor.output.html.page import MAX_FINDINGS
from tests.support.factories import checks
from tests.support.factories.report_examples import (
    a_deadlock,
    a_healthy_lock,
    a_later_run,
    a_leak,
    an_undetermined_lock,
)
from tests.support.factories.reports import (
    a_report,
    a_session,
)
from tests.support.output.html_page import write_page


@pytest.mark.parametrize("config", ["/etc/l.toml", None])
def test_every_command_has_the_config_file_even_if_flags_reach_the_cluster(config, tmp_path):
    flags = UserFlags(
        lockdoctor=("--cluster", "prod"),
        portable=("--endpoints", "a:1"),
        configured=("--cluster", "prod", "--config", config) if config else (),
        config=config,
    )
    page = write_page(tmp_path, a_report(a_leak(), user_flags=flags)).read_text()

    commands = [re.sub("<[^>]*>", "", text) for text in re.findall("<pre>(.*?)</pre>", page)]
    assert {command.count("--config") for command in commands} == {int(bool(config))}
    assert all(("--cluster prod" in command) is bool(config) for command in commands)


@pytest.mark.parametrize(
    ("report", "status"),
    [
        (a_report(a_healthy_lock()), "OK"),
        (a_report(a_healthy_lock(), interrupted="Ctrl-C"), "UNKNOWN"),
        (a_report(an_undetermined_lock()), "UNKNOWN"),
        (a_report(a_leak(), interrupted="Ctrl-C"), "WARNING"),
    ],
)
def test_scan_that_failed_or_decided_nothing_is_not_ok(report, status, tmp_path):
    assert re.findall("<strong>(.*?)<", write_page(tmp_path, report).read_text()) == [status]


def test_large_report_is_bounded_and_counts_what_it_leaves_out(tmp_path):
    leaks = [a_leak(b"/my-lock/leak-%d" % number) for number in range(MAX_FINDINGS + 10)]
    healthy = [a_healthy_lock(b"/my-lock/ok-%d" % number) for number in range(2 * MAX_MEMBERS)]

    page = write_page(tmp_path, a_report(*leaks, *healthy)).read_text()

    assert page.count("<tr") < MAX_MEMBERS + 10
    assert page.count("<article") == MAX_FINDINGS + 1  # and the steps
    assert all(text in page for text in ("ok-* (1,000)", "750 more locks", "10 more findings"))


def test_named_cluster_is_shown_and_used_in_commands(tmp_path: Path) -> None:
    flags = UserFlags(
        lockdoctor=("--cluster", "prod"),
        portable=("--endpoints", "a:1", "--cacert", "/ca.pem"),
        configured=("--cluster", "prod", "--config", "/etc/l.toml"),
    )
    page = write_page(tmp_path, a_report(a_leak(), user_flags=flags)).read_text()

    assert ">prod · " in page
    assert "--cluster prod --config /etc/l.toml" in re.sub("<[^>]*>", "", page)


@pytest.mark.parametrize(
    ("report", "subject"),
    [
        (a_report(), None),
        (a_deadlock(), None),
        (a_later_run(), None),
        (a_report(a_leak()), b"/my-lock/orders"),
        (a_report(a_healthy_lock()), b"/my-lock/fine"),
        (a_report(sessions=(a_session(),), prefixes=()), b"51"),
    ],
)
def test_every_kind_of_report_renders_a_self_contained_page(
    report: Report, subject: bytes | None, tmp_path: Path
) -> None:
    page = write_page(tmp_path, report, subject).read_text()

    assert not re.search(r'(src|href)\s*=(?!"#)|@import|url\(', page)
    assert subject is None or "<article" in page


@pytest.mark.parametrize(
    ("lock", "is_said"), [(checks.a_suspect(warns=True), True), (checks.a_leak(), False)]
)
def test_card_points_to_a_known_holders_log_unless_the_leak_is_proven(lock, is_said, tmp_path):
    key = lock.lock.holder
    seen = SeenHolder(hold=key.hold, process="orders (pid 9414)", host="web-3", seen_at=0.0)

    page = write_page(tmp_path, a_report(lock, seen_holders={key.lease_id: seen})).read_text()

    assert ("log for progress" in page) is is_said
