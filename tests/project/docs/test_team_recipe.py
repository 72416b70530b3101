"""With the manual's cron lines for teams, only the cluster's owner hears of a session leak."""

import re
import shlex

from lockdoctor.cli import main
from tests.support.fakes.cluster import FakeClock
from tests.support.paths import ROOT
from tests.support.scan.cron_jobs import TTL_S, CronJob, Locks

RECIPE = re.compile(r"MAILTO=([\w-]+)@\S+\n\S+ \* \* \* \* \S+lockdoctor (check .*)")


def test_team_hears_nothing_of_another_teams_session_leak(tmp_path):
    cluster, jobs = Locks(FakeClock()), {}
    for reader, line in RECIPE.findall((ROOT / "docs/guides/monitoring.md").read_text("utf-8")):
        flags = main._parse(shlex.split(line)).keywords["flags"]
        (prefix,) = flags.text_prefixes
        jobs[reader] = CronJob(tmp_path, cluster, reader, prefix.encode())
        jobs[reader].scans_sessions = not flags.no_sessions
    cluster.join(b"/payments/batch")
    CronJob(tmp_path, cluster, "init", b"/my-lock/").check()  # the guide's `init` stores a run

    mails = dict.fromkeys(jobs, "")
    for _ in range(4):
        for _ in range(20):
            cluster.session(TTL_S)
        for reader, job in jobs.items():
            mails[reader] += job.mail()
        cluster.clock.advance(300)

    assert mails["payments"] == ""
    assert "session leak" in mails["etcd-owners"].lower()
