"""How a report describes a release method that skips Close if Unlock fails."""

from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.call_list import list_session_code
from lockdoctor.source.by_lint.leads import find_session_lead
from lockdoctor.source.by_lint.source_map import map_source_sessions
from tests.support.paths import TESTS


def test_release_method_that_skips_close_is_not_said_to_create_a_session():
    path = TESTS / "unit/lint/ownership_patterns/skipped_where_the_release_fails.go"
    source = map_source_sessions([Source("a.go", path.read_bytes())])

    lead = find_session_lead(source.leaks)
    (place,) = list_session_code([lead], source.leaks, source).places

    assert (place.function, place.fact) == ("Release", "leaves its session open if Unlock fails")
    assert lead.describe() == "Release (a.go:32) has a session, and leaves it open if Unlock fails."
