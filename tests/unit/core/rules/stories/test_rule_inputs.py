"""
No rule reads what the two shortcuts of the analysis ignore.

Of locks that differ only in their names, one is analyzed (core/analysis/equivalence.py). And
`check` skips a lock while its key stays the same (core/analysis/across_runs/verdict_cache.py). A
rule that reads something that they ignore fires for one lock, and stays silent beside similar ones.
"""

import pytest

from lockdoctor.core.rules import lock_context
from lockdoctor.core.rules.diagnose import OTHER_RULES, STATE_RULES
from tests.support.rule_inputs import FIELDS, list_reads

RULES = (*STATE_RULES, *OTHER_RULES)

SAFE_FIELDS = {
    # The parts of a context.
    *("lock", "hold", "lease", "queue", "history", "progress", "holder", "trace"),
    # In the grouping keys, and fixed for as long as the key and the settings are.
    *("recipe", "layout", "kind", "basis", "has_fixed_kind", "has_queue", "queue_is_whole"),
    *("seniority", "thresholds", "limit_source", "has_named_limit"),
    "is_limit_saved_in_hold",  # matters only for a lock that has blocked others
    "unconfirmed",  # in the grouping keys
    # The same for a whole run.
    *("was_cut_short", "unconfirmed_s", "is_densely_sampled"),
    # Empty or usual for a lock that is grouped or cached: it has one key, and nothing happens.
    *("waiters", "sharers", "foreign_holder", "foreign_kind", "foreign_basis", "renewal"),
    *("rewrites", "is_written_again", "is_new", "is_released", "dangling", "creator_ended"),
    *("unread", "left_behind", "term_changed", "activity", "ended", "waited_s"),
    *("has_live_waiter", "unrenewed_waiters", "blocking_for_s", "gave_up_earlier", "similar"),
    *("gave_up_recently", "unclosed", "gave_up_elsewhere", "expiring_waiter_runs"),
}
"""The fields of a `LockContext` that any rule may read."""

SAFE_FUNCTIONS = {
    # They name the lock in a verdict, which `LockReport.for_lock` corrects, or only add details.
    *("build_verdict", "hold_evidence", "renewal_evidence", "queue_evidence", "release_evidence"),
    # Their results are in the grouping keys, or keep a lock out of all groups.
    *("granted_ttl_s", "has_lease", "is_gone", "is_overdue", "is_renewed", "is_kept_alive"),
    *("describe_renewals", "explain_unproven_renewals", "find_late_renewal", "other_keys_evidence"),
}
"""The functions and properties that any rule may call, whatever they read."""

AGE = {"age", "at_least_s", "at_most_s", "from_ttl_s"}
"""
In the grouping keys. A cached verdict expires only at the ages in `_list_change_times`. A hold that
its TTL dates is neither grouped nor cached.
"""

SAMPLES = {"samples", "last_refresh", "renewals", "increases", "needed_window_s"}
"""`_make_trace_key` has only what the rules below conclude from them. A cached lock has no more."""

HISTORY = {"record", "span_s", "usual_max_s", "flagged"}
"""See `_make_history_key`, and `list_verdict_change_ages_s` for the cache."""

IDENTITY = {"key", "create_revision", "lease_id"}
"""Different for every lock. The rules below use them only to follow a key through events."""

SHORT_HOLDS = {"short_holds", "has_own_limit"}
"""In the grouping keys. A hold without keepalives that may stand out is not grouped or cached."""

REVIEWED = {
    "detect_dangling_holder": {"key"},
    "detect_dangling_waiter": {"key"},
    "detect_overdue_lease": SAMPLES,
    "classify_quarantined": SAMPLES | {"lease_id"},  # its key was rewritten, so it is not grouped
    "classify_finished_task": AGE | SAMPLES | HISTORY | IDENTITY | {"version"},  # the same
    "detect_leaked_lock": AGE | SAMPLES,
    "detect_reset_by_elections": AGE | SAMPLES,
    "detect_likely_leak": AGE | SAMPLES | HISTORY,
    "detect_unrenewed_hold": AGE | SAMPLES | HISTORY | IDENTITY | SHORT_HOLDS,
    "detect_much_longer_hold": AGE | SAMPLES | HISTORY | IDENTITY | SHORT_HOLDS,
    "classify_slow_lease": SAMPLES,
    "detect_expiring": AGE | SAMPLES | IDENTITY | {"usual_max_s"},  # that needs an event
    "clear_if_released": AGE | SAMPLES | IDENTITY | {"usual_max_s"},  # that needs an event
    "clear_if_held_by_design": SAMPLES,
    "clear_if_within_limit": AGE,
    "clear_if_usual_length": AGE | HISTORY | IDENTITY,
    "detect_suspected_leak": AGE | SAMPLES | HISTORY | IDENTITY,
    "report_undetermined": AGE | SAMPLES | HISTORY | IDENTITY,  # the last two need a waiter
    "detect_lost_lock": SAMPLES | HISTORY | IDENTITY | {"has_client_exited"},  # needs an event
    "detect_duplicate_candidate": {"value", "value_size", "version"},  # needs a waiter
    "detect_stalled_holder": AGE | {"page", "stalled_s"},  # with a stall limit, nothing is cached
    "detect_blocked_queue": AGE | SAMPLES | HISTORY | IDENTITY,  # needs a waiter
    "detect_expiring_waiters": HISTORY | IDENTITY,  # needs a waiter
}
"""What else each rule reads, and both shortcuts allow for."""

WHAT_TO_DO = """\
{rule} reads {fields}, which can differ between locks that share one analysis, or change
while `check` skips a lock. It would fire for one lock, and stay silent beside similar ones.

1. If it reads more than the hold's age: in core/analysis/equivalence.py, make `needs_own_analysis`
   true for each lock on which the rule can fire, or add what it reads to a grouping key.
2. If it can start to fire while the holder's key stays the same: in
   core/analysis/across_runs/verdict_cache.py, add that age to `_list_change_times`, or return None
   from `_build_entry` for such a lock.
3. Add the rule and these fields to REVIEWED in tests/unit/core/rules/stories/test_rule_inputs.py.

A rule that needs a waiter or a watch event needs only step 3."""


def list_unsafe_reads(rule):
    return list_reads(rule, SAFE_FUNCTIONS) - SAFE_FIELDS


@pytest.mark.parametrize("rule", RULES, ids=lambda rule: rule.__name__)
def test_rule_reads_only_what_the_shortcuts_allow_for(rule):
    if fields := sorted(list_unsafe_reads(rule) - REVIEWED.get(rule.__name__, set())):
        pytest.fail(WHAT_TO_DO.format(rule=rule.__name__, fields=fields), pytrace=False)


def test_lists_name_only_what_exists():
    assert set(REVIEWED) <= {rule.__name__ for rule in RULES if list_unsafe_reads(rule)}
    assert SAFE_FIELDS <= FIELDS


def _is_named_test(lock):
    return lock.id == (b"/test", lock.recipe)


def reads_value_on_a_rare_branch(context):
    return len(context.lock.sharers) == 99 and context.lock.holder.value == b"debug"


def reads_name_through_a_function(context):
    return _is_named_test(context.lock)


def reads_key_through_a_module(context):
    return lock_context._find_mismatched_lease(context.lock)


def reads_age_through_a_property(context):
    return context.held_at_least_s > 7200


def reads_what_is_safe(context):
    is_long = context.lease.trace.granted_ttl_s > 60 and not context.hold.is_released
    return is_long and context.build_verdict(context.lock.kind.value, *context.hold_evidence())


@pytest.mark.parametrize(
    ("rule", "fields"),
    [
        (reads_value_on_a_rare_branch, {"value"}),
        (reads_name_through_a_function, {"name"}),
        (reads_key_through_a_module, {"key", "lease_id"}),
        (reads_age_through_a_property, {"age", "at_least_s"}),
        (reads_what_is_safe, set()),
    ],
)
def test_unsafe_read_is_found_although_the_rule_never_runs(rule, fields):
    assert list_unsafe_reads(rule) == fields
