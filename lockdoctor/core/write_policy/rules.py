"""
The write policy: whether lockdoctor may delete a key or revoke a lease.

`decide` applies the tables at the end of this file. Each rule looks for one risk. Its row says what
follows if the target was named, was found under a prefix, or was taken by --whole-prefix:

    row says    at a prompt     in a script, or with --verdict
    OK          no objection    no objection
    ASK         ask             refuse
    OFFER       ask             skip
    SKIP        skip            skip
    REFUSE      refuse          refuse

If any rule skips a target, it is left alone, which is not an error. Otherwise, if any rule refuses
it, the command reports that and exits with 1. Otherwise, if any rule asks, a person must confirm
this target by itself. Otherwise, it is allowed.

At a prompt, a prefix does not skip a lock that `scan` flags as stuck, unless its name would be
refused. It asks instead, so that one command covers a whole report.

--force turns off the rules that are marked FORCEABLE. Under a prefix, it only lifts their refusals,
so it never selects another lock, and it does not lift those marked FORCEABLE_UNLESS_BY_PREFIX.

write.py chooses the action, and applies these rules to all selected keys of a lease.

docs/reference/revoke.md is generated from the tables, and from the first paragraph of each rule.
"""

import enum
from collections.abc import Callable
from typing import NamedTuple

from msgspec.structs import replace

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.locks.alarms import CORRUPT, NOSPACE
from lockdoctor.core.model.hold_lengths import MIN_HEALTHY_HOLDS
from lockdoctor.core.model.verdict import DEADLOCK_VERDICTS, LOCK_LEAKS, VerdictKind
from lockdoctor.core.write_policy import keyless, reasons
from lockdoctor.core.write_policy.facts import (
    CycleFound,
    Facts,
    OtherKey,
    Role,
    TreatFacts,
    find_scope,
)
from lockdoctor.core.write_policy.reasons import NotTreated, RefusalReason, Risk, TreatSkip
from lockdoctor.core.write_policy.request import SELECTABLE_VERDICTS, Caller, Request, Scope

NAMED_VERDICTS = DEADLOCK_VERDICTS | {VerdictKind.STALLED_HOLDER}
"""The verdicts that select a lock only if it is named, and the verdict is proven."""


class Outcome(enum.IntEnum):
    """What may be done with a target, from the most to the least permissive."""

    ALLOW = enum.auto()
    ASK = enum.auto()
    REFUSE = enum.auto()
    SKIP = enum.auto()


class Decision(NamedTuple):
    """The outcome for one target, and why."""

    outcome: Outcome
    reasons: tuple[RefusalReason, ...] = ()
    needs_answer: bool = False
    """Whether any rule would prompt for the target, even if another rule refuses it."""


def decide(facts: Facts, request: Request) -> Decision:
    """Return whether the request may delete this key or revoke this keyless lease."""
    if facts.treat and (skip := _find_treat_skip(facts, facts.treat)):
        return Decision(Outcome.SKIP, (NotTreated(skip),))
    scope = find_scope(facts, request)
    objections: list[tuple[Outcome, RefusalReason]] = []
    for rule in SESSION_RULES if facts.key is None else KEY_RULES:
        outcome = rule.find_outcome(scope, request, is_keyless=facts.key is None)
        if outcome is not Outcome.ALLOW and (reason := rule.find_risk(facts, request)):
            objections.append((outcome, reason))
    strictest = max((outcome for outcome, _ in objections), default=Outcome.ALLOW)
    found = [reason for outcome, reason in objections if outcome is strictest]
    if strictest is Outcome.SKIP and request.may_ask and facts.is_flagged_lock:
        # No rule skips a name. --force is left out, because under a prefix it selects no lock.
        by_name = decide(facts, replace(request, names=(facts.lock,), force=False))
        if by_name.outcome <= Outcome.ASK:
            return Decision(Outcome.ASK, tuple(found), needs_answer=True)
    if strictest > Outcome.ASK and (first := objections[0][1]).hides_other_reasons:
        found = [first] if strictest is Outcome.REFUSE else [first, *found]
    needs_answer = any(outcome is Outcome.ASK for outcome, _ in objections)
    return Decision(strictest, tuple(dict.fromkeys(found)), needs_answer)


def has_finding(facts: Facts) -> bool:
    """Return whether the key is leaked, suspect, blocking, no-lease, deadlocked or stalled."""
    is_stuck = facts.verdict in SELECTABLE_VERDICTS or facts.verdict in NAMED_VERDICTS
    return is_stuck and facts.pending_limit_s is None


def is_selected(facts: Facts, request: Request) -> bool:
    """Return whether the request asks for keys with this finding."""
    if not has_finding(facts):
        return False
    if facts.verdict in NAMED_VERDICTS:  # with or without --verdict
        return facts.is_proven and find_scope(facts, request) is Scope.NAME
    if not request.has_verdict_flag:
        return facts.verdict is VerdictKind.LEAKED_LOCK
    if facts.verdict is VerdictKind.SUSPECTED_LEAK:
        by_verdict = facts.verdict in request.verdicts and facts.is_strong_suspect
        return by_verdict or facts.status in request.statuses
    return facts.verdict in request.verdicts


# What the key is


def too_young(facts: Facts, request: Request) -> Risk:
    """The hold is not known to be as old as `--min-held`."""
    is_young = facts.held_s < request.min_held_s
    return reasons.TooYoung(facts.held_s, request.min_held_s) if is_young else None


def new_holder(facts: Facts, request: Request) -> Risk:
    """
    The lock changed hands while the command ran, and its new holder is probably healthy.

    Under a prefix, a new holder that is itself a confirmed leak does not count.
    """
    is_leaked_too = facts.is_confirmed_leak and find_scope(facts, request) is not Scope.NAME
    if facts.is_new_holder and not is_leaked_too:
        return reasons.NewHolder(facts.lock, facts.key)
    return None


def product_key(facts: Facts, _: Request) -> Risk:
    """The key is a known product's leader, registration or data, such as Patroni's leader key."""
    return reasons.ProductKeys(1, facts.key or b"") if facts.is_product_key else None


def data_under_a_lock(facts: Facts, request: Request) -> Risk:
    """
    A lock queue is stored under the key's name, so the key is probably the data that it protects.

    Terraform's state is an example. The rule is off if --lock-key names the key, its kind is
    configured, and either its finding is selected or --force is given.
    """
    is_exact = facts.key in request.keys and find_scope(facts, request) is Scope.NAME
    is_declared = not (facts.may_be_data or facts.is_kind_likely)
    is_meant = is_exact and is_declared and (request.force or is_selected(facts, request))
    if facts.has_lock_under_name and not is_meant:
        return reasons.GuardedByQueue(facts.key or b"")
    return None


def unknown_kind(facts: Facts, _: Request) -> Risk:
    """Nothing says that the key is a lock, so it may be data."""
    return reasons.KindUnknown(facts.key or b"") if facts.may_be_data else None


def guessed_lock(facts: Facts, request: Request) -> Risk:
    """The key only looks like a lock, as `/my-lock/job1` does. It may be a registration."""
    if not facts.is_guessed_lock:
        return None
    # Mention --kind only for a named key that resembles nothing but a lock.
    if find_scope(facts, request) is Scope.NAME and not facts.resembles_other_kind:
        return reasons.KindUnconfirmed(facts.key or b"")
    return reasons.KindUnknown(facts.key or b"")


def guessed_other_kind(facts: Facts, _: Request) -> Risk:
    """The key only looks like an election or a registration, so it may be anything."""
    is_guess = facts.is_kind_likely and not facts.is_guessed_lock
    return reasons.KindUnknown(facts.key or b"") if is_guess else None


def kind_from_another_config(facts: Facts, _: Request) -> Risk:
    """The key counts as a lock only because of a config file that may be for another cluster."""
    return facts.foreign_kind


# Whether it is waiting


def waiter(facts: Facts, _: Request) -> Risk:
    """The key is a waiter. If it is deleted, its client may run at the same time as the holder."""
    return reasons.IsWaiter() if facts.is_waiter else None


def possible_waiter(facts: Facts, _: Request) -> Risk:
    """The key may be a waiter: an older key has the same name, except for a random ID."""
    return reasons.MayBeWaiting() if facts.may_be_waiter else None


# Its finding


def within_limit(facts: Facts, _: Request) -> Risk:
    """
    The hold blocks others, and is known to be within its limit. It may be a healthy job.

    The age of a key that may be waiting proves nothing, so such a key is never over its limit.
    """
    if facts.pending_limit_s is None or facts.has_stopped:
        return None
    if facts.may_be_waiter:
        return reasons.MayBeWaiting()
    return None if facts.may_be_over_limit else reasons.NotOverLimit(facts.pending_limit_s)


def age_unknown(facts: Facts, _: Request) -> Risk:
    """The hold blocks others, and is not known to be over its limit, but no run saw it begin."""
    if facts.pending_limit_s is None or facts.has_stopped or not facts.may_be_over_limit:
        return None
    return None if facts.may_be_waiter else reasons.AgeUnknown(facts.pending_limit_s)


def in_cycle(facts: Facts, _: Request) -> Risk:
    """The holder's session and others wait for each other. A healthy job can be among them."""
    return reasons.InCycle(facts.verdict, facts.status) if facts.is_in_cycle else None


def no_finding(facts: Facts, _: Request) -> Risk:
    """The key is healthy, a leader, a registration or a waiter, or it could not be classified."""
    if has_finding(facts) or facts.pending_limit_s or facts.has_stopped or facts.may_never_renew:
        return None
    if facts.is_sampled_once:
        return reasons.NoLimit(facts.verdict, facts.status)
    return reasons.NotFlagged(facts.verdict, facts.status)


def not_kept_alive(facts: Facts, _: Request) -> Risk:
    """
    The holder sends no keepalives, and has no other finding. It may be paused, or never renew.

    Its lock is free once the lease expires, but that can take an hour.
    """
    if has_finding(facts) or not (facts.has_stopped or facts.may_never_renew):
        return None
    if facts.has_stopped:
        return reasons.NotKeptAlive(facts.verdict, facts.status)
    return reasons.FewKeepalives(facts.verdict, facts.status)


def nearly_declared(facts: Facts, _: Request) -> Risk:
    """A `[[lock]]` has a very similar name. It may be a mistyped declaration of this lock."""
    if facts.nearly_declared_by is not None and has_finding(facts):
        return reasons.NearlyDeclared(facts.nearly_declared_by)
    return None


def few_keepalives(facts: Facts, _: Request) -> Risk:
    """The lock looks leaked, but too few keepalives were seen. Some keys are meant to expire."""
    if facts.has_few_keepalives and has_finding(facts):
        return reasons.FewKeepalives(facts.verdict, facts.status)
    return None


def unselected_leak(facts: Facts, request: Request) -> Risk:
    """
    The lock is `suspect` or `blocking`, and `--verdict` does not select that. It may be a long job.

    The same goes for a `leaked` lock if --verdict lists only other statuses.
    """
    if not has_finding(facts) or facts.verdict not in LOCK_LEAKS or facts.has_few_keepalives:
        return None
    return None if is_selected(facts, request) else reasons.NotFlagged(facts.verdict, facts.status)


def unselected_finding(facts: Facts, request: Request) -> Risk:
    """
    The lock is self-deadlocked or `stalled`, or is `no-lease` and `--verdict` does not select that.

    Naming a lock selects it if its self-deadlock is proven. A prefix only asks, and so does a
    stall. A cycle of several sessions is left to `in_cycle`.
    """
    if not has_finding(facts) or facts.verdict in LOCK_LEAKS or is_selected(facts, request):
        return None
    if facts.verdict in NAMED_VERDICTS:
        return None if facts.is_in_cycle else reasons.NotALeak(facts.verdict, facts.status)
    return reasons.NotFlagged(facts.verdict, facts.status)


def named_like_leader(facts: Facts, _: Request) -> Risk:
    """The lock is named like a leader, and has no `[[lock]]` of its own."""
    return reasons.NamedLikeLeader() if facts.is_named_like_leader and has_finding(facts) else None


def prefix_of_another_lock(facts: Facts, _: Request) -> Risk:
    """
    Only a `[[prefix]]` for one other lock selects it, as `n/eu` matches `n/eu-west`.

    Such a prefix has no settings and no final slash, and is exactly the name of a [[lock]].
    """
    return None if facts.neighbor_of is None else reasons.PrefixOfAnotherLock(facts.neighbor_of)


def allowed_elsewhere(facts: Facts, _: Request) -> Risk:
    """The config file allows this hold in a named cluster, and this may be that cluster."""
    cluster = facts.allowed_by_cluster
    return None if cluster is None else reasons.DeclaredElsewhere(cluster)


def limit_from_another_config(facts: Facts, _: Request) -> Risk:
    """The finding depends on a limit from a config file that may be for another cluster."""
    return facts.foreign_limit


def writer_behind_reader(facts: Facts, _: Request) -> Risk:
    """The holder is a writer of go-etcd-lock, and is still waiting for a reader."""
    wait = facts.waits_for
    return reasons.HolderIsWaiting.of(wait) if wait and wait.is_for_reader else None


def holder_is_waiting(facts: Facts, _: Request) -> Risk:
    """The holder's session waits for another lock. It may be a blocked worker, or a standby."""
    wait = facts.waits_for
    return reasons.HolderIsWaiting.of(wait) if wait and not wait.is_attempt else None


def holder_has_queued(facts: Facts, request: Request) -> Risk:
    """
    The holder has tried to acquire another stuck lock. It may be a healthy worker, retrying.

    The rule is off if the lock is named and --how is given. A replica's session can queue all day,
    and a script must still have a way to free its leak.
    """
    if request.action is not None and find_scope(facts, request) is Scope.NAME:
        return None
    wait = facts.waits_for
    return reasons.HolderIsWaiting.of(wait) if wait and wait.is_attempt else None


def in_young_cycle(facts: Facts, request: Request) -> Risk:
    """
    `--how` is given, and the lock is in a young or retried cycle, or could not be checked.

    Without --how, write.py deals with every cycle.
    """
    if facts.is_in_cycle or request.action is None:
        return None
    if isinstance(facts.cycle_search, CycleFound):
        return reasons.InCycle(facts.verdict, facts.status)
    return facts.cycle_search


def waits_unseen(facts: Facts, _: Request) -> Risk:
    """The scan had no watch, which would show whether the holder retries another lock."""
    return reasons.WaitsUnseen() if facts.is_unwatched else None


def grace_period(facts: Facts, _: Request) -> Risk:
    """The holder was stuck behind another lock until less than one limit ago, and may finish."""
    return reasons.InGracePeriod() if facts.is_in_grace_period else None


def accepted(facts: Facts, _: Request) -> Risk:
    """An `[[accept]]` in the config file covers the finding."""
    if facts.accepted is None:
        return None
    return reasons.AcceptedFinding(str(facts.accepted.until), facts.accepted.reason)


def changed_hands(facts: Facts, _: Request) -> Risk:
    """A new holder overwrote this one-key lock, so the reported age includes earlier holds."""
    return reasons.KeyChangedHands() if facts.has_changed_hands else None


# What the write would do


def impossible_write(facts: Facts, request: Request) -> Risk:
    """
    An alarm makes etcd reject the write, or `--how` cannot work on this target.

    NOSPACE stops only a quarantine, which has to write a key. A quarantine would also move a key of
    an RWMutex to the back of its queue. A keyless lease has no key to release.
    """
    alarm, is_quarantine = facts.lease.alarm, request.action is Action.QUARANTINE
    if facts.key is None and request.action not in {None, Action.REVOKE}:
        return reasons.NothingToRelease()
    if alarm == CORRUPT or (alarm == NOSPACE and is_quarantine):
        return reasons.AlarmForbids(alarm)
    return reasons.QueuePositionLost() if is_quarantine and facts.is_quarantine_futile else None


def unlisted_keys(facts: Facts, _: Request) -> Risk:
    """The lease would be revoked, but this etcd user may not list the keys that go with it."""
    lease = facts.lease
    return reasons.KeysUnseen(None) if lease.action_revokes and lease.key_count is None else None


def too_many_keys(facts: Facts, request: Request) -> Risk:
    """
    The lease has over `--max-keys` (10) keys, and would be revoked, or a script has no `--how`.

    A worker that owns twelve shards on one session looks like twelve leaks.
    """
    key_count = facts.lease.key_count or 0
    is_unchosen = request.action is None and request.caller is not Caller.PROMPT
    if (facts.lease.action_revokes or is_unchosen) and key_count > request.max_keys:
        return reasons.TooManyKeys(key_count, request.max_keys)
    return None


def product_key_on_lease(facts: Facts, request: Request) -> Risk:
    """Revoking the lease would delete a known product's key, and no override covers that key."""
    for other in _list_lost_keys(facts, request):
        is_overridden = request.outside_keys if other.is_outside else request.force
        if other.role is Role.PRODUCT and not (is_overridden or request.whole_prefix):
            return reasons.ProductKeyOnLease(other.key)
    return None


def keys_outside(facts: Facts, request: Request) -> Risk:
    """Revoking the lease would delete unscanned keys, and `--include-outside-keys` is not set."""
    keys = [other.key for other in _list_lost_keys(facts, request) if other.is_outside]
    return reasons.OutsideKeys(len(keys), keys[0]) if keys and not request.outside_keys else None


def other_keys(facts: Facts, request: Request) -> Risk:
    """Revoking the lease would delete other scanned keys, such as a healthy lock of its session."""
    keys = [other.key for other in _list_lost_keys(facts, request) if not other.is_outside]
    return reasons.UnselectedKeys(len(keys), keys[0]) if keys else None


def _list_lost_keys(facts: Facts, request: Request) -> list[OtherKey]:
    """
    Return the unselected keys that the write would delete, and that nobody has asked for.

    At a prompt, the user sees the hold's companion key in the plan. A script may delete only the
    wait of a self-deadlock, since that is no leak under any diagnosis.
    """
    others = facts.lease.other_keys if facts.lease.action_revokes else ()
    own = {Role.COMPANION} if request.caller is Caller.PROMPT else set()
    if facts.verdict is VerdictKind.SELF_DEADLOCK:
        own.add(Role.SELF_WAIT)
    return [key for key in others if key.role not in own]


class Response(NamedTuple):
    """The outcome for a risk at a prompt, and in a script."""

    at_prompt: Outcome
    in_script: Outcome


OK = Response(Outcome.ALLOW, Outcome.ALLOW)
ASK = Response(Outcome.ASK, Outcome.REFUSE)
OFFER = Response(Outcome.ASK, Outcome.SKIP)
SKIP = Response(Outcome.SKIP, Outcome.SKIP)
REFUSE = Response(Outcome.REFUSE, Outcome.REFUSE)
FORCEABLE = frozenset(Scope)
FORCEABLE_UNLESS_BY_PREFIX = frozenset({Scope.NAME, Scope.WHOLE_PREFIX})
FORCEABLE_BY_NAME = frozenset({Scope.NAME})


class Rule(NamedTuple):
    """A risk, and the response to it in each scope."""

    find_risk: Callable[[Facts, Request], Risk]
    by_name: Response
    by_prefix: Response
    by_whole_prefix: Response
    forceable_in: frozenset[Scope] = frozenset()
    """The scopes in which --force lifts the rule."""

    def find_outcome(self, scope: Scope, request: Request, *, is_keyless: bool) -> Outcome:
        """Return what this rule decides for a request, if its risk is found."""
        response = self.by_name if scope is Scope.NAME else self.by_prefix
        if scope is Scope.WHOLE_PREFIX:
            response = self.by_whole_prefix
        outcome = response.at_prompt if request.may_ask else response.in_script
        if request.force and scope in self.forceable_in:
            # Under a prefix, --force only lifts refusals. Keyless leases are the exception: they
            # have no names to pass, so `--sessions --force` selects every idle lease.
            is_lifted = scope is Scope.NAME or is_keyless or outcome is Outcome.REFUSE
            return Outcome.ALLOW if is_lifted else outcome
        return outcome


# fmt: off
KEY_RULES = (
    #    risk                       by name  by prefix  --whole-prefix
    Rule(too_young,                 REFUSE,  SKIP,      SKIP),
    Rule(new_holder,                REFUSE,  SKIP,      SKIP),
    Rule(product_key,               OK,      REFUSE,    REFUSE),
    Rule(data_under_a_lock,         REFUSE,  REFUSE,    REFUSE),
    Rule(unknown_kind,              REFUSE,  REFUSE,    REFUSE),
    Rule(guessed_lock,              ASK,     OFFER,     REFUSE),
    Rule(guessed_other_kind,        OK,      SKIP,      REFUSE),
    Rule(kind_from_another_config,  ASK,     ASK,       REFUSE),
    Rule(waiter,                    OK,      SKIP,      SKIP),
    Rule(possible_waiter,           OK,      SKIP,      OK),
    Rule(within_limit,              REFUSE,  SKIP,      OK,      FORCEABLE),
    Rule(age_unknown,               ASK,     SKIP,      OK,      FORCEABLE),
    Rule(in_cycle,                  ASK,     OFFER,     ASK,     FORCEABLE),
    Rule(no_finding,                REFUSE,  SKIP,      OK,      FORCEABLE),
    Rule(not_kept_alive,            ASK,     SKIP,      OK,      FORCEABLE),
    Rule(nearly_declared,           REFUSE,  REFUSE,    OK,      FORCEABLE),
    Rule(few_keepalives,            ASK,     OFFER,     OK,      FORCEABLE),
    Rule(unselected_leak,           ASK,     OFFER,     OK,      FORCEABLE),
    Rule(unselected_finding,        ASK,     SKIP,      OK,      FORCEABLE),
    Rule(named_like_leader,         OK,      OFFER,     OK),
    Rule(prefix_of_another_lock,    OK,      OFFER,     OK),
    Rule(allowed_elsewhere,         REFUSE,  REFUSE,    OK,      FORCEABLE),
    Rule(limit_from_another_config, ASK,     ASK,       OK,      FORCEABLE),
    Rule(writer_behind_reader,      REFUSE,  REFUSE,    OK,      FORCEABLE),
    Rule(holder_is_waiting,         ASK,     ASK,       OK,      FORCEABLE_UNLESS_BY_PREFIX),
    Rule(holder_has_queued,         ASK,     ASK,       OK,      FORCEABLE_UNLESS_BY_PREFIX),
    Rule(in_young_cycle,            OK,      ASK,       ASK,     FORCEABLE_UNLESS_BY_PREFIX),
    Rule(waits_unseen,              OK,      ASK,       OK),
    Rule(grace_period,              OK,      OFFER,     OK),
    Rule(accepted,                  REFUSE,  SKIP,      OK,      FORCEABLE),
    Rule(changed_hands,             REFUSE,  REFUSE,    OK,      FORCEABLE),
    Rule(impossible_write,          REFUSE,  REFUSE,    REFUSE),
    Rule(unlisted_keys,             REFUSE,  REFUSE,    REFUSE),
    Rule(too_many_keys,             REFUSE,  REFUSE,    REFUSE),
    Rule(keys_outside,              ASK,     REFUSE,    REFUSE),
    Rule(other_keys,                ASK,     REFUSE,    OK,      FORCEABLE),
    Rule(product_key_on_lease,      REFUSE,  REFUSE,    REFUSE),
)

SESSION_RULES = (
    #    risk                                by ID    --sessions
    Rule(impossible_write,                   REFUSE,  REFUSE,  REFUSE),
    Rule(keyless.session_of_another_process, OK,      SKIP,    SKIP),
    Rule(keyless.session_in_use,             OK,      SKIP,    SKIP),
    Rule(keyless.session_not_dropped,        ASK,     SKIP,    SKIP,    FORCEABLE_BY_NAME),
    Rule(keyless.session_without_leak,       ASK,     SKIP,    SKIP,    FORCEABLE),
    Rule(keyless.session_not_abandoned,      ASK,     OFFER,   OFFER,   FORCEABLE),
    Rule(keyless.use_unseen,                 OK,      SKIP,    SKIP),
    Rule(limit_from_another_config,          ASK,     ASK,     ASK,     FORCEABLE),
    Rule(unlisted_keys,                      REFUSE,  REFUSE,  REFUSE),
)
# fmt: on


def _find_treat_skip(facts: Facts, treat: TreatFacts) -> TreatSkip | None:
    """
    Return why `check --treat` skips a lock, or None.

    These conditions are stricter than the rules above, because no person reviews the plan.
    """
    settings = treat.settings
    # A leader or a worker can hold a mutex for its whole life, and so looks leaked. A crash or a
    # deploy ends such a hold too, so a single release does not prove that the lock is normally
    # released.
    may_be_leader = not treat.is_kind_configured and treat.healthy_holds < MIN_HEALTHY_HOLDS
    is_kind_uncertain = facts.may_be_data or facts.is_kind_likely
    skips = {
        TreatSkip.RUN_CUT_SHORT: not treat.is_run_complete,
        TreatSkip.IN_CYCLE: facts.is_in_cycle,
        TreatSkip.NOT_PROVEN: not facts.is_confirmed_leak
        or (is_kind_uncertain and not treat.is_foreign_key),
        TreatSkip.NO_CONTENDER: treat.is_foreign_key,
        TreatSkip.NAMED_LIKE_LEADER: facts.is_named_like_leader,
        TreatSkip.NEARLY_DECLARED: facts.nearly_declared_by is not None,
        TreatSkip.WITHIN_FLAG_LIMIT: facts.held_s < treat.limit_s,
        TreatSkip.ONLY_REPORTED_RELEASES: may_be_leader and treat.has_reported_releases,
        TreatSkip.NEVER_RELEASED: may_be_leader,
        TreatSkip.HELD_TOO_BRIEFLY: facts.held_s < settings.min_held_s,
        TreatSkip.IN_TOO_FEW_RUNS: treat.leaked_runs < settings.min_runs,
        TreatSkip.IN_GRACE_PERIOD: facts.is_in_grace_period,
        TreatSkip.ENOUGH_TODAY: treat.actions_today >= settings.max_per_day,
        TreatSkip.ENOUGH_IN_THIS_RUN: treat.actions_this_run >= settings.max_per_run,
        # This comes last, so that only locks that meet every other condition are sampled further.
        TreatSkip.RENEWAL_UNSEEN: not treat.has_seen_keepalive,
    }
    return next((skip for skip, applies in skips.items() if applies), None)
