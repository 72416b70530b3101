"""The output of `check -o table`."""

import io

import pytest

from lockdoctor.commands.check.render import write_check
from lockdoctor.core.model.verdict import Confidence, VerdictKind
from tests.support.factories.checks import a_check_result
from tests.support.factories.reports import a_lock_report, a_verdict


@pytest.mark.parametrize(("past_runs", "is_warning"), [(0, False), (1, True)])
def test_body_agrees_with_the_status(past_runs, is_warning):
    doubtful = a_verdict(VerdictKind.ETERNAL_LOCK, confidence=Confidence.POSSIBLE)
    out = io.StringIO()
    check = a_check_result(a_lock_report(None, doubtful), past_runs=past_runs)

    write_check(check, out, width=200, color=False)

    status, _, body = out.getvalue().partition("\n")
    assert ["WARNING" in status, "WARNING" in body, "revoke" in body] == [is_warning] * 3
    assert "/my-lock/orders never expires" in body
