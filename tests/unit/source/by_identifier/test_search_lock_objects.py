"""A class that spells its lock's name leads to the functions that create and acquire one."""

from pathlib import Path

import pytest

from lockdoctor.source.by_identifier.search import IdentifierSearch
from lockdoctor.source.tree import WantedName

NAME = b"/locks/pens/7"

PYTHON_CLASS = """import etcd3gw
class PenLock:
    def __init__(self, client, pen):
        self._lock = client.lock(f"pens/{pen}")
    def __enter__(self):
        self._lock.acquire()
        return self
    def __exit__(self, *_):
        self._lock.release()
"""
WITH_BLOCK = "def feed(client, pen):\n    with PenLock(client, pen): work()\n"

JAVA_CLASS = """import io.etcd.jetcd.Client;
class PenGuard implements AutoCloseable {
  PenGuard(Client client, int pen) { this.name = "/locks/pens/" + pen; %s }
  void take() { %s }
  public void close() { client.unlock(key); }
}"""
JAVA_LOCKS = "key = client.lock(from(name), lease).get();"

PROGRAMS = {
    "python with": {"a.py": PYTHON_CLASS + WITH_BLOCK},
    "python with in another module": {
        "pens.py": PYTHON_CLASS,
        "a.py": "import pens\n" + WITH_BLOCK.replace("PenLock", "pens.PenLock"),
        "b.py": "from pens import PenLock\ndef describe(pen): return repr(PenLock(None, pen))",
    },
    "python with a variable": {
        "a.py": PYTHON_CLASS
        + "def feed(c, pen):\n    held = PenLock(c, pen)\n    with held: work()"
    },
    "python constant": {
        "a.py": 'PENS = "pens/"\n'
        + PYTHON_CLASS.replace('f"pens/{pen}"', "PENS + pen")
        + WITH_BLOCK
    },
    "python name in a field": {
        "a.py": "class PenLock:\n    def __init__(self, c, pen): self.key = f'pens/{pen}'\n"
        "    async def __aenter__(self): await self.client.lock(self.key).acquire()\n"
        "async def feed(c, pen):\n    async with PenLock(c, pen): work()"
    },
    "python name in __enter__": {
        "a.py": "class PenLock:\n    def __init__(self, c, pen): self.pen = pen\n"
        "    def __enter__(self): c.lock(f'pens/{self.pen}').acquire()\n" + WITH_BLOCK
    },
    "python method": {
        "a.py": PYTHON_CLASS.replace("__enter__", "take")
        + "def feed(c, pen):\n    held = PenLock(c, pen)\n    held.take()\n    work()"
    },
    "java resource": {
        "PenGuard.java": JAVA_CLASS % (JAVA_LOCKS, ""),
        "A.java": "class A { void feed(int n) { try (var g = new PenGuard(c, n)) { work(); } } }",
    },
    "java constructor that locks": {
        "PenLock.java": JAVA_CLASS.replace("Guard", "Lock") % (JAVA_LOCKS, ""),
        "A.java": "class A { void feed(int n) { PenLock held = new PenLock(c, n); work(); } }",
    },
    "java method": {
        "PenLock.java": JAVA_CLASS.replace("Guard", "Lock") % ("", JAVA_LOCKS),
        "A.java": "class A { void feed(int n) { PenLock held = new PenLock(c, n); held.take(); } }",
    },
    "javascript": {
        "pens.js": "class PenLock {\n"
        "constructor(etcd, pen) { this.lock = etcd.lock(`/locks/pens/${pen}`); }\n"
        "async take() { await this.lock.acquire(); }\n"
        "async drop() { await this.lock.release(); } }",
        "a.js": "const { PenLock } = require('./pens');\n"
        "async function feed(pen) { const held = new PenLock(etcd, pen); await held.take(); }",
    },
    "typescript": {
        "pens.ts": "export class PenLock { private readonly key: string;\n"
        "constructor(pen: number) { this.key = `/locks/pens/${pen}`; }\n"
        "async take(): Promise<void> { this.held = await etcd.lock(this.key).acquire(); } }",
        "a.ts": "import { PenLock } from './pens';\n"
        "export async function feed(pen: number) { await new PenLock(pen).take(); work(); }",
    },
    "rust guard": {
        "pens.rs": "impl PenLock { pub async fn new(c: &mut Client, pen: u32) -> Self {\n"
        'let held = c.lock(format!("/locks/pens/{pen}"), None).await; Self { held } } }',
        "a.rs": "use crate::pens::PenLock;\n"
        "async fn feed(pen: u32) { let _held = PenLock::new(&mut c, pen).await; work(); }",
    },
    "rust method": {
        "pens.rs": "impl PenLock {\n"
        'pub fn new(pen: u32) -> Self { Self { key: format!("/locks/pens/{pen}") } }\n'
        "pub async fn take(&mut self) { self.client.lock(self.key.clone(), None).await; } }",
        "a.rs": "use crate::pens::PenLock;\n"
        "async fn feed(pen: u32) { let mut held = PenLock::new(pen); held.take().await; }",
    },
    "go lock in a field": {
        "a.go": "package a\nfunc NewPenLock(pen string) *PenLock {\n"
        'return &PenLock{m: dlock.NewMutex(s, "/locks/pens/"+pen)}\n}\n'
        "func (p *PenLock) Take(ctx Context) { p.m.Lock(ctx) }\n"
        "func feed(pen string) {\nheld := NewPenLock(pen)\nheld.Take(ctx)\nwork()\n}"
    },
    "go name in a field": {
        "a.go": "package a\n"
        'func NewPenLock(pen string) *PenLock { return &PenLock{key: "/locks/pens/" + pen} }\n'
        "func (p *PenLock) Take(ctx Context) { dlock.Acquire(ctx, p.key) }\n"
        "func feed(pen string) {\nheld := NewPenLock(pen)\nheld.Take(ctx)\nwork()\n}"
    },
}


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def list_holders(files):
    for path, text in files.items():
        Path(path).write_text(text)
    places = IdentifierSearch(Path(), [NAME], ()).list_places(WantedName(NAME))
    return [place.function for place in places.holders]


@pytest.mark.parametrize("program", PROGRAMS)
def test_function_that_creates_and_acquires_the_object_comes_first(program):
    holders = list_holders(PROGRAMS[program])

    assert (holders[0], "describe" in holders) == ("feed", False), holders


@pytest.mark.parametrize(
    "work",
    ["with self.lock: work()", "self.lock.acquire(); self.lock.release()", "self.lock.acquire()"],
)
def test_creator_of_a_service_that_locks_for_its_own_work_is_no_holder(work):
    service = f"""class Feeder:
    def __init__(self, client): self.lock = client.lock("pens/7")
    def run(self):
        {work}
def main(): Feeder(client).run()
"""
    holders = list_holders({"a.py": service})

    assert holders
    assert "main" not in holders


def test_creator_that_names_another_lock_is_no_holder():
    other = 'def tag(client):\n    with PenLock(client, "quarantine"): work()\n'

    assert list_holders({"a.py": PYTHON_CLASS + WITH_BLOCK + other}) == ["feed"]


def test_name_that_one_creator_passes_does_not_lead_to_the_others():
    code = PYTHON_CLASS.replace('f"pens/{pen}"', "pen") + (
        "def feed(c, n):\n    with PenLock(c, f'pens/{n}'): work()\n"
        "def milk(c, n):\n    with PenLock(c, stall_of(n)): work()\n"
    )

    assert list_holders({"a.py": code}) == ["feed"]


def test_caller_of_an_object_that_was_created_elsewhere_stays_listed():
    code = PYTHON_CLASS.replace("__enter__", "acquire") + (
        "def feed(c, pen):\n    PenLock(c, pen).acquire()\n"
        "def water(barn):\n    barn.held.acquire()\n"
    )

    assert {"feed", "water"} <= set(list_holders({"a.py": code}))


def test_with_block_is_listed_beside_a_direct_caller_of_the_method_that_it_uses():
    code = PYTHON_CLASS.replace("__enter__", "acquire") + (
        "    def __enter__(self): self.acquire()\n"
        f"{WITH_BLOCK}def shear(c, pen):\n    held = PenLock(c, pen)\n    held.acquire()\n"
    )

    assert list_holders({"a.py": code})[:2] == ["feed", "shear"]


def test_user_of_another_class_with_the_same_field_is_no_holder():
    gates = (PYTHON_CLASS + WITH_BLOCK).replace("Pen", "Gate").replace("pens", "gates")

    holders = list_holders({"a.py": PYTHON_CLASS + WITH_BLOCK + gates.replace("feed", "swing")})

    assert ("feed" in holders, "swing" in holders) == (True, False)
