"""How `selfcheck` rates members and permissions."""

from typing import Any

import pytest

from lockdoctor.commands.selfcheck.render import detail_text
from lockdoctor.commands.selfcheck.rules import (
    CERTIFICATE_WARNING_S,
    CLOCK_SKEW_WARNING_S,
    CheckLevel,
    MemberInfo,
    ScanStep,
    SelfCheckData,
    StepResult,
    analyze,
)
from tests.support.factories.reports import NOON

READ = StepResult(subject=ScanStep.READ_KEYS, prefix=b"/my-lock/")


def a_member(**fields: Any) -> MemberInfo:
    """Build a healthy leader whose version has no known bugs."""
    return MemberInfo(
        **{
            "endpoint": "10.0.0.5:2379",
            "cluster_id": 1,
            "member_id": 7,
            "leader_id": 7,
            "raft_term": 2,
            "version": "3.6.16",
            "response_time_s": 0.002,
            **fields,
        }
    )


def remarks(*members: MemberInfo, **fields: Any) -> list[tuple[CheckLevel, str]]:
    other_fields = {"steps": (READ,), **fields}
    result = analyze(SelfCheckData(now=NOON, members=members, **other_fields))
    return [(remark.level, detail_text(remark)) for remark in result.items]


def test_healthy_cluster_has_no_problems() -> None:
    assert remarks(a_member()) == [
        (CheckLevel.OK, "etcd 3.6.16, leader, term 2, 2ms"),
        (CheckLevel.OK, "allowed"),
    ]


def test_unreachable_member_is_problem_with_reason() -> None:
    result = remarks(a_member(), a_member(error="connection refused"))

    assert (CheckLevel.PROBLEM, "connection refused") in result


def test_member_without_leader_is_problem() -> None:
    result = remarks(a_member(leader_id=0))

    assert result[0][0] is CheckLevel.PROBLEM
    assert "no leader" in result[0][1]


def test_learner_is_only_a_note() -> None:
    result = remarks(a_member(), a_member(is_learner=True, member_id=9))

    assert result[1] == (
        CheckLevel.NOTE,
        "etcd 3.6.16, learner (serves no reads), term 2, 2ms",
    )


def test_endpoints_without_leader_get_note() -> None:
    """Scans still work, but followers respond half as fast."""
    result = remarks(a_member(member_id=9))

    assert any("none is the leader" in text for mark, text in result if mark is CheckLevel.NOTE)


def test_endpoints_of_different_clusters_are_problem() -> None:
    result = remarks(a_member(), a_member(cluster_id=2))

    assert (
        CheckLevel.PROBLEM,
        "they belong to different clusters; list only one cluster's",
    ) in result


def test_known_etcd_bugs_name_the_fixing_release() -> None:
    texts = [text for _, text in remarks(a_member(version="3.4.41"))]

    assert any("PR" not in text and "not fixed in 3.4" in text for text in texts)
    assert any("fixed in 3.5.13" in text for _, text in remarks(a_member(version="3.5.12")))


def test_old_or_unparsable_version_is_reported() -> None:
    assert any("tested with etcd 3.4" in text for _, text in remarks(a_member(version="3.3.10")))
    assert any("cannot parse" in text for _, text in remarks(a_member(version="beta")))


@pytest.mark.parametrize(
    ("left_s", "mark"),
    [
        (CERTIFICATE_WARNING_S + 1, CheckLevel.OK),
        (CERTIFICATE_WARNING_S, CheckLevel.NOTE),
        (1.0, CheckLevel.NOTE),
        (0.0, CheckLevel.PROBLEM),
        (-1.0, CheckLevel.PROBLEM),
    ],
)
def test_certificate_is_note_near_expiry_and_problem_once_expired(
    left_s: float, mark: CheckLevel
) -> None:
    assert remarks(a_member(certificate_expires_at=NOON + left_s))[1][0] is mark


@pytest.mark.parametrize(
    ("ahead_s", "said"),
    [
        ((CLOCK_SKEW_WARNING_S, CLOCK_SKEW_WARNING_S + 1), "5s+ ahead of"),
        ((-9.0, -8.0), "8s+ behind"),
        ((CLOCK_SKEW_WARNING_S - 0.1, CLOCK_SKEW_WARNING_S + 1), None),
        ((-5.5, -4.5), None),
        ((-0.5, 0.6), None),
    ],
)
def test_clock_skew_is_reported_only_if_lower_bound_reaches_limit(
    ahead_s: tuple[float, float], said: str | None
) -> None:
    texts = " ".join(text for _, text in remarks(a_member(clock_ahead_s=ahead_s)))

    assert (said in texts) if said else ("clock" not in texts)


def test_denied_permission_is_problem_only_if_required() -> None:
    optional = StepResult(subject=ScanStep.LIST_LEASES, failure="may not", is_optional=True)
    needed = StepResult(subject=ScanStep.READ_KEYS, prefix=b"", failure="may not")

    result = analyze(SelfCheckData(now=NOON, members=(a_member(),), steps=(optional,)))
    assert not result.has_problem
    result = analyze(SelfCheckData(now=NOON, members=(a_member(),), steps=(needed,)))
    assert result.has_problem


def test_no_readable_member_is_blind() -> None:
    """This has a different exit status from an ordinary problem."""
    result = analyze(SelfCheckData(now=NOON, members=(a_member(error="gone"),)))

    assert result.is_etcd_unreadable
    assert result.has_problem


@pytest.mark.parametrize(("left_s", "level"), [(-1.0, CheckLevel.PROBLEM), (1.0, CheckLevel.NOTE)])
def test_client_certificate_is_rated_even_if_no_member_answers(left_s, level):
    facts = SelfCheckData(
        now=NOON, members=(a_member(error="rejected"),), client_certificate_expires_at=NOON + left_s
    )

    assert {item.subject: item.level for item in analyze(facts).items}[
        "client certificate"
    ] is level
