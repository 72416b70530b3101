"""The `kind` values in JSON are an interface, and must survive class renames."""

from __future__ import annotations

from lockdoctor.output.json.evidence_schemas import EVIDENCE_TYPES
from tests.support.factories import remediation_examples
from tests.support.factories.kinds import EVIDENCE_KINDS, REASON_KINDS

EVIDENCE = {
    "blocks",
    "moves-by-expiry",
    "kept-out",
    "leases-left-behind",
    "freed-before",
    "far-beyond-past",
    "warns-after",
    "released-after",
    "gave-up-earlier",
    "session-leak",
    "locks-pile-up",
    "registered-repeatedly",
    "similar-released",
    "opener-parked",
    "by-design",
    "claimed-age",
    "earlier-holds",
    "usual-length",
    "brief-turns",
    "slow-expiry",
    "code-lead",
    "code-callers",
    "code-mentions",
    "shared-session",
    "waiters-expired",
    "reported-before",
    "expired",
    "foreign-holder",
    "from-elsewhere",
    "from-given-up-attempts",
    "from-rewritten-keys",
    "gave-up",
    "handed-over",
    "hold-ended",
    "hold-expired",
    "loss-seen-before",
    "lost-repeatedly",
    "held",
    "holder-waits",
    "kept-alive-by",
    "kept-alive-from",
    "keyless",
    "late-renewal",
    "leader-changed",
    "leaking-code",
    "still-running",
    "code-undecided",
    "reset-by-leaders",
    "lease-ended",
    "listed-but-gone",
    "live-sessions",
    "long-ttl",
    "lost-its-lease",
    "names-other-lease",
    "no-hand-over",
    "no-lease",
    "not-renewed",
    "only-waits",
    "opener-ended",
    "other-keys",
    "past-unread",
    "page-failed",
    "page-unchanged",
    "possible-phantom",
    "queue-cut",
    "progress-stopped",
    "renewed",
    "rewritten",
    "same-candidate",
    "server-counted",
    "sessions-alike",
    "sessions-grew",
    "sessions-idle",
    "quarantined",
    "slow-by-design",
    "standing",
    "term-unconfirmed",
    "no-leader",
    "unknown-shape",
    "unobservable",
    "unread",
    "wait-circle",
    "waiters-not-renewed",
    "waiting",
    "within-limit",
    "limit-source",
    "written-from",
}
"""The evidence kinds of schema version 1."""

REASONS = {
    "accepted-as-is",
    "kept-alive-again",
    "dangling-key",
    "guarded-by-queue",
    "alarm-forbids",
    "holder-changed",
    "holder-is-stuck",
    "key-added",
    "key-gone",
    "key-rewritten",
    "key-taken-anew",
    "keys-unseen",
    "is-waiter",
    "kind-unknown",
    "leader-changed-since",
    "lease-gone-already",
    "loses-place",
    "not-found",
    "not-judged",
    "needs-how",
    "waits-unseen",
    "named-like-leader",
    "not-over-limit",
    "may-be-waiting",
    "grace-period",
    "prefix-of-another-lock",
    "key-changed-hands",
    "declared-elsewhere",
    "foreign-limit",
    "hold-over",
    "nearly-declared",
    "not-treated",
    "nothing-to-release",
    "other-keys",
    "outside-keys",
    "product-keys",
    "too-many-keys",
    "too-young",
    "ttl-changed",
    "cycle-ended",
    "wait-granted",
    "proof-lost",
    "product-key-on-lease",
    "session-has-work",
}


def test_evidence_kind_names_are_stable() -> None:
    assert set(EVIDENCE_TYPES) == EVIDENCE_KINDS
    assert {kind.json_name() for kind in EVIDENCE_TYPES} == EVIDENCE


def test_no_kind_of_evidence_has_subclasses() -> None:
    """Both the schema and `first_evidence` would miss them."""
    assert [kind for kind in EVIDENCE_TYPES if kind.__subclasses__()] == []


def test_reason_kind_names_are_stable() -> None:
    assert {reason.json_name() for reason in remediation_examples.REASONS} == REASONS


def test_every_reason_has_an_example() -> None:
    """The examples put each reason's message into a golden file."""
    assert {type(reason) for reason in remediation_examples.REASONS} == REASON_KINDS
