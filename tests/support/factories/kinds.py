"""The sets of all evidence classes and all refusal reason classes."""

from importlib import import_module
from pkgutil import iter_modules
from types import ModuleType

from lockdoctor.core import evidence
from lockdoctor.core.evidence.fact import Evidence
from lockdoctor.core.write_policy import reasons
from lockdoctor.remediation.plan import refusals


def _kinds(base: type, *modules: ModuleType) -> frozenset[type]:
    members = (member for module in modules for member in vars(module).values())
    return frozenset(
        member for member in members if isinstance(member, type) and issubclass(member, base)
    )


_SUBJECTS = [
    import_module(f"{evidence.__name__}.{m.name}") for m in iter_modules(evidence.__path__)
]

EVIDENCE_KINDS = _kinds(Evidence, *_SUBJECTS) - {Evidence}
REASON_KINDS = _kinds(reasons.RefusalReason, reasons, refusals) - {
    reasons.RefusalReason,
    reasons.Drift,
    reasons.NeedsHow,
    reasons.Unconfirmed,
}
