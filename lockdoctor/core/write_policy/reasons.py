"""The reasons for which the write policy refuses a target or leaves it alone."""

import enum
from collections.abc import Mapping
from typing import ClassVar, NamedTuple

from lockdoctor.core.evidence.coverage import reason_text
from lockdoctor.core.evidence.fact import Fact
from lockdoctor.core.evidence.queue import HolderWaits
from lockdoctor.core.formatting import at_least, count, display_name, duration, safe
from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import NOSPACE
from lockdoctor.core.locks.leases import NoSampleReason
from lockdoctor.core.model.verdict import SESSION_LEAKS, VerdictKind
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS


class WayOut(NamedTuple):
    """What the user can do about a refusal, in words and as a suggested command."""

    advice: str = ""
    flags: Mapping[str, str | bool | None] | None = None
    """The flags to set, or with None to remove. None if no command is safe to suggest."""


PROMPT_FLAGS = {"--plan": None, "--verdict": None}
"""The flags to remove from a suggested command so that it prompts. Both disable prompts."""
USE_TERMINAL = WayOut("To be asked about it, run this on a terminal without --yes.", PROMPT_FLAGS)
USE_RELEASE = WayOut("Use --how release to delete only the lock's key.", {"--how": "release"})
USE_FORCE = WayOut("Use --force to revoke it anyway.", {"--force": True})
USE_NAME = WayOut("To be asked about its other keys, name the lock on a terminal.", PROMPT_FLAGS)
REVOKES_WHEN_FULL = "--how revoke still works."

MAX_NAMED_LOCKS = 10

type Risk = RefusalReason | None


class RefusalReason(Fact, frozen=True):
    """Base class of the reasons why lockdoctor refuses to act on a target."""

    hides_other_reasons: ClassVar[bool] = False
    """
    Whether this reason is shown alone, without any others that also apply.

    If a key may be data, the advice of the other reasons would guide the user to delete it anyway,
    one override at a time.
    """
    hides_other_advice: ClassVar[bool] = False
    """Whether its way out replaces those of the other reasons."""
    way_out: ClassVar[WayOut] = WayOut()

    def find_way_out(self) -> WayOut:
        """Return what the user can do about the refusal. Subclasses may use their fields."""
        return self.way_out


class Drift(RefusalReason, frozen=True):
    """Base class of the differences between a plan and the current state of etcd."""


class NotFlagged(RefusalReason, frozen=True, tag="not-judged"):
    """The target has no verdict that justifies the action under the given flags."""

    verdict: VerdictKind | None
    status: str | None = None
    """The key's STATUS, as shown in tables; None for a keyless lease."""

    def sentence(self) -> str:
        match self.verdict:
            case None:
                return "Not flagged as leaked."
            case VerdictKind.UNDETERMINED:
                return "The scan could not tell whether it is leaked."
            case VerdictKind.LEAKED_LOCK:
                return "It is leaked, but --verdict does not select that status."
            case VerdictKind.ETERNAL_LOCK:
                return "The key has no lease."
            case verdict if verdict in SESSION_LEAKS:
                return "Sessions are leaking, but this one may belong to a pool."
            case verdict:
                return f"Its status is {self.status or verdict.status}, not a confirmed leak."

    def find_way_out(self) -> WayOut:
        if self.verdict in SELECTABLE_VERDICTS:
            status = self.status or self.verdict.status
            return WayOut(f"Use --verdict {status} to include it.", {"--verdict": status})
        return USE_TERMINAL if self.verdict in SESSION_LEAKS else USE_FORCE


class Unconfirmed(NotFlagged, frozen=True, tag="not-judged"):
    """Base class of the findings that no --verdict selects, but that a prompt asks about."""

    def find_way_out(self) -> WayOut:
        return USE_TERMINAL


class SpareCause(enum.Enum):
    """Why --sessions leaves a keyless lease of a selected process. The value is a clause."""

    IN_USE = "had a key just now"
    KEPT = "the program may still have, as a pool would"
    ID_KEPT = "the program may still use by its ID, as a standby would"
    UNREAD = "could not be looked up in memory in time"
    TOO_NEW = "Go's collector has not examined yet"
    NOT_DROPPED = "may have no Session"
    UNWATCHED = "may have had a key while the watch missed writes"


class SessionSpared(Unconfirmed, frozen=True, tag="not-judged"):
    """A keyless lease may still be in use."""

    hides_other_reasons: ClassVar[bool] = True  # they would suggest --force

    why: SpareCause = SpareCause.KEPT

    def sentence(self) -> str:
        return f"It is a lease that {self.why.value}."


class NotKeptAlive(Unconfirmed, frozen=True, tag="not-judged"):
    """The holder sends no keepalives, which does not prove that it has stopped working."""

    def sentence(self) -> str:
        return "Its lease is not kept alive, but that is not a confirmed leak."


class NoLimit(Unconfirmed, frozen=True, tag="not-judged"):
    """The lock was sampled only once, because no further sample could confirm a leak."""

    def sentence(self) -> str:
        return "It has no max_hold, so it cannot be a confirmed leak."


class FewKeepalives(Unconfirmed, frozen=True, tag="not-judged"):
    """Too few keepalives were seen for an orphaned lease, so the key may be meant to expire."""

    def sentence(self) -> str:
        return "Too few keepalives were seen to confirm a leak, and some keys are meant to expire."


class NotALeak(Unconfirmed, frozen=True, tag="not-judged"):
    """The lock is stalled, or has a self-deadlock, which selects it only by name and if proven."""

    def sentence(self) -> str:
        if self.verdict is VerdictKind.STALLED_HOLDER:
            return "Its holder may be working in a way that its progress does not show."
        return "A script frees it only by name, and only if the deadlock is proven."


class InCycle(Unconfirmed, frozen=True, tag="not-judged"):
    """The lock is in a cycle of waits, in which a leak, a job and a deadlock look the same."""

    def sentence(self) -> str:
        return "It is in a cycle of waits, so a person must choose what to free."


class UncheckedCause(enum.StrEnum):
    """Why the search for a cycle has no answer."""

    TIMED_OUT = "timed-out"
    KEYS_HIDDEN = "keys-hidden"


class CycleUnchecked(RefusalReason, frozen=True, tag="cycle-unchecked"):
    """Not every waiter could be followed to the locks that it holds, so this may be a deadlock."""

    way_out = USE_TERMINAL

    why: UncheckedCause

    def sentence(self) -> str:
        text = "Could not check for a cycle of waits"
        if self.why is UncheckedCause.TIMED_OUT:
            return f"{text}: reading its waiters' keys timed out."
        return f"{text}: this etcd user may not read its waiters' keys."


class NeedsHow(RefusalReason, frozen=True, tag="needs-how"):
    """Base class of the targets for which neither write is safe enough to be the default."""

    words: ClassVar[Mapping[Action, str]] = {Action.RELEASE: "release", Action.REVOKE: "revoke"}
    """What a person types at the prompt to choose each write."""
    labels: ClassVar[Mapping[Action, str]] = {
        Action.RELEASE: "To keep the session",
        Action.REVOKE: "To end the session",
    }
    """The label of each command that a refusal suggests."""
    way_out = WayOut("", {})

    may_revoke: bool
    """False if the session has other work or keys, so that ending it is not suggested."""

    def list_actions(self) -> tuple[Action, ...]:
        return (Action.RELEASE, Action.REVOKE) if self.may_revoke else (Action.RELEASE,)


class CycleNeedsHow(NeedsHow, frozen=True, tag="needs-how"):
    """The hold is in a cycle. A leak's key must be deleted, but a deadlock's session must end."""

    words: ClassVar[Mapping[Action, str]] = {Action.RELEASE: "leak", Action.REVOKE: "deadlock"}
    labels: ClassVar[Mapping[Action, str]] = {
        Action.RELEASE: "If it has leaked",
        Action.REVOKE: "If it is a deadlock",
    }

    def sentence(self) -> str:
        text = "In a cycle, a leak and a deadlock look the same, and --how must say which it is."
        return text if self.may_revoke else f"{text} For a deadlock, free another of its locks."


class LeaderNeedsHow(NeedsHow, frozen=True, tag="needs-how"):
    """The holder may be a leader, which would not notice that only its key is gone."""

    def sentence(self) -> str:
        text = "Deleting only a leader's key leaves two leaders, so --how must choose the write."
        return text if self.may_revoke else f"{text} If it is a leader, restart it instead."


class LeaseNeedsHow(NeedsHow, frozen=True, tag="needs-how"):
    """A named lease has more to lose than one hold."""

    def sentence(self) -> str:
        return "The lease has several keys, or a waiter's, so --how must choose the write."


class SessionHasWork(RefusalReason, frozen=True, tag="session-has-work"):
    """Ending the session would also end a leadership, or holds that may be long jobs."""

    leads: bool
    locks: int

    def sentence(self) -> str:
        work = ["leads"] if self.leads else []
        work += [f"holds {count(self.locks, 'more lock')}"] if self.locks else []
        return f"Its session also {', and '.join(work)}."


class NamedLikeLeader(RefusalReason, frozen=True, tag="named-like-leader"):
    """A limit for many locks says nothing about a leader, which holds its mutex for life."""

    def sentence(self) -> str:
        return "Its name suggests a leader. If it is a job, give it a [[lock]] of its own."


class LeaseNotForced(RefusalReason, frozen=True, tag="not-judged"):
    """A refused lease has several holds or a leadership, which one --force would all end."""

    way_out = WayOut("To free one lock, name it.")
    hides_other_advice = True

    locks: tuple[bytes, ...]

    def sentence(self) -> str:
        more = len(self.locks[MAX_NAMED_LOCKS:])
        names = ", ".join(map(display_name, self.locks[:MAX_NAMED_LOCKS]))
        return f"The lease holds {names}{f' and {more:,} more' if more else ''}."


class IsWaiter(RefusalReason, frozen=True, tag="is-waiter"):
    """The key is a waiter. If it is deleted, its client may proceed while the lock is held."""

    def sentence(self) -> str:
        return "The key is waiting for the lock, so it is deleted only if you name it."


class NotOverLimit(RefusalReason, frozen=True, tag="not-over-limit"):
    """The lock blocks others, but its hold is not proven to be over the configured limit."""

    way_out = USE_FORCE

    limit_s: float

    def sentence(self) -> str:
        return (
            f"It may be a healthy job: it is not known to be over its limit of"
            f" {duration(self.limit_s)}."
        )


class AgeUnknown(NotOverLimit, frozen=True, tag="not-over-limit"):
    """The hold is not proven to be over its limit, but may have begun long before the first run."""

    way_out = USE_TERMINAL


class MayBeWaiting(RefusalReason, frozen=True, tag="may-be-waiting"):
    """The key may be waiting behind an older one, so exceeding the limit does not prove a leak."""

    way_out = WayOut("Free the oldest key first, or use --force.")

    def sentence(self) -> str:
        return "It may be waiting behind an older key in its directory, so its age proves no leak."


class KeyChangedHands(RefusalReason, frozen=True, tag="key-changed-hands"):
    """A new holder overwrote a single-key lock. The key's age then includes earlier holds."""

    way_out = WayOut("If its current holder is stuck, name the lock and use --force.")

    def sentence(self) -> str:
        return "Its key got a new value and a new lease, so its age may include earlier holders."


class AcceptedFinding(RefusalReason, frozen=True, tag="accepted-as-is"):
    """The finding is accepted in lockdoctor.toml."""

    until: str
    reason: str

    def sentence(self) -> str:
        return f"Accepted in lockdoctor.toml until {safe(self.until)}: {safe(self.reason)}."


class NearlyDeclared(RefusalReason, frozen=True, tag="nearly-declared"):
    """A [[lock]] in lockdoctor.toml nearly matches the lock, and may be meant to protect it."""

    way_out = WayOut("Fix that table, or give this lock a [[lock]] of its own.")

    written: bytes
    """The table's name or pattern."""

    def sentence(self) -> str:
        return (
            f'It may be a leader or a long job: the [[lock]] for "{display_name(self.written)}"'
            " nearly matches it."
        )


class PrefixOfAnotherLock(RefusalReason, frozen=True, tag="prefix-of-another-lock"):
    """The lock was scanned only because of a [[prefix]] that is the name of another lock."""

    prefix: bytes

    def sentence(self) -> str:
        return f'The [[prefix]] "{display_name(self.prefix)}" is only for the lock of that name.'


class DeclaredElsewhere(RefusalReason, frozen=True, tag="declared-elsewhere"):
    """The address may lead to a cluster whose [[lock]] tables protect the hold."""

    way_out = WayOut("Use --cluster to say which cluster it is.")

    cluster: str

    def sentence(self) -> str:
        return (
            f"This address may lead to the cluster {safe(self.cluster)}, where the config file"
            " allows this hold."
        )


class ForeignLimit(RefusalReason, frozen=True, tag="foreign-limit"):
    """The write depends on an auto-discovered config file, which may be for another cluster."""

    way_out = WayOut("Only if that file is meant for this cluster too, name it with --config.")

    file: str
    is_address_reused: bool = False

    def sentence(self) -> str:
        why = (
            "this address has also led to another cluster ID"
            if self.is_address_reused
            else "it names other addresses"
        )
        return f"This depends on {safe(self.file)}, which may be for another cluster: {why}."


class HolderIsWaiting(RefusalReason, frozen=True, tag="holder-is-stuck"):
    """The holder is itself waiting for another lock."""

    behind: bytes
    """The name of the lock that the holder is waiting for."""
    is_attempt: bool = False
    """The holder was seen in that queue, but may have left it."""
    limit_s: float | None = None
    """The other lock's limit, if its hold is not known to exceed it."""

    @classmethod
    def of(cls, wait: HolderWaits) -> HolderIsWaiting:
        """Return the reason that corresponds to the scan's evidence."""
        return cls(wait.lock, wait.is_attempt, wait.limit_s)

    def sentence(self) -> str:
        waits = "has itself queued" if self.is_attempt else "is itself waiting"
        text = f"The holder {waits} for {display_name(self.behind)}"
        if self.limit_s is None:
            return f"{text}."
        return f"{text}, which is not known to be over its limit of {duration(self.limit_s)}."

    def find_way_out(self) -> WayOut:
        if HolderWaits(self.behind).is_for_reader:
            return WayOut("Inspect that one first, or use --force.")
        return USE_TERMINAL


class WaitsUnseen(RefusalReason, frozen=True, tag="waits-unseen"):
    """Without a watch, a worker that keeps retrying another lock looks like a leak."""

    way_out = WayOut("Connect to etcd directly, or name the lock.", {})

    def sentence(self) -> str:
        return "A login through grpc-proxy gets no watch, so its holder's retries cannot be seen."


class InGracePeriod(RefusalReason, frozen=True, tag="grace-period"):
    """The holder was stuck behind another lock until less than one limit ago."""

    def sentence(self) -> str:
        return "Its holder was stuck behind another lock, and now has a grace period to finish."


class KindUnknown(RefusalReason, frozen=True, tag="kind-unknown"):
    """The key may be data: neither its recipe nor the configuration identifies it as a lock."""

    way_out = WayOut("For locks in an unknown format, see `lockdoctor revoke --help`.")
    hides_other_reasons = True

    key: bytes

    def sentence(self) -> str:
        return f"{display_name(self.key)} is not known to be a lock, and may be data."


class KindUnconfirmed(KindUnknown, frozen=True, tag="kind-unknown"):
    """The named key is only guessed to be a lock, which is not enough for a script to delete it."""

    way_out = WayOut("If it is a lock, select only this key with --lock-key, and add --kind lock.")


class GuardedByQueue(RefusalReason, frozen=True, tag="guarded-by-queue"):
    """The key has a lock queue under its name, so it is probably what that lock protects."""

    hides_other_reasons = True

    key: bytes

    def sentence(self) -> str:
        return (
            f"The key {display_name(self.key)} is probably data: a"
            " lock of the same name protects it."
        )


class ProductKeys(RefusalReason, frozen=True, tag="product-keys"):
    """The selection includes a known product's leaders, registrations or data, by prefix only."""

    way_out = WayOut("To revoke a leader, name it and use --force.")
    hides_other_reasons = True

    keys: int
    first: bytes

    def sentence(self) -> str:
        return (
            f"Skipped {_describe_keys(self.keys, self.first)}: a prefix never selects the leaders,"
            " registrations or data of a known product."
        )


class TooYoung(RefusalReason, frozen=True, tag="too-young"):
    """The hold is not proven to be as old as --min-held."""

    hides_other_reasons = True

    at_least_s: float
    asked_s: float

    def sentence(self) -> str:
        return f"Held for {at_least(self.at_least_s)}+, but --min-held is {duration(self.asked_s)}."


class KeysUnseen(Drift, frozen=True, tag="keys-unseen"):
    """The keys that a revocation would delete could not be read."""

    way_out = WayOut("To end the session, use an etcd user that may read and write its keys.")

    reason: NoSampleReason | str | None
    """The error or failure; None if etcd responded but did not list the lease's keys."""

    def sentence(self) -> str:
        return f"Cannot list the keys on the lease: {explain_unlisted_keys(self).rstrip('.')}."


class TooManyKeys(RefusalReason, frozen=True, tag="too-many-keys"):
    """The lease has more keys than --max-keys allows."""

    way_out = WayOut("Raise --max-keys only if you know what they are.")

    keys: int
    limit: int

    def sentence(self) -> str:
        return f"The lease has {count(self.keys, 'key')}, and --max-keys is {self.limit:,}."


class OutsideKeys(RefusalReason, frozen=True, tag="outside-keys"):
    """Revoking the lease would also delete keys outside the scanned prefixes."""

    way_out = USE_NAME

    keys: int
    first: bytes

    def sentence(self) -> str:
        keys = _describe_keys(self.keys, self.first)
        return f"The lease also has {keys} outside the scanned prefixes."


class UnselectedKeys(RefusalReason, frozen=True, tag="other-keys"):
    """Revoking the lease would also delete unselected keys under the scanned prefixes."""

    way_out = USE_NAME

    keys: int
    first: bytes

    def sentence(self) -> str:
        return f"The lease also has {_describe_keys(self.keys, self.first)} not selected as leaked."


class ProductKeyOnLease(RefusalReason, frozen=True, tag="product-key-on-lease"):
    """Revoking the lease would also delete a known product's leader, registration or data."""

    hides_other_advice = True

    key: bytes

    def sentence(self) -> str:
        return f"The lease also has a product's key ({display_name(self.key)})."


# Only a script without --how is told to use `--how release`. After a refused `--how revoke`, that
# would be the wrong write for a deadlock, in which both jobs would then run.


class KeysOutsideNeedHow(OutsideKeys, frozen=True, tag="outside-keys"):
    """A script has no --how, and the lease has keys outside the prefixes."""

    way_out = USE_RELEASE


class KeysUnselectedNeedHow(UnselectedKeys, frozen=True, tag="other-keys"):
    """A script has no --how, and the lease has unselected keys."""

    way_out = USE_RELEASE


class KeysUnseenNeedHow(KeysUnseen, frozen=True, tag="keys-unseen"):
    """A script has no --how, and the lease may have keys that cannot be listed."""

    way_out = USE_RELEASE


class NothingToRelease(RefusalReason, frozen=True, tag="nothing-to-release"):
    """The lease has no keys to release or quarantine; it can only be revoked."""

    way_out = WayOut("Leave out --how to revoke it.", {"--how": None})
    hides_other_reasons = True

    def sentence(self) -> str:
        return "The lease has no key to release."


class QueuePositionLost(RefusalReason, frozen=True, tag="loses-place"):
    """The lock's queue is ordered by mod revision, so a quarantined key would lose its place."""

    way_out = WayOut("Use --how release.", USE_RELEASE.flags)

    def sentence(self) -> str:
        return "This lock orders its queue by last write, so a quarantine would release it at once."


class AlarmForbids(RefusalReason, frozen=True, tag="alarm-forbids"):
    """An active alarm would make etcd reject the action."""

    alarm: str

    def sentence(self) -> str:
        return f"etcd rejects this write while the {safe(self.alarm)} alarm is active."

    def find_way_out(self) -> WayOut:
        return WayOut(REVOKES_WHEN_FULL if self.alarm == NOSPACE else "")


class HolderChanged(Drift, frozen=True, tag="holder-changed"):
    """A planned holder no longer holds the lock, or a planned waiter has acquired it."""

    hides_other_reasons = True

    lock: bytes
    now: bytes | None
    """The current holder's key; None if the lock is free."""

    def sentence(self) -> str:
        if self.now is None:
            return f"{display_name(self.lock)} is no longer held."
        return f"{display_name(self.lock)} is now held by {display_name(self.now)}."


class NewHolder(HolderChanged, frozen=True, tag="holder-changed"):
    """The key acquired the lock after the command first read that lock."""

    def sentence(self) -> str:
        return "It acquired the lock while this command ran."


class TreatSkip(enum.Enum):
    """Why `check --treat` skips a leaked lock that a script could free. The value is a clause."""

    RUN_CUT_SHORT = "the check ended early"
    IN_CYCLE = "it is in a cycle of waits, so a person must choose what to free"
    NOT_PROVEN = "the leak is not confirmed"
    NO_CONTENDER = "the blocking key does not belong to this lock"
    NAMED_LIKE_LEADER = "it is named like a leader, and has no [[lock]] of its own"
    NEARLY_DECLARED = "a [[lock]] in lockdoctor.toml nearly matches it"
    WITHIN_FLAG_LIMIT = "it is leaked by its [[lock]], but not by the flags"
    NEVER_RELEASED = (
        "it was not seen released 3 times (checks miss short holds), so it may be a leader;"
        ' if it is not, give it a [[lock]] with kind = "lock"'
    )
    ONLY_REPORTED_RELEASES = (
        "holds that were reported do not count toward its 3 releases, so it may be a leader;"
        ' if it is not, set kind = "lock"'
    )
    HELD_TOO_BRIEFLY = "held for less than treat_min_held"
    IN_TOO_FEW_RUNS = "leaked in fewer than treat_min_runs consecutive checks"
    IN_GRACE_PERIOD = "its holder was stuck behind another lock, and has a grace period to finish"
    ENOUGH_TODAY = "treat_max_per_day was reached"
    ENOUGH_IN_THIS_RUN = "treat_max_per_run was reached"
    RENEWAL_UNSEEN = "this check saw no keepalive"


class NotTreated(RefusalReason, frozen=True, tag="not-treated"):
    """The lock does not meet one of the further conditions of `check --treat`."""

    why: TreatSkip

    def sentence(self) -> str:
        return f"--treat skips it: {self.why.value}."


def explain_unlisted_keys(reason: KeysUnseen) -> str:
    """Return why the keys on a lease could not be listed, as a clause for a message."""
    if reason.reason is None:
        return "this etcd user may not read all of them"
    return reason_text(reason.reason)


def _describe_keys(key_count: int, first_key: bytes) -> str:
    """Return a key count with an example, such as "3 keys (/a, ...)"."""
    return (
        f"{count(key_count, 'key')} ({display_name(first_key)}{', ...' if key_count > 1 else ''})"
    )
