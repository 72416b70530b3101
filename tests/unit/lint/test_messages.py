"""A message names the function that leaks, and not the one around it."""

import pytest

from lockdoctor.lint.messages import format_fix, format_message
from tests.support.lint.go_source import lint

BODY = """{
	s, err := concurrency.NewSession(c)
	if err != nil {
		return
	}
	log.Print(s.Lease())
}"""
HANDLER = f"(w http.ResponseWriter, r *http.Request) {BODY}"


@pytest.mark.parametrize(
    ("code", "subject"),
    [
        (f"func handle{HANDLER}", ", and handle"),
        (f"func main() {{ handle(func{HANDLER}) }}", ", and a function literal in main"),
        (f"var handle = func{HANDLER}", ", and a function literal"),
        (f"func main() {{ go func() {BODY}() }}", "A function literal in main"),
    ],
    ids=["named", "in main", "at the top level", "first in the sentence"],
)
def test_message_says_which_function_can_return(code, subject):
    (finding,) = lint(code)

    assert f"{subject} can return without" in format_message(finding)


def test_fix_for_a_deferred_unlock_in_a_loop_allows_for_holding_all_the_locks():
    (finding,) = lint("""func transfer(s *concurrency.Session, ids []string) error {
	for _, id := range ids {
		m := concurrency.NewMutex(s, "/accounts/"+id)
		if err := m.Lock(ctx); err != nil {
			return err
		}
		defer m.Unlock(context.TODO())
	}
	return move(ids)
}""")

    assert format_fix(finding).startswith("If the function needs all these locks at once")
