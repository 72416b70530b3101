"""How a variable is spelled neither clears a leak nor justifies an edit."""

import random
from pathlib import Path

import pytest

from lockdoctor.lint.engine import lint_sources
from lockdoctor.lint.source_files import Source
from tests.support.lint.examples import examples
from tests.support.lint.go_module import HANDLE, LOCKS_HEAD, caller
from tests.support.lint.go_source import go
from tests.support.lint.renaming import MISLEADING_NAMES, rename_variables, restore_names

PROGRAMS = {
    path.stem: path.read_text() for path in Path(__file__).parent.glob("ownership_patterns/*.go")
}
PROGRAMS |= {example.name: example.source for example in examples()}


def describe(source, old_names):
    report = lint_sources([Source("a.go", source)], notes=True)
    findings = [
        (line, found.rule, found.severity, restore_names(found.fix.text, old_names.get(line, {})))
        for found in report.findings
        for line in [found.place.line]
    ]
    return findings, [(gap.place.line, gap.reason) for gap in report.not_followed]


@pytest.mark.parametrize("name", sorted(PROGRAMS))
def test_random_renaming_changes_no_finding_and_no_fix(name):
    source, generator = PROGRAMS[name].encode(), random.Random(name)  # noqa: S311
    expected = describe(source, {})

    for size in (0, 20, 20):
        names = generator.sample(MISLEADING_NAMES, size)
        assert describe(*rename_variables(source, names)) == expected, names


@pytest.mark.parametrize(
    "leak",
    [
        """
        select {
        case <-time.After(x):
            return errSlow
        default:
        }
        """,
        """
        if g() {
            return x.Save()
        }
        """,
        """
        x.Keep(lk)
        if g() {
            return nil
        }
        """,
        """
        if g() {
            x()
            return nil
        }
        """,
    ],
)
def test_no_name_of_a_variable_hides_a_leak_or_changes_its_fix(leak):
    body = go(
        """
        lk, err := Acquire(bg, key)
        if err != nil {
            return err
        }
        $leak
        lk.Release()
        return g()
        """,
        leak=leak,
    )
    source = (LOCKS_HEAD + HANDLE + caller(body, "func run(x T) error")).encode()
    expected = describe(source, {})

    assert any(expected)
    for name in MISLEADING_NAMES:
        assert describe(*rename_variables(source, [name])) == expected, name


@pytest.mark.parametrize("name", ["ledger", "logins"])
def test_python_call_can_raise_whatever_its_receiver_is_named(name):
    body = f"if lock.acquire():\n    {name}.save()\n    lock.release()\n"
    source = Source("a.py", f"import etcd3\nlock = client.lock('a')\n{body}".encode())

    assert len(lint_sources([source]).findings) == 1
