"""An example of every refusal reason and every remediation result."""

from __future__ import annotations

from lockdoctor.core.locks.actions import Action, Result
from lockdoctor.core.locks.leases import NO_LEASE
from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.write_policy.reasons import (
    AcceptedFinding,
    AgeUnknown,
    AlarmForbids,
    CycleNeedsHow,
    DeclaredElsewhere,
    FewKeepalives,
    ForeignLimit,
    GuardedByQueue,
    HolderChanged,
    HolderIsWaiting,
    InCycle,
    InGracePeriod,
    IsWaiter,
    KeyChangedHands,
    KeysOutsideNeedHow,
    KeysUnseen,
    KeysUnseenNeedHow,
    KeysUnselectedNeedHow,
    KindUnconfirmed,
    KindUnknown,
    LeaderNeedsHow,
    LeaseNeedsHow,
    LeaseNotForced,
    MayBeWaiting,
    NamedLikeLeader,
    NearlyDeclared,
    NewHolder,
    NoLimit,
    NotALeak,
    NotFlagged,
    NothingToRelease,
    NotKeptAlive,
    NotOverLimit,
    NotTreated,
    OutsideKeys,
    PrefixOfAnotherLock,
    ProductKeyOnLease,
    ProductKeys,
    QueuePositionLost,
    RefusalReason,
    SessionHasWork,
    TooManyKeys,
    TooYoung,
    TreatSkip,
    UnselectedKeys,
    WaitsUnseen,
)
from lockdoctor.remediation.plan.journal_entry import Entry
from lockdoctor.remediation.plan.model import (
    ActionResult,
    AnyTarget,
    RestorePlan,
    RestoreSkipReason,
    SkippedKey,
)
from lockdoctor.remediation.plan.refusals import (
    CycleEnded,
    DanglingKey,
    Failure,
    FailureKind,
    HoldOver,
    KeptAliveAgain,
    KeyAdded,
    KeyGone,
    KeyRecreated,
    KeyRewritten,
    LeaderChangedSince,
    LeaseGoneAlready,
    NoSuchLease,
    NotFound,
    ProofLost,
    TtlChanged,
    WaitGranted,
)
from lockdoctor.remediation.plan.unattended import SkippedLock, UnattendedResult
from tests.support.factories.plans import (
    a_refusal,
    a_target,
    an_action_result,
    an_undo_result,
    full_remediation_report,
)
from tests.support.factories.reports import a_key, a_lock, a_lock_report, an_intent

KEY = b"/my-lock/\x1b[31m|"

REASONS: tuple[RefusalReason, ...] = (
    NotFlagged(None),
    NotFlagged(VerdictKind.SUSPECTED_LEAK),
    NotFlagged(VerdictKind.ETERNAL_LOCK),
    NotFlagged(VerdictKind.HEALTHY),
    AcceptedFinding("2026-12-31", "known"),
    HolderIsWaiting(KEY),
    NearlyDeclared(KEY),
    DeclaredElsewhere("prod"),
    ForeignLimit("lockdoctor.toml"),
    HoldOver(),
    NotOverLimit(600.0),
    MayBeWaiting(),
    InGracePeriod(),
    PrefixOfAnotherLock(b"n/eu"),
    KeyChangedHands(),
    NotKeptAlive(VerdictKind.EXPIRING, "expiring"),
    NoLimit(VerdictKind.UNDETERMINED, "unknown"),
    FewKeepalives(VerdictKind.LEAKED_LOCK, "leaked"),
    NotALeak(VerdictKind.SELF_DEADLOCK, "self-deadlock"),
    InCycle(VerdictKind.DEADLOCK, "deadlock"),
    LeaseNotForced((b"/my-lock/orders", b"/election")),
    CycleNeedsHow(may_revoke=True),
    LeaderNeedsHow(may_revoke=True),
    LeaseNeedsHow(may_revoke=False),
    NamedLikeLeader(),
    WaitsUnseen(),
    IsWaiter(),
    NewHolder(b"/my-lock/orders", KEY),
    NotTreated(TreatSkip.ENOUGH_TODAY),
    KindUnknown(KEY),
    KindUnconfirmed(KEY),
    GuardedByQueue(KEY),
    NotFlagged(VerdictKind.UNDETERMINED, "unknown"),
    NotFlagged(VerdictKind.LEAKED_LOCK, "leaked"),
    ProductKeys(3, KEY),
    NotFound(None),
    NotFound(1),
    NotFound(3),
    TooYoung(45.2, 600.0),
    KeysUnseen("permission denied."),
    KeysUnseen(None),
    TooManyKeys(3_000, 10),
    OutsideKeys(1, KEY),
    OutsideKeys(3, KEY),
    UnselectedKeys(1, KEY),
    UnselectedKeys(3, KEY),
    KeysOutsideNeedHow(1, KEY),
    KeysUnselectedNeedHow(1, KEY),
    KeysUnseenNeedHow(None),
    ProductKeyOnLease(KEY),
    SessionHasWork(leads=True, locks=2),
    AgeUnknown(600.0),
    NothingToRelease(),
    QueuePositionLost(),
    AlarmForbids("NOSPACE"),
    AlarmForbids("CORRUPT"),
    LeaseGoneAlready(),
    NoSuchLease(),
    LeaderChangedSince(2, 3),
    TtlChanged(60, 30),
    TtlChanged(None, 30),
    KeyAdded(KEY),
    WaitGranted(KEY),
    CycleEnded(b"/my-lock/orders"),
    ProofLost(),
    KeptAliveAgain(),
    DanglingKey(KEY),
    KeyGone(KEY),
    KeyRecreated(KEY),
    KeyRewritten(KEY),
    HolderChanged(b"/my-lock/orders", KEY),
    HolderChanged(b"/my-lock/orders", None),
)
"""At least one of every kind."""

KEYS = (a_key(), a_key(KEY))
RESTORE = RestorePlan(entry=Entry(an_intent(keys=KEYS), None), keys=KEYS, left=(), ttl_s=None)

OUTCOMES: tuple[ActionResult[AnyTarget], ...] = (
    *full_remediation_report().results,
    *(an_undo_result(result) for result in Result),
    an_undo_result(lease_id=NO_LEASE),
    ActionResult(
        target=a_target(Action.RELEASE),
        result=Result.FAILED,
        failure=Failure(FailureKind.FULL, "etcd could not delete the key: database space exceeded"),
    ),
    an_undo_result(Result.REFUSED, changed=(KeyGone(KEY),)),
    an_undo_result(Result.PARTLY, failure="no \x1banswer."),
    *(an_undo_result(Result.FAILED, failure=Failure(kind, "Ctrl-C")) for kind in FailureKind),
    ActionResult(target=RESTORE, result=Result.DONE),
    ActionResult(
        target=RESTORE,
        result=Result.UNKNOWN,
        skipped=(SkippedKey(KEYS[0], RestoreSkipReason.UNCLEAR),),
    ),
)

UNATTENDED: tuple[UnattendedResult, ...] = (
    UnattendedResult(),
    UnattendedResult(
        results=(
            an_action_result(target=a_target(Action.RELEASE)),
            an_action_result(unrecorded="no room"),
        ),
        refused=(a_refusal(),),
        skipped=tuple(
            SkippedLock(report, why)
            for report in (a_lock_report(a_lock(b"/my-lock/mail")),)
            for why in TreatSkip
        ),
    ),
    UnattendedResult(failure="the disk is full"),
)
"""Nothing to remediate; results, a refusal and every skip reason; and a failure."""
