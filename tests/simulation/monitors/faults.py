"""The table: at least one row for every finding."""

from functools import partial
from itertools import count

from lockdoctor.core.locks.alarms import NOSPACE, ClusterAlarm
from tests.simulation.monitors.service import TTL_S, Excuse, Promise, Service, Stage

BROKEN = (Stage.FAULTY, Stage.CHANGED)
ETCD_ALARM = "etcd-alarm"
"""An alarm of etcd is no verdict, but monitors report it like one."""

VERDICTS, LIMITS = "verdicts.md", "reference/limitations.md"
NOT_IN_CHECK = (Promise.FIRES,)
AFTER_RELOAD = Excuse("serve watch", (Promise.LASTS,), LIMITS, "proven again after a reload")


class Leak(Service):
    """A hold passes its limit, and later blocks a waiter."""

    findings = ("leaked-lock",)
    settings = 'max_hold = "2m"'

    def fail(self):
        self.join(b"job")

    def change(self):
        self.join(b"job")


class LeakOnSharedSession(Service):
    """A process has one session, which is much older than the hold that it leaks."""

    findings = ("leaked-lock",)
    also = ("suspected-leak",)
    settings = 'max_hold = "2m"'

    def begin(self):
        self.session = self.open()
        self.every(20, partial(self.attempt, b"job", self.session), Stage.HEALTHY)

    def fail(self):
        self.join(b"report", self.session)


class LeakOnBusyEtcd(Service):
    """Its waiters give up, and their keys are in so few revisions that a check often finds none."""

    findings = ("leaked-lock",)
    also = ("suspected-leak",)
    settings = 'max_hold = "2m"'
    needs_fake = True

    def begin(self):
        super().begin()
        self.every(60, self.cluster.compact)

    def fail(self):
        self.join(b"job")
        self.every(600, partial(self.job, b"job", 310), *BROKEN)


class Suspect(Service):
    """A hold without a limit, whose waiters later give up."""

    findings = ("suspected-leak", "blocked-queue")
    settings = 'suspect_after = "2m"'

    def fail(self):
        self.join(b"job")

    def change(self):
        self.every(15, partial(self.job, b"job", 10), Stage.CHANGED)


class BlockedQueue(Service):
    """A job within its limit makes others wait for too long."""

    findings = ("blocked-queue",)
    settings = 'max_hold = "1d"\nmax_wait = "2m"'
    also = ("suspected-leak",)

    def fail(self):
        self.join(b"job")
        self.join(b"job")

    def change(self):
        self.join(b"job")


class QueueMovedByExpiry(Service):
    """Clients neither unlock nor send keepalives, so each holds the lock until it expires."""

    findings = ("blocked-queue",)
    also = ("expiring-waiters", "lost-lock")
    excuses = (
        Excuse("check", NOT_IN_CHECK, LIMITS, "moves only by expiry"),
        Excuse("serve watch", (Promise.AS_SOON,), LIMITS, "after its last normal release"),
        AFTER_RELOAD,
    )

    def fail(self):
        self.every(25, lambda: self.join(b"job", self.cluster.grant(TTL_S)), *BROKEN)


class Deadlock(Service):
    findings = ("deadlock",)
    also = ("suspected-leak", "blocked-queue")
    endings = frozendict(check=2, serve=2)

    def fail(self):
        one, other = self.join(b"job").lease_id, self.join(b"stock").lease_id
        self.join(b"stock", one)
        self.join(b"job", other)

    def change(self):
        self.join(b"job")


class SelfDeadlock(Service):
    """A session locks the parent of a name that it holds."""

    findings = ("self-deadlock",)
    also = ("suspected-leak", "blocked-queue")
    endings = frozendict(check=2)  # the nested lock blocks too, with the same key

    def fail(self):
        self.join(b"job", self.join(b"job/part").lease_id)

    def change(self):
        self.join(b"job")


class SecondCampaign(Service):
    """A leader campaigns again without resigning."""

    findings = ("self-deadlock",)

    def begin(self):
        self.join(b"leader", self.cluster.session(TTL_S), b"10.0.0.7:8080")

    def fail(self):
        self.join(b"leader", value=b"10.0.0.7:8080")


class StalledByKey(Service):
    """A leader stops writing its progress. Later a standby joins, and at last it works again."""

    findings = ("stalled-holder",)
    settings = 'progress = "/progress{home}"\nmax_stall = "2m"'

    def begin(self):
        self.join(b"leader", value=b"node-1")
        self.every(10, self.work, Stage.HEALTHY, Stage.FIXED)

    def work(self):
        self.cluster.put(b"/progress%sdone" % self.home, b"1")

    def fix(self):
        """Let the same leader work again."""


class StalledByPage(StalledByKey):
    """The same with a page, and a restart as the fix."""

    settings = 'progress_url = "{page}"\nmax_stall = "2m"'

    def work(self):
        self.page = str(int(self.page) + 1)

    def change(self):
        self.join(b"leader", self.cluster.session(TTL_S), b"node-2")

    fix = Service.fix


class EternalLock(Service):
    findings = ("eternal-lock",)

    def fail(self):
        self.key = self.cluster.put(self.home + b"job/694da2b1945dbc17").key

    def change(self):
        self.join(b"job")

    def fix(self):
        self.cluster.delete(self.key)
        Service.fix(self)


class DataInQueue(Service):
    """A new mutex waits for the data under its name."""

    findings = ("eternal-lock",)
    also = ("suspected-leak",)
    excuses = (
        Excuse(
            "serve watch",
            (Promise.AS_SOON, Promise.BEFORE_CHECK),
            LIMITS,
            "reread plain data every 5m",
        ),
    )

    def begin(self):
        for number in range(20):
            self.cluster.put(self.home + b"data/%d" % number, b"1")
        self.key = self.cluster.put(self.home + b"job/limits", b"1").key

    def fail(self):
        self.join(b"job")

    fix = EternalLock.fix


class EternalRegistration(Service):
    findings = ("eternal-registration",)
    settings = 'kind = "registration"'

    def begin(self):
        self.cluster.put(self.home + b"node-1", b"10.0.0.1:80", self.cluster.session(TTL_S))

    def fail(self):
        self.key = self.cluster.put(self.home + b"node-2", b"10.0.0.2:80").key

    fix = EternalLock.fix


class DuplicateRegistration(Service):
    findings = ("duplicate-registration",)
    settings = 'kind = "registration"'

    def begin(self):
        self.register()

    def register(self):
        session = self.open()
        self.cluster.put(self.home + b"api/node-%d" % len(self.sessions), b"10.0.0.1:80", session)

    def fail(self):
        self.register()
        self.register()

    def change(self):
        self.register()

    def fix(self):
        super().fix()
        self.register()


class NoLeader(Service):
    """Patroni's members stay, but none takes the leader key."""

    findings = ("no-leader",)
    home = b"/service/"

    def begin(self):
        member = b'{"conn_url":"postgres://10.0.0.1/postgres","api_url":"http://10.0.0.1/patroni"}'
        for name in (b"pg1", b"pg2"):
            self.cluster.put(b"/service/db/members/" + name, member, self.open(30))
        self.fix()

    def fail(self):
        self.cluster.delete(b"/service/db/leader")

    def fix(self):
        self.cluster.put(b"/service/db/leader", b"pg1", self.sessions[0])


class LostLock(Service):
    """The leader pauses for longer than its TTL, again and again."""

    findings = ("lost-lock",)
    excuses = (
        Excuse("check", NOT_IN_CHECK, VERDICTS, "`check` knows only the losses that"),
        Excuse(
            "serve", (Promise.ENDS_ONCE, Promise.CLEARS), VERDICTS, "lapses without a `RESOLVED`"
        ),
        Excuse("watch", (Promise.LASTS,), VERDICTS, "A restarted `watch` forgets"),
    )

    def begin(self):
        self.campaign()
        self.every(320, lambda: self.cluster.stop_renewing(self.sessions[-1]), *BROKEN)
        self.every(5, self.campaign)

    def campaign(self):
        if not (self.sessions and self.sessions[-1] in self.cluster.lease_ids):
            self.join(b"leader", value=b"node-1")

    def fix(self):
        """Do not pause anymore."""


class ExpiringWaiters(Service):
    """Standbys send no keepalives while they wait, and others take their places."""

    findings = ("expiring-waiters",)
    period_s = 50

    def begin(self):
        self.join(b"leader", self.cluster.session(TTL_S), b"node-1")
        self.join(b"leader", value=b"node-2")

    def fail(self):
        super().fix()
        self.every(self.period_s, self.queue, *BROKEN)

    def queue(self):
        self.join(b"leader", self.cluster.grant(TTL_S), b"node-2")

    def fix(self):
        self.join(b"leader", value=b"node-2")


class ExpiringStandby(ExpiringWaiters):
    """The only standby queues again some seconds after it has expired."""

    period_s = TTL_S + 13
    excuses = (
        Excuse(
            "check",
            (Promise.FIRES, Promise.AS_SOON, Promise.LASTS, Promise.ENDS_ONCE),
            VERDICTS,
            "finds the queue empty",
        ),
        AFTER_RELOAD,
    )


class LateRenewal(Service):
    findings = ("late-renewal",)
    excuses = (
        Excuse("check", NOT_IN_CHECK, VERDICTS, "because it samples each lease at most once"),
    )

    def begin(self):
        self.leader = self.join(b"leader", value=b"node-1").lease_id

    def fail(self):
        self.close(self.leader)
        self.sessions.append(self.cluster.session(TTL_S, renewed_every_s=TTL_S - 4))
        self.join(b"leader", self.sessions[-1], b"node-1")

    def fix(self):
        super().fix()
        self.begin()


class LongTtl(Service):
    findings = ("long-ttl",)
    excuses = (
        Excuse(
            "check",
            (Promise.ENDS_ONCE,),
            "concepts/incidents.md",
            "One note covers a directory's locks",
        ),
    )
    settings = 'max_hold = "1d"'

    def fail(self):
        self.join(b"job", self.open(900))


class LockPileUp(Service):
    """A family with short holds stops releasing its locks, and later stops acquiring them."""

    findings = ("lock-pile-up",)
    also = ("suspected-leak",)

    def begin(self):
        numbers = count(1000)
        self.every(20, lambda: self.job(b"tick/%d" % next(numbers)), Stage.HEALTHY, Stage.FIXED)
        self.every(40, lambda: self.join(b"tick/%d" % next(numbers)), Stage.FAULTY)


class AbandonedSessions(Service):
    """Requests give up on a long job's lock, and leave their sessions open. Then they stop."""

    findings = ("leaked-session",)
    settings = 'max_hold = "1d"'
    period_s = 40

    def fail(self):
        self.join(b"job")
        self.every(self.period_s, partial(self.attempt, b"job"), Stage.FAULTY)


class SlowSessionLeak(AbandonedSessions):
    """The same with so few requests that `serve` never sees three at once."""

    period_s = 290
    lasts_from_s = 3 * period_s
    excuses = (Excuse("", (), "concepts/incidents.md", "while three of them"),)


class PerRequestLeak(AbandonedSessions):
    """The first request leaks the lock, and all later ones their sessions. etcd compacts."""

    findings = ("leaked-lock", "leaked-session")
    also = ("suspected-leak",)
    settings = 'max_hold = "2m"'
    endings = frozendict(serve=2)
    excuses = (Excuse("check serve watch", (Promise.STAYS_SEVERE,), VERDICTS, "in the last 10m"),)

    def change(self):
        self.cluster.compact()


class SessionPileUp(AbandonedSessions):
    """The same, but the requests become more frequent, and go on."""

    findings = ("leaked-session", "session-pile-up")
    top_settings = "pile_up = 40"

    def change(self):
        self.every(30, partial(self.attempt, b"job"), Stage.CHANGED)


class GrowingSessions(Service):
    """Sessions leak that never used a lock. Then the requests stop."""

    findings = ("leaked-session",)
    excuses = (
        Excuse(
            "check serve watch",
            (Promise.LASTS,),
            "concepts/incidents.md",
            "Growth alone may be a pool",
        ),
        Excuse("serve", (Promise.ENDS_ONCE,), "guides/serve.md", "`no longer growing`"),
        Excuse("serve watch", (Promise.AS_SOON,), LIMITS, "Growth alone takes"),
    )

    def fail(self):
        self.every(40, self.open, Stage.FAULTY)


class IdleSession(Service):
    findings = ("leaked-session",)
    top_settings = 'max_idle_session = "2m"'
    has_pool_beside = False  # to `check`, a pooled session looks idle

    def fail(self):
        self.open()

    def change(self):
        self.open()


class ResetByElections(Service):
    findings = ("reset-by-elections",)
    settings = 'max_hold = "2m"'
    needs_fake = True

    def fail(self):
        self.sessions.append(self.join(b"job", self.cluster.grant(TTL_S)).lease_id)
        self.every(45, self.cluster.change_leader, *BROKEN)


class OverdueLock(Service):
    findings = ("overdue",)
    needs_fake = True

    def fail(self):
        self.cluster.is_unable_to_revoke = True
        self.sessions.append(self.join(b"job", self.cluster.grant(TTL_S)).lease_id)

    def change(self):
        self.join(b"job")


class OverdueLease(Service):
    findings = ("overdue",)
    needs_fake = True

    def fail(self):
        self.cluster.is_unable_to_revoke = True
        self.sessions.append(self.cluster.grant(TTL_S))


class Dangling(Service):
    findings = ("dangling",)
    needs_fake = True

    def fail(self):
        key = self.join(b"job")
        self.key = key.key
        self.cluster.lose(key.lease_id)

    def change(self):
        self.join(b"job")

    fix = EternalLock.fix


class GhostLease(Service):
    findings = ("ghost-lease",)
    excuses = (
        Excuse("check", NOT_IN_CHECK, VERDICTS, "`check` does not wait for the second"),
        AFTER_RELOAD,
    )
    needs_fake = True

    def fail(self):
        self.cluster.ghosts.add(0x777)

    def fix(self):
        self.cluster.ghosts.clear()


class EtcdAlarm(Service):
    findings = (ETCD_ALARM,)
    needs_fake = True
    endings = frozendict(serve=0)

    def fail(self):
        self.cluster.alarms = (ClusterAlarm(NOSPACE, 1),)

    def fix(self):
        self.cluster.alarms = ()


FAULTS = tuple(
    row
    for row in list(globals().values())
    if isinstance(row, type) and getattr(row, "findings", ())
)
