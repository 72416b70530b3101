"""A release with the caller's context counts as checked only if every caller is in sight."""

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.lint.go_source import HEAD

ON_A_PARAMETER = """
func run(ctx context.Context, m *concurrency.Mutex) error {
	if err := m.Lock(ctx); err != nil {
		return err
	}
	defer m.Unlock(ctx)
	return work()
}
"""
ON_A_FIELD = """
type job struct {
	s *concurrency.Session
	m *concurrency.Mutex
}

func (j *job) run(ctx context.Context) error {
	if err := j.m.Lock(ctx); err != nil {
		return err
	}
	defer j.m.Unlock(ctx)
	return work()
}
"""
PASSES_ITS_OWN = "func Run(ctx context.Context) { run(ctx, mutex) }"
NEVER_CANCELS = "func main() { run(context.Background(), mutex) }"
HAS_A_DEADLINE = """
func main() {
	ctx, _ := context.WithTimeout(context.Background(), time.Second)
	run(ctx, mutex)
}
"""


@pytest.mark.parametrize(
    ("code", "is_checked"),
    [
        pytest.param(ON_A_PARAMETER, False, id="parameter"),
        pytest.param(ON_A_FIELD, False, id="field"),
        pytest.param(ON_A_PARAMETER + PASSES_ITS_OWN, False, id="caller without a caller"),
        pytest.param(ON_A_PARAMETER + HAS_A_DEADLINE, False, id="the owner may close the session"),
        pytest.param(ON_A_PARAMETER + NEVER_CANCELS, True, id="context that lasts"),
        pytest.param(ON_A_FIELD.replace("work()", "j.s.Close()"), True, id="closed anyway"),
    ],
)
def test_release_on_a_session_of_unknown_owner_is_never_cleared_unseen(code, is_checked):
    report = lint_sources([Source("a.go", (HEAD + code).encode())])

    assert report.findings == ()
    assert (report.checked_calls, len(report.not_followed)) == (is_checked, not is_checked)
