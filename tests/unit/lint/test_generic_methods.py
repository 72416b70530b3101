"""A method with type parameters (Go 1.27) is linted like one without."""

import pytest

from lockdoctor.lint.go.parser import hide_new_syntax
from tests.support.lint.go_module import HANDLE, OBJECT, caller, lint_module, summarize
from tests.support.lint.go_source import go

BODY = """
    $acquire
    if err != nil {
        return err
    }
    if err := save(ctx); err != nil {
        return err
    }
    return $release
"""


@pytest.mark.parametrize(
    "parameters",
    [
        "[T any]",
        "[S ~[]E, E interface{ Key() [2]map[string][]Set[[]int] }]",
        "[\n\tK comparable,\n\tV any,\n]",
    ],
)
@pytest.mark.parametrize("receiver", ["s *Store", "Store[A, B]"])
def test_leak_in_a_generic_method_and_in_the_next_function_is_found(receiver, parameters):
    body = go(BODY, acquire="lk, err := locks.Acquire(ctx, sku)", release="lk.Release()")

    def lint(after_name):
        signature = f"func ({receiver}) Update{after_name}(ctx context.Context, sku string) error"
        return lint_module(HANDLE, caller(body, signature) + caller(body))

    generic = lint(parameters)

    assert [finding.function for finding in generic.findings] == ["Update", "reserve"]
    assert generic == lint("\n" * parameters.count("\n"))
    assert not generic.syntax_errors


@pytest.mark.parametrize("types", ["", "[int]", "[*Order]", "[int, string]"])
@pytest.mark.parametrize(
    ("helper", "acquire", "release"),
    [
        (
            "type Table struct{}\n" + HANDLE.replace("Acquire(", "(t *Table) Acquire[K, V any]("),
            "var t locks.Table\nlk, err := t.Acquire$types(ctx, sku)",
            "lk.Release()",
        ),
        (
            OBJECT.replace(") Lock(ctx context.Context", ") Lock[K any](ctx context.Context, k K"),
            "m := locks.New(sku)\nerr := m.Lock$types(ctx, sku)",
            "m.Unlock(context.TODO())",
        ),
    ],
    ids=["handle", "object"],
)
def test_generic_method_is_followed_as_a_helper(helper, acquire, release, types):
    body = go(BODY, acquire=go(acquire, types=types), release=release)

    report = lint_module(helper, caller(body))

    assert summarize(report) == ["app error lock-not-released"]
    assert all(gap.reason.startswith("TryLock") for gap in report.not_followed)  # it has no caller


def test_result_of_a_function_literal_keeps_its_brackets():
    source = b"package app\nvar queues = func(id string) map[string](chan int) { return nil }\n"

    assert hide_new_syntax(source) == source
