"""The `explain` command."""

from lockdoctor.options.formats import FormatFlags
from lockdoctor.options.parsers import argument, option_group
lazy from lockdoctor.commands.manual.explain import run_explain  # loads rich
lazy from lockdoctor.output.verdict_docs import (  # loads msgspec
    GLOSSARY_PATHS,
    LINT_DOC_PATHS,
    VERDICT_DOC_PATHS,
    load_explanations,
)

EXAMPLES = """\b
Examples:
  lockdoctor explain
  lockdoctor explain suspect
  lockdoctor explain ttl history
  lockdoctor explain session-not-closed

\b
Exit status: 0 success, 2 bad usage.
"""


def _complete(incomplete: str) -> list[str]:
    names = (
        section.heading
        for page in (VERDICT_DOC_PATHS, LINT_DOC_PATHS, GLOSSARY_PATHS)
        for section in load_explanations(page)
    )
    return [name for name in names if name.startswith(incomplete)]


@option_group
class ExplainFlags:
    """The word to explain."""

    words: list[str] = argument(
        "WORD",
        "A status, verdict, column or lint rule (default: list them).",
        [],
        autocompletion=_complete,
    )


def explain(flags: ExplainFlags, format_flags: FormatFlags) -> int:
    """
    Explain a status, verdict, column or lint rule.

    For a verdict or rule, prints what it means, how it is detected and how to
    fix it. The text is the same as in the manual.
    """
    return run_explain(" ".join(flags.words), format_flags)
