"""
Three cron jobs on two clusters share a history, while holds, settings and failures come at random.

Each mail is read as its recipient would read it, and compared with what really happened.
"""

import random
import re
from dataclasses import dataclass, field

import pytest

from lockdoctor.core.model.hold_lengths import family_pattern
from lockdoctor.errors import ClusterUnreachableError
from tests.support.fakes.cluster import FakeClock
from tests.support.scan.cron_jobs import CRON_S, CronJob, Locks

NAMES = [b"/l/a/export", *(b"/l/a/t%d" % n for n in range(4)), b"/l/b/mail", b"/l/b/t1", b"/l/b/t2"]
LONG_LIMIT_S = 30 * 86400.0

HEADLINE = re.compile(
    r"^(WARNING|CRITICAL|UNKNOWN|RESOLVED|No longer reported)(?: on (\w+))?: (\S+)(.*)",
    re.MULTILINE,
)
NAME = re.compile(r"/l/[a-z]/[a-z0-9*]+")


@dataclass
class Inbox:
    """What one job's recipient believes, and is owed."""

    cron: CronJob
    open_families: set = field(default_factory=set)
    is_failing: bool = False
    spread_mails: dict = field(default_factory=dict)
    """The number of mails about further locks, by family."""
    announced: set = field(default_factory=set)
    """The holders' leases that a mail has named or counted as blocking or leaked."""
    last_holders: dict = field(default_factory=dict)
    """The holder's lease of each lock that the recipient believes to be reported."""


class World:
    """The clusters, their queues and the jobs."""

    def __init__(self, directory, seed):
        self.rng, self.clock = random.Random(seed), FakeClock()  # noqa: S311  # test data
        prod, staging = Locks(self.clock), Locks(self.clock)
        staging.cluster_id += 1
        self.queues = {(cluster, name): [] for cluster in (prod, staging) for name in NAMES}
        lines = [(prod, b"/l/", "prod"), (prod, b"/l/b/", "prod"), (staging, b"/l/", "staging")]
        self.inboxes = [
            Inbox(CronJob(directory, cluster, f"job {number}", prefix, label))
            for number, (cluster, prefix, label) in enumerate(lines)
        ]
        self.labels = set()

    def act(self):
        """Let a client, an operator or etcd do something."""
        rng = self.rng
        (cluster, name), queue = rng.choice(list(self.queues.items()))
        inbox = rng.choice(self.inboxes)
        action = rng.choices(
            ["hold", "block", "restart", "free", "limit", "no limit", "election", "outage"],
            [1, 4, 3, 4, 3, 2, 0.4, 0.4],
        )[0]
        if action in {"restart", "free"}:
            cluster.close_sessions(*queue)
            had_queue = bool(queue)
            queue[:] = cluster.block(name) if action == "restart" and had_queue else []
        elif action in {"hold", "block"} and len(queue) < 2:
            queue += cluster.block(name) if action == "block" else [cluster.join(name)]
        elif action == "limit":
            name = rng.choice(sorted(inbox.last_holders) or NAMES)  # people answer their mail
            inbox.cron.set_limits(name, max_hold_s=rng.choice([60.0, LONG_LIMIT_S]))
        elif action == "no limit":
            inbox.cron.tables.pop(name, None)
        elif action == "election":
            cluster.change_leader()
        elif action == "outage":
            cluster.unreachable = ClusterUnreachableError("Cannot reach etcd")

    def run_cron(self, *, is_calm=False):
        """Run each job once, in any order."""
        self.clock.advance(CRON_S)
        for inbox in self.rng.sample(self.inboxes, len(self.inboxes)):
            check, is_lost = inbox.cron.check(), not is_calm and self.rng.random() < 0.1
            self._read(inbox, inbox.cron.mail(check, is_lost=is_lost), check)
            if not is_lost:
                self._require_news(inbox, check)
        for cluster, _ in self.queues:
            cluster.unreachable = None

    def _holder(self, inbox, name):
        return next(iter(self.queues[inbox.cron.cluster, name]), None)

    def _read(self, inbox, mail, check):
        """Check that each statement of a mail is true, and note what it tells."""
        cron = inbox.cron
        assert all(name.encode().startswith(cron.prefix) for name in NAME.findall(mail)), mail
        for label, cluster, subject, rest in HEADLINE.findall(mail):
            assert cluster in {"", cron.label}, mail
            self.labels.add(label)
            is_reminder = "still open" in rest
            if subject == "the":
                assert (label == "UNKNOWN") is (cron.cluster.unreachable is not None), mail
                assert inbox.is_failing is (label == "RESOLVED" or is_reminder), mail
                inbox.is_failing = label == "UNKNOWN"
            elif label == "RESOLVED":
                self._note_resolved(inbox, check, mail, subject)
            elif label == "No longer reported":
                self._note_no_longer_reported(inbox, check, mail, subject, rest)
            elif subject != "Held":  # a pile-up names no lock
                self._note_announcement(inbox, check, subject.encode(), rest)

    def _note_resolved(self, inbox, check, mail, subject):
        family = family_pattern(subject.encode())
        assert family in inbox.open_families, mail
        for name, holder in inbox.last_holders.items():
            if subject.encode() in {name, family_pattern(name)}:
                assert self._holder(inbox, name) != holder, mail
        assert not self._findings(check, family), mail
        if f"No longer reported: {family.decode().rstrip('*')}" in mail:
            return  # the rest of the family follows
        inbox.open_families.remove(family)
        inbox.spread_mails.pop(family, None)
        for name in [name for name in inbox.last_holders if family_pattern(name) == family]:
            del inbox.last_holders[name]

    def _note_no_longer_reported(self, inbox, check, mail, subject, rest):
        family = family_pattern(subject.encode())
        assert family in inbox.open_families, mail
        assert subject.encode() not in self._findings(check), mail
        paragraph = subject + mail.partition(f": {subject}{rest}")[2].split("\n\n")[0]
        is_closed = "ended." in paragraph or "RESOLVED" in mail
        for name in [*inbox.last_holders]:
            has_ended = self._holder(inbox, name) != inbox.last_holders[name]
            is_covered = is_closed and has_ended and family_pattern(name) == family
            if is_covered or name.decode() in NAME.findall(paragraph):
                del inbox.last_holders[name]

    def _note_announcement(self, inbox, check, name, tags):
        family = family_pattern(name)
        findings = self._findings(check, family)
        assert name in findings
        if "(new)" in tags:
            assert (
                self._holder(inbox, name) not in inbox.announced or name not in inbox.last_holders
            )
        if family in inbox.open_families and "still open" not in tags:
            inbox.spread_mails[family] = inbox.spread_mails.get(family, 0) + 1
        inbox.open_families.add(family)
        for other, is_urgent in findings.items():
            inbox.last_holders[other] = holder = self._holder(inbox, other)
            if is_urgent:
                inbox.announced.add(holder)

    def _findings(self, check, family=None):
        """Return the locks that have a finding, and whether each blocks others."""
        findings = getattr(check, "effective_findings", ())
        locks = (finding.lock.lock for finding in findings if finding.lock)
        return {
            lock.name: bool(lock.waiters)
            for lock in locks
            if family in {None, family_pattern(lock.name)}
        }

    def _require_news(self, inbox, check):
        """Check that nothing is held back for longer than the contract allows."""
        assert inbox.is_failing is (inbox.cron.cluster.unreachable is not None)
        for name, is_urgent in self._findings(check).items():
            family, holder = family_pattern(name), self._holder(inbox, name)
            assert family in inbox.open_families
            is_owed = is_urgent and holder not in inbox.announced
            assert not is_owed or inbox.spread_mails.get(family, 0) >= 3, name


@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(seed, marks=pytest.mark.slow) for seed in range(2, 6))]
)
def test_every_mail_is_true_and_none_is_held_back(tmp_path, seed):
    world = World(tmp_path, seed)
    world.run_cron(is_calm=True)
    for _ in range(55):
        for _ in range(world.rng.randrange(4)):
            world.act()
        world.run_cron()
    for (cluster, _), queue in world.queues.items():
        cluster.close_sessions(*queue)
        queue.clear()
    for _ in range(2):
        world.clock.advance(3600)
        world.run_cron(is_calm=True)

    assert {"WARNING", "CRITICAL", "RESOLVED"} <= world.labels
    for inbox in world.inboxes:
        assert not inbox.last_holders
