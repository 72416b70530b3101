"""A service that locks /accounts/ID on the fake cluster, and the cron line that checks it."""

import contextlib
import itertools
import re
from functools import partial
from pathlib import Path

from tests.support.commands.incident import Incident, open_incident

CHECK_EVERY_S = 300.0
TTL_S = 60
CONFIG = """
[[prefix]]
prefix = "/accounts/"

[[lock]]
pattern = "/accounts/*"
suspect_after = "2m"
"""


class Accounts(Incident):
    """Runs the real commands, and notes when `check` first warns of each lock, and mails it."""

    def __init__(self, cluster, capfd):
        super().__init__(cluster, capfd)
        self.leases, self.warned_at, self.mailed_at, self.mails = {}, {}, {}, []
        self._names = (f"/accounts/{number}" for number in itertools.count(1000))
        self._checked_at = cluster.clock.now()

    def hold(self, *, for_s=None, after_s=0.0, name=None):
        """Lock a new account, or queue for `name`. Without `for_s`, leak it. Return its name."""
        name, at = name or next(self._names), self.cluster.clock.now() + after_s

        def acquire():
            lease = self.leases[name] = self.lock(name, self.cluster.session(TTL_S))
            if for_s:
                self.cluster.at(at + for_s, partial(self.cluster.revoke, lease))

        self.cluster.at(at, acquire)
        return name

    def check(self):
        """Run cron's next check, and return its mail."""
        self._checked_at += CHECK_EVERY_S
        self.cluster.clock.advance(self._checked_at - self.cluster.clock.now())
        mail = self.run("check --changes --output nagios=status.txt")
        status = Path("status.txt").read_text()
        for name in re.findall(r"^WARNING: (/accounts/\d+)", status, re.MULTILINE):
            self.warned_at.setdefault(name, self._checked_at)
        for name in re.findall(r"(/accounts/\d+) (?:is )?(?:suspect|blocking)", mail):
            self.mailed_at.setdefault(name, self._checked_at)
        if mail:
            self.mails.append(mail)
        return mail

    def check_until_mailed(self, name):
        """Check until a lock is mailed. Return how long that came after the first warning."""
        for _ in range(12):
            self.check()
            if name in self.mailed_at:
                return self.mailed_at[name] - self.warned_at[name]
        raise AssertionError(f"{name} got no mail for an hour")


@contextlib.contextmanager
def open_accounts(directory, capfd):
    """Yield Accounts after a first check, with `suspect_after = "2m"` on the family."""
    with open_incident(directory, capfd) as incident:
        Path("lockdoctor.toml").write_text(CONFIG)
        accounts = Accounts(incident.cluster, capfd)
        accounts.check()
        yield accounts
