"""One list from three searches: etcd first, helpers last, and the callers of a general helper."""

import json
from functools import partial
from pathlib import Path

import pytest
from msgspec.structs import replace

from lockdoctor.core.locks.locks import Recipe
from lockdoctor.core.report.code_list import Role
from tests.support.factories.report_examples import a_leak
from tests.support.factories.reports import a_report
from tests.support.source import add_source


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)


def list_places(files, name, recipe=Recipe.GO_MUTEX):
    write(files)
    leak = a_leak(name)
    leak = replace(leak, lock=replace(leak.lock, recipe=recipe))
    return add_source(Path(), a_report(leak)).lock_code[leak.lock.id].places


def functions(places, role=Role.HOLDER):
    return [place.function for place in places if place.role is role]


COORD = """import etcd3
class Claim:
    def __init__(self, client, *parts):
        self.held = client.lock("/".join(("depot", *parts)))
    def take(self):
        self.held.acquire()
        return self
    def drop(self):
        self.held.release()
"""


@pytest.mark.parametrize(
    "statement",
    ["coord.Claim(c, SHELF, n).take()", "claim = coord.Claim(c, SHELF, n); claim.take()"],
)
def test_function_that_creates_a_lock_object_precedes_its_methods(statement):
    jobs = f"""import coord
SHELF = "shelf"
def restock(n): {statement}
def ship(n): coord.Claim(c, "dock", n).take()
def describe(n): return coord.Claim(c, SHELF, n).held
"""
    places = list_places(
        {"coord.py": COORD, "jobs.py": jobs}, b"/locks/depot/shelf/4", Recipe.PYTHON_ETCD3
    )

    assert functions(places) == ["restock"]
    assert functions(places, Role.HELPER) == ["take", "drop"]


def test_with_block_is_listed_beside_the_constructor_that_lint_knows():
    code = """import etcd3
class PenLock:
    def __init__(self, client, pen): self._lock = client.lock(f"pens/{pen}")
    def __enter__(self): self._lock.acquire()
    def __exit__(self, *_): self._lock.release()
def feed(client, pen):
    with PenLock(client, pen): work()
"""
    places = list_places({"pens.py": code}, b"/locks/pens/7", Recipe.PYTHON_ETCD3)

    assert sorted(functions(places)) == ["__init__", "feed"]
    assert functions(places, Role.HELPER) == ["__enter__", "__exit__"]


@pytest.mark.parametrize(
    ("lease", "expected"), [("None", ["count"]), ("lease", ["count", "note"])], ids=str
)
def test_write_is_a_holder_only_with_a_lease(lease, expected):
    code = f"""import etcd3
def note(n): client.put(f"/depot/stock/{{n}}", "x", lease={lease})
def count(n):
    with client.lock(f"/depot/stock/{{n}}"): pass
"""
    assert functions(list_places({"a.py": code}, b"/depot/stock/7", Recipe.SINGLE_KEY)) == expected


GATE = """package depot
import "go.etcd.io/etcd/client/v3/concurrency"
type Gate struct{ m *concurrency.Mutex }
func (g *Gate) Lock() error { return dlock.Acquire(ctx, "/depot/gate") }
func enter(g *Gate) { g.Lock(); work() }
"""


@pytest.mark.parametrize(
    "files",
    [
        {"gate.go": GATE + "func tally() {\nvar mu sync.Mutex\nmu.Lock()\n}"},
        {"gate.go": GATE + "func tally() {\nmu := &sync.RWMutex{}\nmu.Lock()\n}"},
        {"gate.go": GATE, "cache.go": "package depot\nfunc tally(c *Cache) { c.mu.Lock() }"},
    ],
    ids=["variable", "pointer", "field in another file"],
)
def test_mutex_in_memory_is_not_the_projects_own_lock(files):
    assert functions(list_places(files, b"/depot/gate")) == ["enter", "Lock"]


def test_caller_of_an_imported_lock_object_is_listed():
    files = {
        "coord.py": "import etcd3\nclass GateLock:\n    def lock(self):\n"
        '        self.held = client.lock("/depot/gate")\n        self.held.acquire()\n'
        "gate = GateLock()\n",
        "prices.py": "from coord import gate\ndef load():\n    gate.lock()\n    parse()\n",
    }

    assert functions(list_places(files, b"/depot/gate", Recipe.SINGLE_KEY))[0] == "load"


def test_other_back_end_comes_after_etcd():
    files = {
        "Names.java": 'class Names { static final String STOCK_LOCK = "/depot/stock"; }',
        "AZooStore.java": "import org.apache.curator.*;\nclass AZooStore { void recount() {"
        " new InterProcessMutex(zk, Names.STOCK_LOCK).acquire(); } }",
        "Store.java": "import io.etcd.jetcd.*;\nclass Store { void count() {"
        " client.lock(of(Names.STOCK_LOCK), lease); } }",
    }

    places = list_places(files, b"/depot/stock")

    assert [(place.function, place.role) for place in places] == [
        ("count", Role.HOLDER),
        ("recount", Role.OTHER_BACK_END),
    ]


def test_project_without_etcd_keeps_its_holders():
    files = {"a.py": "def count(): redis.lock('/depot/stock')"}

    assert functions(list_places(files, b"/depot/stock")) == ["count"]


def keeper_method(name, parameters, key):
    return f"""func (k *Keeper) {name}(ctx context.Context, {parameters} string) error {{
	m := concurrency.NewMutex(k.session, {key})
	k.held = append(k.held, m)
	return m.Lock(ctx)
}}
"""


@pytest.mark.parametrize("root", ["k.root", '"/depot/locks/"'])
def test_caller_that_spells_the_name_precedes_the_calls_that_lint_knows(root):
    keeper = 'package keeper\nimport "go.etcd.io/etcd/client/v3/concurrency"\n'
    keeper += keeper_method("LockAll", "name", f"{root} + name")
    keeper += keeper_method("LockDock", "dock", f"{root} + dock")
    keeper += keeper_method("LockRow", "table, id", f'{root} + table + "-" + id')
    jobs = 'package main\nfunc recount(id string) { keeper.LockRow(ctx, "pallets", id) }'

    places = list_places({"keeper/a.go": keeper, "main.go": jobs}, b"/depot/locks/pallets-17")

    assert places[0].function == "recount"


def service(name, resource, method):
    return f"""class {name} extends Guarded {{
  Resource resource() {{ return Resource.{resource}; }}
  void {method}(String id) {{ try (Claim claim = exclusive(id)) {{ work(id); }} }}
}}"""


BILLING = {
    "Resource.java": 'enum Resource { ACCOUNT("acct"), DEAL("deal");\n'
    'String path(String id) { return String.format("/billing/lock/%s:%s", segment, id); } }',
    "Coordinator.java": """import io.etcd.jetcd.Client;
class Coordinator {
  Claim claim(Resource resource, String id) {
    Claim claim = new Claim();
    client.lock(from(resource.path(id)), claim.lease);
    return claim;
  }
}""",
    "Guarded.java": "abstract class Guarded { Coordinator coordinator;\n"
    "Claim exclusive(String id) { return coordinator.claim(resource(), id); } }",
    "Credits.java": service("Credits", "ACCOUNT", "applyCredit"),
    "Prices.java": service("Prices", "DEAL", "reprice"),
    "TaxService.java": service("TaxService", "valueOf(setting)", "assess"),
}


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        (b"/billing/lock/acct:7", ["applyCredit"]),
        (b"/billing/lock/deal:7", ["reprice"]),
        (b"/billing/lock/tax:7", ["assess"]),
        (b"/billing/lock/other:7", ["applyCredit", "reprice", "assess"]),
    ],
)
def test_helpers_callers_are_listed_from_the_classes_that_mention_the_name(name, expected):
    places = list_places(BILLING, name)

    assert (functions(places), functions(places, Role.HELPER)[0]) == (expected, "claim")


def test_function_that_spells_its_own_name_is_no_helper_of_its_callers():
    code = "def count(n): c.lock(f'/locks/stock/{n}')\ndef handle(request): count(request.n)"

    assert functions(list_places({"a.py": code}, b"/locks/stock/7", Recipe.SINGLE_KEY)) == ["count"]


def test_annotated_method_precedes_the_aspect_that_has_only_the_prefix():
    files = {
        "Aspect.java": "class Aspect { Object around(JoinPoint call, Locked locked) {"
        ' client.lock("/locks/" + locked.value()); return call.proceed(); } }',
        "Jobs.java": 'class Jobs {\n@Locked("sweep")\nvoid sweep() { work(); } }',
    }

    assert [place.function for place in list_places(files, b"/locks/sweep")] == ["sweep", "around"]


@pytest.mark.parametrize(("code", "count"), [("lock(KEY)", 2), ("void f() { lock(KEY); }", 1)])
def test_definition_of_a_constant_is_listed_only_without_a_function(code, count):
    suffix = "java" if "void" in code else "cs"
    files = {f"A.{suffix}": f'class A {{\nstatic String KEY = "/a/stock";\n{code}\n}}'}

    assert len(list_places(files, b"/a/stock")) == count


LEAKY = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func sweep(ctx context.Context, s *concurrency.Session) error {
	m := concurrency.NewMutex(s, "/shop/sweep")
	m.Lock(ctx)
	if bad() {
		return errBad
	}
	return m.Unlock(context.TODO())
}
"""


def test_named_leader_gets_its_list_but_no_fix_and_no_evidence(incident):
    flags = "--kind election"
    incident.lock("/shop/sweep")
    Path("main.go").write_text(LEAKY)

    def list_kinds(source):
        (lock,) = json.loads(incident.run(f"show /shop/sweep {flags} -o json {source}"))["locks"]
        return {fact["kind"] for verdict in lock["verdicts"] for fact in verdict["evidence"]}

    screen = incident.run(f"show /shop/sweep {flags} --source .")

    assert "main.go:5  sweep" in screen
    assert "Fix:" not in screen
    assert list_kinds("--source .") == list_kinds("")
    assert "main.go" not in incident.run(f"scan /shop/ {flags} --source .")


def test_named_lock_that_the_source_lacks_says_so(incident):
    incident.lock("/shop/sweep")
    Path("a.py").write_text("pass")

    assert "found no mention" in incident.run("show /shop/sweep --kind election --source .")


DLOCK = """package dlock
import (
	"errors"
	"go.etcd.io/etcd/client/v3/concurrency"
)
func New(name string, client *Client, options ...Option) *Lock {
	return &Lock{m: concurrency.NewMutex(open(client), name)}
}
func check(l *Lock) {
	l.problem = errors.New("no name was given")
}
"""


@pytest.mark.parametrize(
    ("directory", "imported", "package"),
    [
        ("dlock", '"shop/dlock"', "dlock"),
        ("dlock", 'dl "shop/dlock"', "dl"),
        ("locking", '"shop/locking"', "dlock"),
        ("checkout", 'dl "example.com/go-dlock/v2"', "dl"),
    ],
)
def test_call_that_names_another_package_is_not_the_lock_helpers(directory, imported, package):
    jobs = f"""package main // in a {directory}
import (
	"container/ring"
	lru "example.com/cache/v2"
	{imported}
)
func count(id string) {{ {package}.New(id, client); work() }}
func spin(n int) {{ ring.New(n); work() }}
func remember(id string) {{ lru.New(id); work() }}
"""
    files = {f"{directory}/dlock.go": DLOCK, "cmd/main.go": jobs}

    assert functions(list_places(files, b"/depot/stock/7")) == ["count"]


@pytest.mark.parametrize("argument", ["id", '"/depot/stock/"+id'])
@pytest.mark.parametrize(
    ("directory", "package", "imported", "qualifier"),
    [
        ("lock/v1", "v1", 'lockv1 "shop/lock/v1"', "lockv1"),
        ("lock/v1", "lockv1", '"shop/lock/v1"', "lockv1"),
        ("lock/v1", "lockv1", 'lock "shop/lock/v1"', "lock"),
        (".", "orderlock", 'ol "example.com/order-lock"', "ol"),
        (".", "orderlock", 'orderlock "example.com/coordination/v2"', "orderlock"),
    ],
)
def test_lock_package_has_callers_although_its_path_ends_in_another_name(
    directory, package, imported, qualifier, argument
):
    jobs = f"""package main
import {imported}
func count(id string) {{ {qualifier}.LockOrder({argument}, client); work() }}
"""
    helper = DLOCK.replace("dlock", package).replace("func New", "func LockOrder")
    files = {f"{directory}/lock.go": helper, "cmd/main.go": jobs}

    assert functions(list_places(files, b"/depot/stock/7")) == ["count"]


def test_name_that_goes_to_another_packages_function_does_not_reach_ours():
    jobs = """package main
import ("shop/dlock"; "example.com/cache")
func count(id string) { dlock.New("/depot/stock/"+id, client); work() }
func remember(id string) { cache.New("/depot/stock/"+id, client); work() }
"""
    files = {"dlock/dlock.go": DLOCK, "main.go": jobs}

    assert functions(list_places(files, b"/depot/stock/7")) == ["count"]


CLAIM_TICKET = """package main
import "go.etcd.io/etcd/client/v3/concurrency"
func claimTicket(ctx context.Context, s *concurrency.Session, id string) {
	m := concurrency.NewMutex(s, "/locks/tickets/"+id)
	m.Lock(ctx)
}
"""


@pytest.mark.parametrize(
    ("path", "code"),
    [
        ("main.go", CLAIM_TICKET),
        (
            "A.java",
            'class A { void claimTicket() { client.lock("/locks/tickets/" + id, lease); } }',
        ),
    ],
    ids=["lint", "identifier"],
)
def test_pile_up_gets_the_list_of_its_own_locks(incident, path, code):
    Path(path).write_text(code)
    Path("other.py").write_text("def sweep(): client.lock('/locks/floor')")
    incident.lock("/locks/floor")
    for number in range(12):
        claim = partial(incident.lock, f"/locks/tickets/{number}")
        incident.cluster.at(incident.cluster.now + 2 * number, claim)

    screen = incident.run("scan /locks/ --window 40s --source .")

    paragraph = screen.partition("Held locks named /locks/tickets/*")[2].partition("\n\n")[0]
    assert ("claimTicket" in paragraph, "sweep" in paragraph) == (True, False), screen
    assert "Find the code" not in screen


def test_generic_method_and_the_next_function_are_listed():
    jobs = """package main
import "shop/dlock"
func (s *Store) Update[T any](id string, value T) {
	dlock.New("/depot/stock/"+id, client)
}
func (s *Store[K]) Recount[S ~[]E, E any](id string, values S) (E, error) {
	dlock.New("/depot/stock/"+id, client)
}
func count(id string) { dlock.New("/depot/stock/"+id, client) }
"""
    files = {"dlock/dlock.go": DLOCK, "main.go": jobs}

    assert functions(list_places(files, b"/depot/stock/7")) == ["Update", "Recount", "count"]
