"""A row of the table: a service that is healthy, has a fault that changes, and is then fixed."""

from collections.abc import Callable, Mapping
from enum import Enum, IntEnum, auto
from functools import partial
from typing import ClassVar, NamedTuple

from lockdoctor.core.locks.locks import LockKey
from tests.support.fakes.cluster import FakeCluster

TTL_S = 60
OTHER_PREFIX = "/other/"


class Stage(IntEnum):
    HEALTHY = auto()
    FAULTY = auto()
    CHANGED = auto()
    """The fault has escalated, or has reached a plateau."""
    FIXED = auto()


class Promise(Enum):
    """What a monitor that was running before the fault must do."""

    QUIET = "reports nothing before the fault"
    FIRES = "reports the row's findings"
    AS_SOON = "reports each no later than a monitor that starts after the fault"
    BEFORE_CHECK = "`serve` reports each no later than `check`"
    LASTS = "keeps reporting until the fix"
    STAYS_SEVERE = "stays CRITICAL until the fix"
    ENDS_ONCE = "says once, after the fix, that the finding has ended"
    CLEARS = "reports nothing after the fix"


class Excuse(NamedTuple):
    """Promises that some monitors do not keep, and the words in which the manual says so."""

    monitors: str
    promises: tuple[Promise, ...]
    page: str
    words: str


class Service:
    """Subclasses act in `begin`, `fail`, `change` and `fix`, or in loops that read `stage`."""

    findings: ClassVar[tuple[str, ...]] = ()
    """The verdicts that every monitor must report. A service without a bug has none."""
    also: ClassVar[tuple[str, ...]] = ()
    """Verdicts that may stand in for them, before they are proven or in some monitors."""
    settings: ClassVar[str] = ""
    """Lines for its [[prefix]] table. {home} is the prefix, and {page} the progress page."""
    top_settings: ClassVar[str] = ""
    excuses: ClassVar[tuple[Excuse, ...]] = ()
    endings: ClassVar[Mapping[str, int]] = frozendict()
    """How many endings `check` mails or `serve` lists, where that is not one."""
    lasts_from_s: ClassVar[float] = 0.0
    """Until this time, the fault is too small for its finding to have to last."""
    needs_fake: ClassVar[bool] = False
    """Whether the fault is one of etcd's own, which a real etcd does not have on demand."""
    has_pool_beside: ClassVar[bool] = True

    def __init__(self, cluster: FakeCluster) -> None:
        self.cluster = cluster
        self.stage = Stage.HEALTHY
        self.page = "0"
        """The content of its progress page."""
        self.sessions: list[int] = []
        """The sessions that a restart closes."""

    @classmethod
    def name(cls) -> str:
        return cls.__name__

    @property
    def home(self) -> bytes:
        return b"/%s/" % self.name().lower().replace("leader", "").replace("lock", "").encode()

    def schedule(self, times: Mapping[Stage, float]) -> None:
        """Start now, and enter each later stage at its time."""
        self.begin()
        actions = {Stage.FAULTY: self.fail, Stage.CHANGED: self.change, Stage.FIXED: self.fix}
        for stage, at in times.items():
            self.cluster.at(at, partial(setattr, self, "stage", stage))
            self.cluster.at(at, actions[stage])

    def begin(self) -> None:
        """Start the healthy work, which by default is a short job on the lock that will fail."""
        self.every(20, partial(self.job, b"job"), Stage.HEALTHY, Stage.FIXED)

    def fail(self) -> None:
        """Begin the fault."""

    def change(self) -> None:
        """Make the fault worse, or let it reach a plateau."""

    def fix(self) -> None:
        """Restart the service with the fixed code."""
        for session in self.sessions:
            self.close(session)

    def later(self, seconds: float, action: Callable[..., object], *arguments: object) -> None:
        self.cluster.at(self.cluster.now + seconds, partial(action, *arguments))

    def every(self, seconds: float, action: Callable[[], object], *stages: Stage) -> None:
        """Repeat an action in some stages, by default in all. It is never due with a stage."""

        def repeat() -> None:
            if self.stage in stages or not stages:
                action()
            self.later(seconds, repeat)

        self.later(3.3, repeat)

    def open(self, ttl_s: int = TTL_S) -> int:
        """Open a session that lasts until it is closed, or until the fix."""
        self.sessions.append(self.cluster.session(ttl_s))
        return self.sessions[-1]

    def close(self, session: int) -> None:
        if session in self.cluster.lease_ids:
            self.cluster.revoke(session)

    def join(self, name: bytes, session: int | None = None, value: bytes = b"") -> LockKey:
        """Acquire a mutex or queue for it, by default on a new session."""
        session = session or self.open()
        return self.cluster.put(b"%s%s/%x" % (self.home, name, session), value, session)

    def job(self, name: bytes, seconds: float = 2.0) -> None:
        """Hold a lock or wait for it for a while, and then close the session."""
        self.later(seconds, self.close, self.join(name).lease_id)

    def attempt(self, name: bytes, session: int | None = None, seconds: float = 2.0) -> None:
        """Hold a lock or wait for it for a while, and leave the session open."""
        self.later(seconds, self.cluster.delete, self.join(name, session).key)


class OtherTeam(Service):
    """A healthy service beside each row, with a pool of sessions. Its limit is edited."""

    home = OTHER_PREFIX.encode()

    def begin(self) -> None:
        for name, period_s in ((b"a", 31), (b"b", 47)):
            self.every(period_s, partial(self.attempt, name, self.open()))


def write_config(services: list[Service], other_limit: str, page_url: str) -> str:
    """Return the lockdoctor.toml for some rows. Each has its own page under the URL."""
    tables = (
        f'[[prefix]]\nprefix = "{{home}}"\n{service.settings}\n'.format(
            home=service.home.decode(), page=f"{page_url}/{service.name()}"
        )
        for service in services
    )
    top = "".join(f"{service.top_settings}\n" for service in services)
    other = f'[[prefix]]\nprefix = "{OTHER_PREFIX}"\nmax_hold = "{other_limit}"\n'
    return "".join((top, *tables, other))
