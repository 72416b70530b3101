"""What a verdict declares about itself."""

import pytest
from msgspec.structs import replace

from lockdoctor.core.model.verdict import AlertStage, VerdictKind
from lockdoctor.core.rules.diagnose import diagnose
from tests.support.factories.reports import a_verdict
from tests.support.factories.rule_examples import EXAMPLES


@pytest.mark.parametrize(
    ("kind", "has_blocked", "stage"),
    [
        (VerdictKind.SUSPECTED_LEAK, False, AlertStage.SUSPECT),
        (VerdictKind.SUSPECTED_LEAK, True, AlertStage.BLOCKING),
        (VerdictKind.LEAKED_LOCK, True, AlertStage.LEAKED),
        (VerdictKind.LONG_TTL, True, AlertStage.SUSPECT),
    ],
)
def test_only_a_suspect_changes_its_stage_by_blocking(kind, has_blocked, stage):
    assert replace(a_verdict(kind), has_blocked=has_blocked).stage is stage


def test_no_rule_warns_with_a_verdict_that_is_declared_never_to_alert():
    contexts = (context for examples in EXAMPLES.values() for context in examples)
    warnings = [
        verdict for context in contexts for verdict in diagnose(context) if verdict.severity
    ]

    assert warnings
    assert [verdict.kind for verdict in warnings if verdict.stage is AlertStage.NEVER] == []
