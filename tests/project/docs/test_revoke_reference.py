"""Checks revoke.md against the write policy. Regenerate it with `pytest FILE --update`."""

from __future__ import annotations

import inspect
import re
import uuid

from lockdoctor.core.write_policy import rules
from tests.support.commands.incident import open_incident
from tests.support.paths import ROOT

REFERENCE = ROOT / "docs/reference/revoke.md"
EXAMPLE = "lockdoctor revoke --prefix /locks/ --max-hold 30s --how release --yes"
CELLS = {
    rules.OK: "",
    rules.ASK: "ask or refuse",
    rules.OFFER: "ask or skip",
    rules.SKIP: "skip",
    rules.REFUSE: "refuse",
}


def run_example(directory, capfd):
    with open_incident(directory, capfd) as incident:
        cluster = incident.cluster
        cluster.new_ids = iter(range(0x694DA2B1945DBC10, 0x694DA2B1945DBD00))
        incident.lock("/locks/stock")
        incident.lock("/locks/stock", incident.lock("/locks/orders"))
        incident.lock("/locks/orders")
        cluster.put(b"/locks/export", uuid.uuid1().bytes, cluster.grant(3600))
        screen = incident.run(EXAMPLE).partition("\n\nThe holder is not notified")[0]
    return f"```console\n$ {EXAMPLE}\n{screen}\n...\n```\n"


def format_table(table, headings):
    lines = [f"| rule | the risk | {' | '.join(headings)} | `--force` |"]
    lines.append("| --- " * (len(headings) + 3) + "|")
    for rule in table:
        scenario = " ".join(inspect.getdoc(rule.find_risk).partition("\n\n")[0].split())
        responses = (rule.by_name, rule.by_prefix, rule.by_whole_prefix)[: len(headings)]
        name = rule.find_risk.__name__.replace("_", " ")
        force = "lifts it" if rule.is_forceable else ""
        lines.append(f"| {' | '.join([name, scenario, *map(CELLS.get, responses), force])} |")
    return "\n".join(lines).replace("|  |", "| |").replace("|  |", "| |") + "\n"


def test_revoke_reference_is_up_to_date(pytestconfig, tmp_path, capfd):
    parts = {
        "example": run_example(tmp_path, capfd),
        "keys": format_table(rules.KEY_RULES, ["by name", "by prefix", "`--whole-prefix`"]),
        "leases": format_table(rules.SESSION_RULES, ["by ID", "`--sessions`"]),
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
