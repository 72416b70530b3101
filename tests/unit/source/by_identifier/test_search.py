"""The identifier search from a lock's name to its functions: each kind of hop, in each language."""

import random
import re
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from lockdoctor.source.by_identifier.acquirers import MAX_HOPS
from lockdoctor.source.by_identifier.languages import (
    GO,
    JAVA,
    JAVASCRIPT,
    PYTHON,
    RUST,
    TSX,
    TYPESCRIPT,
)
from lockdoctor.source.by_identifier.search import IdentifierSearch
from lockdoctor.source.tree import Holder, WantedName
from tests.support.effort import ALL_EXAMPLES, examples

NAME = b"/shop/locks/stock/7"
UNKNOWN = Holder()


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def search(root, name):
    return IdentifierSearch(root, [name.text], ()).list_places(name)


def follow(files, name=NAME, holder=UNKNOWN, shared_bytes=0):
    for path, text in files.items():
        Path(path).parent.mkdir(parents=True, exist_ok=True)
        Path(path).write_bytes(text if isinstance(text, bytes) else text.encode())
    return search(Path(), WantedName(name, holder, shared_bytes))


def holders(*args, **options):
    return [place.function for place in follow(*args, **options).holders]


def facts(places):
    return [f"{place.function} {place.fact}".strip() for place in places]


HOPS = {
    "go constant": {
        "keys/keys.go": 'package keys\nconst (\nStock = "stock/"\nUsers = "users/"\n)',
        "a.go": "package a\nfunc count(id string) { locker.Lock(ctx, keys.Stock+id) }\n"
        "func other(id string) { locker.Lock(ctx, keys.Users+id) }",
    },
    "go result": {
        "a.go": "package a\n"
        'func shelf(n int) string { return fmt.Sprintf("%s/stock/%d", root, n) }\n'
        "func count() {\nk := shelf(7)\nNewLock(k).Lock(ctx)\n}\n"
        "func other() { cache.Get(shelf(7)) }",
    },
    "go field": {
        "a.go": 'package a\nfunc start() *Job { return &Job{key: "stock/7", title: "x"} }\n'
        "func (j *Job) count() { dlock.New(j.key) }\nfunc (j *Job) other() { dlock.New(j.title) }",
    },
    "go parameter": {
        "a.go": 'package a\nfunc main() { NewJob(1, "stock/7") }\n'
        "func NewJob(n int, k string) *Job {\nj := &Job{}\nj.key = k\nreturn j\n}\n"
        "func (j *Job) count() { locks.Acquire(ctx, j.key) }",
    },
    "python enum": {
        "names.py": 'class Kind(Enum):\n    STOCK = "stock"\n    USERS = "users"',
        "a.py": "from names import Kind\ndef count(n):\n"
        "    with c.lock(f'{Kind.STOCK.value}/{n}'): pass\n"
        "def other(n):\n    c.lock(Kind.USERS.value)\n    c.lock(Right.STOCK)",
    },
    "python property": {
        "a.py": "class A:\n    @property\n    def key(self): return 'stock/%d' % self.n\n"
        "    def count(self): self.c.lock(name=self.key)\n"
        "    def other(self, key): self.c.lock(key)",
    },
    "python constructor": {
        "a.py": "class Job:\n    def __init__(self, n, key): self.key = key\n"
        "    def count(self): c.lock(self.key)\ndef main(): Job(1, 'stock/7')",
    },
    "java builder": {
        "A.java": 'class A { void count() { c.getLock(Text.make("stock/").add(n)); } }'
    },
    "python loop": {"a.py": "def count():\n    for k in ('users', 'stock/7'):\n        c.lock(k)"},
    "java enum": {
        "Paths.java": 'enum Paths { STOCK("Stock", "/locks/stock/"), USERS("Users", '
        '"/locks/users/"); }',
        "A.java": "class A { void count() { acquireLock(Paths.STOCK.path + id); }\n"
        "void other() { acquireLock(Paths.USERS.path); } }",
    },
    "java field": {
        "A.java": 'class A { String key; A(int n) { key = String.format("stock/%d", n); }\n'
        "void count() { client.lock(ByteSequence.from(key, UTF_8), lease); }\n"
        "void other(String key) { client.lock(key, lease); } }",
    },
    "java constant of the same name": {
        "A.java": 'class A { static final String LOCK_KEY = "stock/"; void count() { '
        "c.lock(LOCK_KEY); } }",
        "B.java": 'class B { static final String LOCK_KEY = "users/"; void other() { '
        "c.lock(LOCK_KEY); } }",
    },
    "javascript table": {
        "keys.js": "exports.keys = Object.freeze({ stock: 'stock/', users: 'users/' });",
        "a.js": "const keys = require('./keys');\n"
        "const count = async (n) => { await etcd.lock(keys.stock + n).do(work); };\n"
        "const other = () => { etcd.lock(keys.users).do(work); };",
    },
    "javascript options": {
        "a.js": "function count(n) { const options = { name: `stock/${n}` }; "
        "locks.acquire(options); }",
    },
    "typescript enum": {
        "kinds.ts": "export enum Kind { Goods = 'stock', Users = 'users' }",
        "a.tsx": "import { Kind } from './kinds';\n"
        "export function count(n: number) { acquire<Held>(Kind.Goods, n); }\n"
        "export function other() { acquire(Kind.Users, 1); }",
    },
    "typescript field": {
        "a.ts": "class A { private readonly key: string = 'stock/7';\n"
        "async count(): Promise<void> { await this.etcd.lock(this.key).acquire(); } }",
    },
    "rust format": {
        "a.rs": 'const ROOT: &str = "stock";\n'
        'fn key(n: u32) -> String { format!("{ROOT}/{n}") }\n'
        "async fn count(c: &mut Client) { c.lock(key(7), None).await?; }\n"
        "fn other() { let m = Mutex::new(key(7)); m.lock(); }\n"
        "#[cfg(test)]\nmod tests { fn locks() { c.lock(key(7), None); } }",
    },
    "rust match": {
        "a.rs": 'impl Key { fn text(&self) -> &str { match self { Self::Goods => "stock", '
        'Self::Users => "users" } } }\n'
        "fn count() { EtcdLock::new(Key::Goods); }\nfn other() { EtcdLock::new(Key::Users); }",
    },
}


@pytest.mark.parametrize("hop", HOPS)
def test_name_leads_only_to_the_function_that_locks_it(hop):
    assert holders(HOPS[hop]) == ["count"]


HELPERS = {
    "a.go": """package a
import "go.etcd.io/etcd/client/v3/concurrency"
func take(ctx context.Context, kind, id string) (*Held, error) {
	m := concurrency.NewMutex(s, path.Join("/shop/locks", kind, id))
	err := m.Lock(ctx)
	return &Held{m}, err
}
func (h *Held) giveBack() { h.m.Unlock(context.TODO()) }
func count(id string) { h, _ := take(ctx, "stock", id); h.giveBack() }
func other(id string) { take(ctx, "users", id) }
""",
    "a.py": """import etcd3
def take(kind, id):
    held = client.lock(f"/shop/locks/{kind}/{id}")
    if not held.acquire(): raise LockTimeout(kind)
    return held
def giveBack(held): held.release()
def count(id): giveBack(take("stock", id))
def other(id): take("users", id)
""",
    "A.java": """import io.etcd.jetcd.Client;
class A {
  Held take(String kind, String id) {
    return new Held(client.lock(of("/shop/locks/" + kind + id), lease).get());
  }
  void giveBack(Held held) { client.unlock(held.key); }
  void count(String id) { giveBack(take("stock", id)); }
  void other(String id) { take("users", id); }
}""",
    "a.js": """const { Etcd3 } = require('etcd3');
const take = (kind, id) => etcd.lock(`/shop/locks/${kind}/${id}`).acquire();
async function giveBack(held) { await held.release(); }
async function count(id) { giveBack(await take('stock', id)); }
async function other(id) { take('users', id); }
""",
    "a.rs": """use etcd_client::Client;
async fn take(kind: &str, id: u32) -> Result<Held> {
    let held = client.lock(format!("/shop/locks/{}/{}", kind, id), None).await?;
    Ok(Held(held))
}
async fn giveBack(held: Held) { client.unlock(held.key()).await; }
async fn count(id: u32) { giveBack(take("stock", id).await?); }
async fn other(id: u32) { take("users", id); }
""",
}
HELPERS["a.ts"] = HELPERS["a.js"].replace("(kind, id)", "(kind: string, id: number)")


@pytest.mark.parametrize("path", HELPERS)
def test_helper_is_recognized_by_its_body_and_listed_with_its_releaser(path):
    found = follow({path: HELPERS[path]})

    assert facts(found.holders) == ["count passes the name to take"]
    assert [place.function for place in found.helpers] == ["take", "giveBack"]


@pytest.mark.parametrize("path", HELPERS)
def test_prefix_alone_leads_to_the_callers_that_pass_no_other_name(path):
    code = HELPERS[path].replace('"stock"', "sort").replace("'stock'", "sort")

    assert facts(follow({path: code}).holders) == ["count may pass the name to take"]


def test_call_outside_any_function_leads_to_the_function_that_it_calls():
    files = {
        "lib/cluster.ts": HELPERS["a.ts"].partition("async function count")[0],
        "guard.ts": "import { take } from './lib/cluster';\nexport function guard(kind, param) {\n"
        "return async (req, res, next) => { await take(kind, req.params[param]); next(); }; }",
        "routes.ts": "import { guard } from './guard';\nconst editing = guard('stock', 'sku');",
    }

    assert facts(follow(files).holders) == ["guard calls take", "passes the name to guard"]


def test_decorator_leads_to_the_functions_that_have_it():
    code = """def serialized(work):
    def wrapper(n):
        with client.lock(f"stock/{n}"): return work(n)
    return wrapper
@traced
@serialized()
def count(n): pass
def other(n): pass
"""
    found = follow({"a.py": code})

    assert (facts(found.holders), facts(found.helpers)) == (
        ["count calls serialized", "serialized passes the name to lock"],
        [],
    )


def test_class_of_a_lock_leads_to_its_methods():
    lock = """class EtcdLock:
    def __init__(self, name): self.name = name
    def __enter__(self): self.held = self.client.lock(self.name)
    def __exit__(self, *_): self.held.release()
"""
    user = "from locks import EtcdLock\ndef count():\n    with EtcdLock('stock/7'): pass"
    other = "from locks import EtcdLock\ndef other(name):\n    with EtcdLock(name): pass"

    found = follow({"locks.py": lock, "a.py": user, "b.py": other})

    assert facts(found.holders) == ["count passes the name to EtcdLock"]
    assert facts(found.helpers) == ["__enter__ calls lock", "__exit__ calls release"]


def test_prefix_that_a_locker_stores_leads_to_the_callers_of_its_method():
    code = """package a
func NewLocker(prefix string) *Locker { return &Locker{root: prefix} }
func (l *Locker) Acquire(id string) *Held { return client.Lock(ctx, l.root+id) }
func main() { serve(NewLocker("/shop/locks/stock/")) }
func (s *Server) count(id string) { s.locker.Acquire(id) }
"""
    assert holders({"a.go": code}) == ["count", "Acquire"]


def test_lock_in_a_field_leads_to_the_methods_that_acquire_and_release_it():
    code = """class Job:
    def __init__(self): self.held = client.lock("stock/7")
    def start(self): self.held.acquire()
    def stop(self): self.held.release()
"""
    found = follow({"a.py": code})

    assert facts(found.holders) == ["start calls acquire", "__init__ passes the name to lock"]
    assert facts(found.helpers) == ["stop calls release"]


@pytest.mark.parametrize(
    ("write", "expected"),
    [
        ("etcd.put(`stock/${n}`).lease(id)", ["count"]),
        (
            "post('/kv/txn', { success: [{ requestPut: { key: b64(`stock/${n}`), lease } }] })",
            ["count"],
        ),
        ("etcd.put(`stock/${n}`).value(3)", []),
        ("etcd.get(`stock/${n}`, lease)", []),
    ],
)
def test_hand_made_lock_is_a_put_with_a_lease(write, expected):
    code = f"function claim(n) {{ {write}; }}\nfunction count() {{ claim(7); }}"

    assert holders({"a.js": code})[:1] == expected


def test_enum_member_can_be_the_name_itself():
    code = "fn count() { s.lock(Space::Stock, id); }\nfn other() { s.lock(Space::Users, id); }"

    assert holders({"a.rs": code}, b"/mutex/Stock/7") == ["count"]


@pytest.mark.parametrize(
    "statement",
    [
        "// c.lock('stock/7')",
        "c.lock('stock/8')",
        "c.lock('stockpile/' + n)",
        "c.lock('/shop/' + 'users/' + n)",
        "c.lock(key('users', n))",
        "c.unlock('stock/7')",
        "c.isLocked('stock/7')",
        "log.info(lockName('stock/7'))",
        "throw new LockTimeout('stock/7')",
        "const row = db.get('stock/7'); c.lock(row.owner)",
        "const isStock = kind === 'stock'; c.lock(isStock)",
        "c.withLock(other, () => db.put('stock/7'))",
    ],
)
def test_code_that_does_not_lock_the_name_is_no_place(statement):
    builder = "function key(kind, n) { return `/shop/locks/${kind}/${n}`; }"

    assert holders({"a.js": f"{builder}\nfunction f(n) {{\n{statement}\n}}"}) == []


def test_function_named_lock_that_only_builds_the_name_is_no_helper():
    code = """package a
func lock(kind, id string) string { return path.Join(root, kind, id) }
func count(id string) { pool.Mutex(lock("stock", id)) }
"""
    found = follow({"a.go": code})

    assert (facts(found.holders), found.helpers) == (["count passes the name to Mutex"], [])


SERVICES = {
    "billing/main.py": "def bill(n): c.lock(f'/shop/locks/{n}')",
    "depot/main.py": "def count(n): c.lock(f'stock/{n}')",
    "depot/index.js": "function recount(n) { c.lock(`stock/${n}`); }",
    "mirror/worker.py": "",
    "mirror/jobs.py": "def copy(n): c.lock(f'stock/{n}')",
    "depot/test_main.py": "def check(): c.lock('/shop/locks/stock/7')",
    "vendor/lib.py": "def theirs(): c.lock('/shop/locks/stock/7')",
}


@pytest.mark.parametrize(
    ("holder", "expected"),
    [
        (UNKNOWN, ["recount", "count", "copy"]),
        (Holder("JavaScript"), ["recount"]),
        (Holder("Python", "mirror.worker"), ["copy", "count"]),
        (Holder("Java"), []),
    ],
)
def test_identifier_search_stays_in_the_holders_program(holder, expected):
    assert holders(SERVICES, holder=holder) == expected


@pytest.mark.parametrize(("name", "expected"), [("name", ["take", "giveBack"]), ("'users'", [])])
def test_general_helper_is_one_that_locks_any_name(name, expected):
    files = {"locks.js": HELPERS["a.js"].replace("`/shop/locks/${kind}/${id}`", name)}

    helpers = follow(files, b"/elsewhere/7").helpers

    assert [place.function for place in helpers] == expected


def test_function_with_a_with_block_holds_the_lock_although_it_passes_on_a_parameter():
    code = """
@contextmanager
def hold(kind, item):
    with client.lock(f"{kind}/{item}"):
        yield

def count(item):
    with hold("stock", item):
        recount(item)

def handle(request):
    count(request.item)
"""

    assert holders({"a.py": code}) == ["count"]


def test_function_that_locks_only_the_names_beginning_comes_last():
    code = "def close(): c.lock('stock')\ndef count(item): c.lock('stock/%d' % item)"

    assert facts(follow({"a.py": code}).holders) == [
        "count passes the name to lock",
        "close may pass the name to lock",
    ]


@pytest.mark.parametrize("lookup", ["KEYS[%r]", "KEYS.get(%r)"])
def test_function_that_looks_up_another_key_of_a_table_comes_last(lookup):
    code = f"""
KEYS = {{"users": "users/7", "stock": "stock/7"}}
def bill(): c.lock({lookup % "users"})
def count(): c.lock({lookup % "stock"})
"""

    assert facts(follow({"a.py": code}).holders) == [
        "count passes the name to lock",
        "bill may pass the name to lock",
    ]


def test_name_of_two_letters_is_told_from_others():
    code = "def sweep(): c.lock('gc')\ndef migrate(): c.lock('db')"

    assert holders({"a.py": code}, b"/locks/gc") == ["sweep"]


def test_earlier_part_tells_apart_the_functions_that_have_the_last():
    code = "STOCK = 'stock'\ndef a(): c.lock(USERS, 'create')\ndef count(): c.lock(STOCK, 'create')"

    assert facts(follow({"a.py": code}, b"stock/create").holders) == [
        "count passes the name to lock",
        "a may pass the name to lock",
    ]


def test_last_segment_that_is_an_ordinary_word_hides_no_longer_part():
    code = "def count(t): c.lock(f'/jobs/stock/{t}')\ndef setup(): c.lock('default')"

    assert facts(follow({"a.py": code}, b"/jobs/stock/default").holders) == [
        "setup passes the name to lock",
        "count may pass the name to lock",
    ]


@pytest.mark.parametrize(("hops", "expected"), [(MAX_HOPS, ["count"]), (MAX_HOPS + 1, [])])
def test_name_is_followed_for_a_limited_number_of_hops(hops, expected):
    constants = [f"KEY_{n + 1} = KEY_{n}" for n in range(1, hops)]
    code = "\n".join(["KEY_1 = 'stock/7'", *constants, f"def count(): c.lock(KEY_{hops})"])

    assert holders({"a.py": code}) == expected


@pytest.mark.parametrize(
    "trouble",
    [
        "A_KEY = B_KEY + 'stock'\nB_KEY = A_KEY",
        "def lock(n): return acquire(n)\ndef acquire(n): return lock(n)\nlock('stock')",
        "x = " + "lock(\n" * 20_000 + "'stock'" + ")" * 20_000,
        "x = 'stock'" + " \\\n+ a" * 50_000,
        "def broken(:\n    ((( 'stock' ]]] class",
        "'stock'\n" * 100_000,
        "c.lock('stock');" * 50_000,
        "# \n" * 1_000_000,
        b"\xff\xfe'stock'\xe9",
    ],
    ids=["cycle", "recursion", "deep", "long", "syntax", "repeated", "minified", "large", "bytes"],
)
def test_troublesome_file_hides_no_other(trouble):
    assert holders({"a.py": trouble, "b.py": "def count(): c.lock('stock/7')"})[0] == "count"


@pytest.mark.parametrize("grammar", [GO, PYTHON, JAVA, JAVASCRIPT, TYPESCRIPT, TSX, RUST])
def test_table_has_only_types_and_fields_of_its_grammar(grammar):
    # JavaScript and TypeScript share a table.
    languages = (
        [it.parser.language for it in (JAVASCRIPT, TYPESCRIPT)]
        if grammar.language == "JavaScript"
        else [grammar.parser.language]
    )
    with_fields = {**grammar.bindings, **grammar.owners, **grammar.calls}
    types = [*with_fields, *grammar.members, *grammar.strings, *grammar.joins, *grammar.functions]
    types += [*grammar.returns, *grammar.blocks, *grammar.throws, *grammar.generics]
    types += [*grammar.decorators, *grammar.scopes]
    fields = [
        *with_fields.values(),
        *(field for pair in grammar.members.values() for field in pair),
    ]

    assert [
        it for it in types if not any(lang.id_for_node_kind(it, True) for lang in languages)
    ] == []
    assert [it for it in fields if not any(lang.field_id_for_name(it) for lang in languages)] == []


SAMPLES = [*HELPERS.items(), *(file for files in HOPS.values() for file in files.items())]


@examples(300)
@given(
    st.sampled_from(SAMPLES),
    st.lists(
        st.tuples(st.floats(0, 1), st.integers(0, 30), st.text("(){}[]\"`'.,;=\n ", max_size=3)),
        max_size=4,
    ),
)
def test_each_place_in_damaged_code_is_a_line_with_what_it_claims(tmp_path_factory, sample, edits):
    name, text = sample
    for where, length, inserted in edits:
        start = int(where * len(text))
        text = text[:start] + inserted + text[start + length :]
    path = tmp_path_factory.getbasetemp() / f"damaged{Path(name).suffix}"
    path.write_text(text)

    found = search(path, WantedName(NAME))

    for place in (*found.holders, *found.helpers):
        called = place.fact.removesuffix("may acquire it").rpartition(" ")[2]
        called = called if place.fact else place.function
        assert called in text.split("\n")[place.line - 1]


HALF_TYPED = {
    "a.py": "def f(n):\n    held = locks.(key('stock/' + n))",
    "A.java": 'class A { void f(int n) { var held = locks.(key("stock/" + n)); } }',
    "a.rs": 'fn f(n: u32) { let held = locks.(key("stock/", n)); }',
}


@pytest.mark.parametrize("path", HALF_TYPED)
def test_call_without_a_name_ends_the_search(path):
    files = {path: HALF_TYPED[path], "b.py": "def count(): c.lock('stock/7')"}

    assert holders(files)[0] == "count"


@pytest.mark.parametrize("path", HELPERS)
def test_search_ends_whichever_token_is_deleted_or_swapped(path):
    tokens = re.findall(r"\s*(?:\w+|.)", HELPERS[path])
    edits = [(at, []) for at in range(len(tokens))]
    edits += [(at, [tokens[at + 1], tokens[at]]) for at in range(len(tokens) - 1)]
    count = len(edits) * settings().max_examples // ALL_EXAMPLES

    for at, replacement in random.Random(path).sample(edits, min(count, len(edits))):  # noqa: S311
        text = "".join([*tokens[:at], *replacement, *tokens[at + max(1, len(replacement)) :]])

        found = follow({path: text})

        assert all(it.line <= text.count("\n") + 1 for it in (*found.holders, *found.helpers))


def test_variable_has_the_name_only_after_it_is_assigned():
    code = "def count(key):\n    c.lock(key)\n    key = 'stock/7'\n    cache.get(key)"

    assert holders({"a.py": code}) == []


def test_bare_go_name_is_not_a_constant_of_another_package():
    files = {
        "keys/keys.go": 'package keys\nconst StockKey = "stock/"',
        "jobs/a.go": "package jobs\nfunc count() { locker.Lock(ctx, keys.StockKey) }",
        "users/a.go": "package users\nfunc other() { locker.Lock(ctx, StockKey) }",
    }

    assert holders(files) == ["count"]


def test_each_holder_of_one_family_gets_its_own_ranking():
    follow(SERVICES)
    search = IdentifierSearch(Path(), [NAME], ())

    found = [
        search.list_places(WantedName(NAME, Holder("Python", script))).holders[0].function
        for script in ("mirror.worker", "depot.main")
    ]

    assert found == ["copy", "count"]
