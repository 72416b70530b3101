"""Each limit and kind of the example file changes a report, in the place where the file has it."""

import re

import pytest
from msgspec.structs import replace

from lockdoctor.config import tables
from lockdoctor.config.file import parse_config
from lockdoctor.config.toml_reader import parse_toml
from tests.support.paths import ROOT
from tests.support.scan.repeated_scans import UNLIMITED, looks, nothing
from tests.support.scan.scans import leak

FILE = ROOT / "docs/operating/lockdoctor.toml"
TEXT = FILE.read_text().replace("# max_wait =", "max_wait =")

OTHER_VALUES = {
    "suspect_after": '"1s"',
    "max_idle_session": '"1s"',
    "pile_up": "2",
    "max_hold": '"59m"',
    "critical_hold": '"2m"',
    "max_wait": '"1s"',
    "max_ttl": '"1s"',
    "progress": '"/elsewhere/"',
    "max_stall": '"1s"',
    "kind": '"ignore"',
}
WITH_OWN_TESTS = {"prefix", "prefix_hex", "progress_url"}


def with_value(text, key, value):
    return re.sub(rf"^{key} = \S+", f"{key} = {value}", text, count=1, flags=re.MULTILINE)


def report_with(text, directory):
    def set_up(cluster):
        cluster.put(b"/elsewhere/step")
        for name in (b"/my-lock/a", b"/my-lock/b", b"/my-lock/b", b"/my-lock/scheduler", b"/other"):
            leak(cluster, name)

    def work(cluster):
        cluster.put(b"/jobs/state/step")
        for _ in range(6):
            cluster.session(60)

    directory.mkdir()
    policy = replace(parse_config(parse_toml(FILE, text)).build_policy({}), is_alerting=True)
    request = replace(UNLIMITED, prefixes=(b"/my-lock/", b"/other/"), policy=policy)
    reports = looks(directory, set_up, work, work, work, nothing, request=request)
    return [
        (verdict.kind, verdict.severity, verdict.key, *map(type, verdict.evidence))
        for report in reports
        for verdict in (
            *report.findings,
            *(v for lock in report.lock_groups for v in lock.verdicts),
        )
    ]


@pytest.mark.slow
@pytest.mark.parametrize(("key", "value"), OTHER_VALUES.items())
def test_another_value_gives_another_report(tmp_path, key, value):
    # A lock that is over its limit is reported as leaked, and for nothing less.
    text = with_value(TEXT, "max_hold", '"59m"') if key in {"max_wait", "progress"} else TEXT
    changed = with_value(text, key, value)

    assert report_with(changed, tmp_path / "a") != report_with(text, tmp_path / "b")


def test_no_limit_is_left_out_and_none_is_without_effect():
    assert {*OTHER_VALUES, *WITH_OWN_TESTS} == {*tables._PREFIX, *tables.TOP}
    assert parse_config(parse_toml(FILE, TEXT)).warnings == ()
