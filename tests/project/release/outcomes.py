"""What a command found and how it exited, without what varies from run to run, such as wording."""

import json
import re
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any

from tests.e2e.verdict_table.launcher import Result

FIELDS = {
    "findings": ("file", "line", "lock", "rule", "verdict", "severity", "confidence"),
    "locks": ("name", "kind", "verdict"),
    "targets": ("action", "verdict"),
    "refused": ("lock", "reasons"),
    "leftovers": ("kind", "key"),
    "entries": ("action", "result"),
    "runs": ("number", "command", "severity"),
}
"""The lists of a JSON document that are compared, and the fields of their items."""
LEASE_SUFFIX = re.compile(r"(?<=/)[0-9a-f]{12,16}$")
"""The end of a mutex's key. Each release runs on an etcd of its own, with other lease IDs."""
SERIAL_NUMBER = re.compile(r"\d{7,}")
"""Busy clients make up names as they run. This is never masked in a finding or a write."""
WRITES = "writes: "
LOCK_WRITES = ("release", "revoke", "the lease of")
REWRITTEN = re.compile(r"refused: (.+) key-rewritten")

Outcome = Counter[str]


def read_outcome(result: Result) -> Outcome:
    """Return the exit status, and one line for each finding, target or record of a document."""
    try:
        document = json.loads(result.stdout)
    except ValueError:
        # Of text, only silence is an interface: cron mails everything else.
        facts = ["prints text" if result.stdout else "prints nothing"]
    else:
        facts = [*_list_items(document), *_list_items(document.get("plan") or {})]
        facts += _list_writes(document)
    return Counter([f"exit status {result.code}", *facts])


def _list_items(document: Mapping[str, Any]) -> Iterator[str]:
    for name, fields in FIELDS.items():
        for item in document.get(name, ()):
            words = (_format(field, item[field]) for field in fields if item.get(field))
            yield f"{name}: {' '.join(words)}"


def _list_writes(document: Mapping[str, Any]) -> Iterator[str]:
    """Yield one line for each lock, key and session that a plan or a journal entry deletes."""
    plan = document.get("plan") or {}
    for refusal in plan.get("refused", ()):
        # The policy allowed this write, or there would be more reasons. The client happened to
        # rewrite its key just after the scan, and the same command will free it another time.
        # A refusal names no action, so count only the key, which every action deletes.
        if _format("reasons", refusal["reasons"]) == "key-rewritten":
            yield f"{WRITES}key {_format('key', refusal['key'])}"
    for write in (*plan.get("targets", ()), *document.get("entries", ())):
        action, holds = write["action"], write.get("holds") or write.get("locks", ())
        # Such a release is a revoke that leaves the lease.
        decided = "revoke" if write.get("replaces_revoke") else action
        for hold in holds:
            role = "" if hold.get("is_holder", True) else "a waiter of "
            yield f"{WRITES}{decided} {role}{hold['lock']}"
            if action == "revoke":
                yield f"{WRITES}the lease of {hold['lock']}"
        if not holds:
            yield f"{WRITES}{action} a keyless lease"
        others = write.get("other_keys", ()) if action == "revoke" else ()
        for key in (*write.get("holds", ()), *write.get("keys", ()), *others):
            yield f"{WRITES}key {_format('key', key['key'])}"


def writes_more(old: Outcome, new: Outcome) -> bool:
    """Return whether the new release deletes what the old one did not, or in another way."""
    # If only a rewrite saved a lock from the old release, its action is unknown. Allow any.
    rewritten = (match[1] for match in map(REWRITTEN.fullmatch, old) if match)
    allowed = Counter(f"{WRITES}{write} {lock}" for lock in rewritten for write in LOCK_WRITES)
    return any(fact.startswith(WRITES) for fact in new - old - allowed)


def _format(field: str, value: Any) -> str:
    if field == "reasons":
        return " ".join(reason["kind"] for reason in value)
    if field == "name":
        return SERIAL_NUMBER.sub("#", value)
    return LEASE_SUFFIX.sub("LEASE", value) if field == "key" else str(value)


def format_differences(old: Outcome, new: Outcome) -> list[str]:
    """Return what only one outcome has: "-" marks the old one's lines, and "+" the new one's."""
    lines = []
    for fact in sorted(old | new):
        if extra := new[fact] - old[fact]:
            times = f" ({old[fact]} before, {new[fact]} now)" if old[fact] + new[fact] > 1 else ""
            lines.append(f"{'+' if extra > 0 else '-'} {fact}{times}")
    return lines
