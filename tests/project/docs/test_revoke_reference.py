"""
Checks revoke.md against the write policy. Regenerate it with `pytest FILE --update`.

Each rule's example is written in the page itself, and --update keeps it.
"""

import inspect
import re
import uuid

import pytest

from lockdoctor.core.locks.actions import Action
from lockdoctor.core.write_policy import rules, write
from lockdoctor.core.write_policy.rules import Outcome
from tests.support.commands.incident import open_incident
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs/reference/revoke.md"
EXAMPLE = "lockdoctor revoke --prefix /locks/ --max-hold 30s --how release --yes"
CELLS = {
    rules.OK: "",
    rules.ASK: "ask (script: refuse)",
    rules.OFFER: "ask (script: skip)",
    rules.SKIP: "skip",
    rules.REFUSE: "refuse",
}
FORCE_CELLS = {
    frozenset(): "",
    rules.FORCEABLE: "lifts it",
    rules.FORCEABLE_UNLESS_BY_PREFIX: "not by prefix",
    rules.FORCEABLE_BY_NAME: "only by ID",
}
WRITES = {Action.REVOKE: "revoke the lease", Action.RELEASE: "delete only the key"}


def summarize(function):
    return " ".join(inspect.getdoc(function).partition("\n\n")[0].split())


def format_default_writes():
    lines = ["| the target | at a prompt | in a script |", "| --- | --- | --- |"]
    for row in write.DEFAULT_WRITES:
        words = {Outcome.ALLOW: WRITES[row.action], Outcome.ASK: "ask which write"}
        words[Outcome.SKIP] = "the next row that fits"
        at_prompt, in_script = (words.get(outcome, "refuse") for outcome in row.response)
        in_script = "the same" if in_script == at_prompt else in_script
        lines.append(f"| {summarize(row.fits)} | {at_prompt} | {in_script} |")
    return "\n".join(lines) + "\n"


def run_example(directory, capfd):
    with open_incident(directory, capfd) as incident:
        cluster = incident.cluster
        cluster.new_ids = iter(range(0x694DA2B1945DBC10, 0x694DA2B1945DBD00))
        incident.lock("/locks/stock")
        incident.lock("/locks/stock", incident.lock("/locks/orders"))
        incident.lock("/locks/orders")
        cluster.put(b"/locks/export", uuid.uuid1().bytes, cluster.grant(3600))
        screen = incident.run(EXAMPLE).partition("\n\nThis deletes only")[0]
    return f"```console\n$ {EXAMPLE}\n{screen}\n...\n```\n"


def read_examples(part):
    """Return the example of each rule in one of the page's tables."""
    page = REFERENCE.read_text(encoding="utf-8")
    table = page.partition(f"<!-- generated: {part} -->\n")[2].partition("<!-- end -->")[0]
    rows = (line.split("|") for line in table.splitlines())
    return {name.strip(): example.strip() for _, name, _, example, *_ in rows}


def format_table(part, table, headings):
    examples = read_examples(part)
    lines = [f"| rule | the risk | example | {' | '.join(headings)} | `--force` |"]
    lines.append("| --- " * (len(headings) + 4) + "|")
    for rule in table:
        scenario = summarize(rule.find_risk)
        responses = (rule.by_name, rule.by_prefix, rule.by_whole_prefix)[: len(headings)]
        name = rule.find_risk.__name__.replace("_", " ")
        force = FORCE_CELLS[rule.forceable_in]
        cells = [name, scenario, examples.get(name, ""), *map(CELLS.get, responses), force]
        lines.append(f"| {' | '.join(cells)} |")
    return "\n".join(lines).replace("|  |", "| |").replace("|  |", "| |") + "\n"


def test_revoke_reference_is_up_to_date(pytestconfig, tmp_path, capfd):
    parts = {
        "example": run_example(tmp_path, capfd),
        "writes": format_default_writes(),
        "keys": format_table("keys", rules.KEY_RULES, ["by name", "by prefix", "`--whole-prefix`"]),
        "leases": format_table("leases", rules.SESSION_RULES, ["by ID", "`--sessions`"]),
    }
    page, count = re.subn(
        r"(<!-- generated: (\w+) -->\n).*?(<!-- end -->)",
        lambda found: f"{found[1]}{parts[found[2]]}{found[3]}",
        REFERENCE.read_text(encoding="utf-8"),
        flags=re.DOTALL,
    )
    if pytestconfig.getoption("update"):
        REFERENCE.write_text(page, encoding="utf-8")

    assert count == len(parts)
    assert REFERENCE.read_text(encoding="utf-8") == page, (
        "to write it: pytest tests/project/docs/test_revoke_reference.py --update"
    )


@pytest.mark.parametrize("part", ["keys", "leases"])
def test_every_rule_has_an_example(part):
    assert [name for name, example in read_examples(part).items() if not example] == []
