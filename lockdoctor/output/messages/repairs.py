"""The etcdctl commands for a lease that etcd itself mishandles, which `revoke` cannot repair."""

from collections.abc import Iterator

from lockdoctor.core.model.verdict import VerdictKind
from lockdoctor.core.report.findings import Finding
from lockdoctor.core.report.user_flags import UserFlags
from lockdoctor.output.messages.steps import Step
from lockdoctor.output.messages.suggested_commands import (
    MAX_NAME_BYTES,
    etcdctl_command,
    lease_argument,
    quote_for_shell,
)


def list_repairs(finding: Finding, user_flags: UserFlags) -> Iterator[Step]:
    """Yield the commands for a finding, read-only ones first. Only --details shows them."""
    verdict = finding.verdict

    def etcdctl(label: str, arguments: str) -> Step:
        return Step(label, etcdctl_command(arguments, user_flags))

    if verdict.kind in {VerdictKind.DANGLING, VerdictKind.GHOST_LEASE}:
        yield etcdctl("Compare the members' data", "endpoint hashkv --cluster")
    if finding.lock is None or finding.may_be_data:
        return
    key = verdict.key if verdict.key and len(verdict.key) <= MAX_NAME_BYTES else None
    if verdict.kind is VerdictKind.DANGLING and key and (word := quote_for_shell(key)):
        yield etcdctl("Delete the key, once its owner has surely stopped", f"del -- {word}")
    for lease_id in verdict.leases[:1] if verdict.kind is VerdictKind.OVERDUE else ():
        label = "Revoke the expired lease, with every key on it"
        yield etcdctl(label, f"lease revoke {lease_argument(lease_id)}")
