"""A message names the function that leaks, and not the one around it."""

import pytest

from lockdoctor.lint.messages import format_message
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
