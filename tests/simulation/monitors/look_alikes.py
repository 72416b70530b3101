"""Services without a bug that look like a row of the table. What they do is the row's fault."""

from functools import partial
from itertools import count, cycle

from tests.simulation.monitors.faults import BROKEN, StalledByKey, StalledByPage
from tests.simulation.monitors.service import TTL_S, Service


class IdlePool(Service):
    """A pool grows once, by twenty sessions in half a minute."""

    def fail(self):
        for number in range(20):
            self.later(1.5 * number, self.open)


class ContendedPool(Service):
    """Each new session of a pool gives up on a long job's lock, and is then used for others."""

    settings = 'max_hold = "1d"'

    def fail(self):
        self.join(b"job")
        for number in range(6):
            self.later(4 * number + 1, self.start_worker, b"part-%c" % (ord("a") + number))

    def start_worker(self, name):
        self.attempt(b"job", session := self.open())
        self.later(90, self.every, 100, partial(self.attempt, name, session), *BROKEN)


class PollingStandbys(Service):
    """Replicas are added one by one. Each keeps trying a long job's lock on its one session."""

    settings = 'max_hold = "1d"'

    def fail(self):
        self.join(b"job")
        for number in range(8):
            self.later(150 * number + 1, self.start_standby)

    def start_standby(self):
        self.every(70, partial(self.attempt, b"job", self.open()), *BROKEN)


class KilledWaiters(Service):
    """Every ten minutes, a deploy kills standbys before their first keepalive."""

    def begin(self):
        self.join(b"leader", value=b"node-1")
        self.every(610, self.deploy, *BROKEN)

    def deploy(self):
        for number in range(3):
            self.later(6 * number, lambda: self.join(b"leader", self.cluster.grant(TTL_S), b"old"))
        self.later(
            100, lambda: self.later(400, self.close, self.join(b"leader", value=b"new").lease_id)
        )


class Batches(Service):
    """A family's jobs start in batches, and take between a half and two minutes."""

    def begin(self):
        self.numbers, self.lengths_s = count(1000), cycle((30, 120, 45, 90))
        self.every(240, self.start_batch)

    def start_batch(self):
        seconds = next(self.lengths_s)
        for number in range(8):
            self.later(2 * number, self.job, b"tick/%d" % next(self.numbers), seconds)


class SlowLeader(StalledByKey):
    """A leader writes its progress just within the limit."""

    findings = ()

    def fail(self):
        self.every(110, self.work, *BROKEN)


class IdleOrBusyPage(StalledByPage):
    """A page has only two states, and is nearly always in the same one when a run ends."""

    findings = ()

    def begin(self):
        self.join(b"leader", value=b"node-1")
        self.every(100, self.work)

    def work(self):
        self.page = "busy"
        self.later(30, setattr, self, "page", "idle")


class PageInStep(IdleOrBusyPage):
    """A page's two states repeat ten times per `max_stall`, which is about how often it is read."""

    def begin(self):
        self.join(b"leader", value=b"node-1")
        self.every(12, self.work)

    def work(self):
        self.page = "busy"
        self.later(6, setattr, self, "page", "idle")


LOOK_ALIKES = (
    IdlePool,
    ContendedPool,
    PollingStandbys,
    KilledWaiters,
    Batches,
    SlowLeader,
    IdleOrBusyPage,
    PageInStep,
)
