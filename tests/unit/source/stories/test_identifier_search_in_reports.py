"""How the identifier search's places join those of lint and of the text search."""

import sys
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.process_data import LocalProcess
from lockdoctor.core.locks.locks import Recipe
from lockdoctor.output.terminal.show import show_parts
from lockdoctor.output.terminal.summary import scan_parts
from tests.support.factories.output import page
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.lint.go_source import HEAD
from tests.support.source import add_source

LOCK = a_leak(b"shop/locks/stock/7")
LOCKS_JS = """const { Etcd3 } = require('etcd3');
exports.take = (name) => etcd.lock(`shop/locks/${name}`).acquire();
exports.giveBack = (held) => held.release();
"""


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def scan(files, lock=LOCK, warn=print, **fields):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    return add_source(Path(), a_report(lock, **fields), warn)


def places(report):
    (listed,) = report.lock_code.values()
    return [place.function or place.file for place in listed.places]


def node_service(*names, argument="`stock/${n}`"):
    jobs = (f"function {name}(n) {{ locks.take({argument}); }}" for name in names)
    return {"locks.js": LOCKS_JS, "jobs.js": "\n".join(jobs)}


def test_scan_shows_four_holders_and_then_two_helpers():
    report = scan(node_service(*(f"job{n}" for n in range(5))))

    brief, shown = page(scan_parts(report), 100), page(show_parts(report, 100), 100)

    rows = brief.partition("Code:")[2].splitlines()[:7]
    assert [" ".join(row.split()[1:]) for row in rows] == [
        *(f"job{n} passes the name to take" for n in range(4)),
        "take calls lock",
        "giveBack calls release",
        "more place (see --details)",
    ]
    assert "job4" in shown


def test_hand_made_go_lock_is_found_behind_the_function_that_builds_its_name():
    code = """package shop
const shelves = "shop/locks/stock/"
func shelfKey(shelf string) string { return shelves + shelf }
func clearShelf(shelf string) { NewLock(client, shelfKey(shelf)).Acquire(ctx) }
"""
    lock = replace(LOCK, lock=replace(LOCK.lock, recipe=Recipe.SINGLE_KEY))

    assert places(scan({"shop.go": code}, lock)) == ["clearShelf"]


def test_namespace_in_build_files_is_no_place_beside_the_method_that_locks():
    files = {f"module{n}/pom.xml": "<artifactId>shop</artifactId>" for n in range(12)}
    files["Paths.java"] = 'enum Paths { STOCK("Stock", "/locks/stock/"); }'
    files["Depot.java"] = "class Depot { void count() { acquireLock(Paths.STOCK.path + id); } }"

    assert places(scan(files)) == ["count"]


GO_SERVICE = (
    HEAD
    + """const stock = "shop/locks/stock/"
func run(ctx context.Context, s *concurrency.Session, id string) {
	m := concurrency.NewMutex(s, stock+id)
	m.Lock(ctx)
	defer m.Unlock(context.TODO())
}
func Claim(ctx context.Context, id string) { etcdlock.New(client, stock+id).Lock(ctx) }
"""
)


def test_call_that_lint_knows_hides_no_call_of_a_dependency():
    assert places(scan({"main.go": GO_SERVICE})) == ["run", "Claim"]


def test_go_holder_gets_no_place_in_another_language():
    files = {"main.go": GO_SERVICE, **node_service("count")}
    go = LocalProcess(
        pid=7, program="app", user="app", leases=frozenset({LOCK.lock.holder.lease_id})
    )

    assert places(scan(files, local_processes=(go,))) == ["run", "Claim"]
    assert "count" in places(scan(files))


@pytest.mark.parametrize("document", ["guide.md", "guide.mdx", "guide.adoc", "guide.html"])
def test_source_comes_before_documents(document):
    files = {document: 'lock("shop/locks/stock/7")\n' * 30}
    files["src/main.rs"] = 'fn count() { send("shop/locks/stock/7"); }'

    assert places(scan(files))[0] == "count"


@pytest.mark.parametrize(
    ("argument", "other", "is_listed"),
    [
        ("`stock/${n}`", {"Depot.cs": 'Lock("shop/locks/stock/" + n);'}, True),
        ("'stock/7'", {"app.yaml": 'lock: "shop/locks/stock/7"'}, False),
        ("n", {"app.yaml": 'lock: "shop/locks/stock/7"'}, True),
        ("n", {"job.js": "queue.add({resource: 'shop/locks/stock/7'});"}, True),
    ],
    ids=["another language", "config", "config with more of the name", "source with more of it"],
)
def test_text_match_stays_beside_a_holder_only_if_it_adds_something(argument, other, is_listed):
    listed = places(scan(node_service("count", argument=argument) | other))

    assert (listed[0], listed[1] in other) == ("count", is_listed)


def test_subclass_that_has_the_names_end_is_listed_beside_the_base_class():
    files = {
        "job.js": "class Job { tick() { etcd.lock(`shop/locks/${this.name}`).do(this.work); } }",
        "count.js": "class Count extends Job { name = 'stock/7'; }",
    }

    listed = scan(files).lock_code[LOCK.lock.id].places

    assert [place.file for place in listed] == ["job.js", "count.js"]


def test_identifier_search_changes_no_verdict_and_without_the_extra_constants_are_followed(
    monkeypatch,
):
    files = {"a.js": "const STOCK = 'shop/locks/stock/';\nfunction count() { lock(STOCK + n); }"}
    with_extra, warnings = scan(files), []
    monkeypatch.setitem(sys.modules, "tree_sitter_java", None)

    without = scan(files, warn=warnings.append)

    assert without.all_locks == with_extra.all_locks
    assert [place.line for place in without.lock_code[LOCK.lock.id].places] == [2, 1]
    assert (places(with_extra), ["[lint]" in it for it in warnings]) == (["count"], [True])


def test_name_that_is_not_in_the_source_gets_the_helpers_and_says_so():
    report = scan({"locks.js": LOCKS_JS.replace("`shop/locks/${name}`", "name")})

    assert places(report) == ["take", "giveBack"]
    assert "found no mention of this name" in page(scan_parts(report), 100)
