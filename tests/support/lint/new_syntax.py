"""
A leak beside each piece of syntax from Go 1.22 to 1.27, Python 3.10 to 3.15, and Java 21 to 25.

In each program, `count` acquires the lock `stock/7` and can return without releasing it. In Go and
Python, removing the marker from the `FIX` comment ends the leak.
"""

import re

NAME = "stock/7"


def fix(program: str) -> str:
    """Return a Go or Python program without its leak."""
    return re.sub(r"(?://|#) FIX ", "", program)


_GO_HEAD = """package sample

import (
	"context"

	"go.etcd.io/etcd/client/v3/concurrency"
)

func work(...any) error { return nil }
"""
_GO_COUNT = "func count(ctx context.Context, s *concurrency.Session, n int) error"
_GO_LOCK = """	m := concurrency.NewMutex(s, "stock/7")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	// FIX defer m.Unlock(context.Background())
"""
_GO_WORK = """	if err := work(); err != nil {
		return err
	}
"""
_GO_UNLOCK = "	return m.Unlock(context.Background())\n"
_GO_REST = _GO_LOCK + _GO_WORK + _GO_UNLOCK


def _go(body: str, declarations: str = "", signature: str = _GO_COUNT) -> str:
    return f"{_GO_HEAD}\n{declarations}\n\n{signature} {{\n{body}}}\n"


def _go_with_helper(value: str, types: str, mutex: str = "h.mutex", result: str = "*Held") -> str:
    """Return a program whose helper returns its lock in a value."""
    helper = f"""{types}

func acquire(ctx context.Context, s *concurrency.Session, name string) ({result}, error) {{
	m := concurrency.NewMutex(s, name)
	if err := m.Lock(ctx); err != nil {{
		return nil, err
	}}
	return {value}, nil
}}

func (h *Held) Release() error {{ return {mutex}.Unlock(context.Background()) }}"""
    body = """	h, err := acquire(ctx, s, "stock/7")
	if err != nil {
		return err
	}
	// FIX defer h.Release()
"""
    return _go(f"{body}{_GO_WORK}	return h.Release()\n", helper)


NEW_ARGUMENTS = (
    *("int64(300)", "300", "n", "n + 1", "n*n", "-n", "&n", "true", '"a)"', "')'", "`(`"),
    *("work()", "ctx.Err()", "s.Client().KV", "new(1)", "<-ctx.Done()", "[]int{1}", '[]byte("a")'),
    *("map[string]int{}", "struct{ a int }{1}", "func() int { return 1 }()", "\n\t\tn + 1,\n\t"),
    "1 /* ) */",
    # These are types, as before Go 1.26.
    *("int", "[]int", "map[string]int", "chan int", "func(int) error", "struct{}", "*[2]int"),
)

_HELD = "type Held struct{ mutex *concurrency.Mutex }"
_EMBEDDING = "type base struct{ mutex *concurrency.Mutex }\n\ntype Held struct{ base }"
_ORDER = "var order struct{ stock struct{ count int } }"
_SEQUENCE = "func items(yield func(int) bool) {}"

GO = {
    **{
        f"new({' '.join(argument.split())})": _go(
            f"	ttl := new({argument})\n{_GO_LOCK}	work(ttl, new({argument}))\n"
            + _GO_WORK
            + _GO_UNLOCK
        )
        for argument in NEW_ARGUMENTS
    },
    "new in a declaration": _go(_GO_REST, "var ttl = new(int64(300))"),
    "new of a handle": _go_with_helper("new(Held{mutex: m})", _HELD),
    "new of a variable": _go_with_helper(
        "&Held{mutex: new(m)}", "type Held struct{ mutex **concurrency.Mutex }", "(*h.mutex)"
    ),
    "new of a field": _go("	work(new(order.stock.count))\n" + _GO_REST, _ORDER),
    "function named make": _go("	make(n - 1)\n" + _GO_REST, "func make(n int) {}"),
    "new of a name": _go('	name := new("stock/7")\n' + _GO_REST.replace('"stock/7"', "*name")),
    "function named new": _go(
        '	new("a", &n)\n' + _GO_REST,
        "func new(a string, b *int) {}\n\ntype A interface{ new(a *int) }",
    ),
    "generic method": _go(
        _GO_REST,
        "type Shelf[K comparable] struct{}",
        _GO_COUNT.replace("count(", "(*Shelf[K]) count[V ~[]E, E any]("),
    ),
    "generic alias": _go_with_helper(
        "&Named[string]{mutex: m}",
        f"{_HELD}\n\ntype Named[T any] = Held",
        result="*Named[string]",
    ),
    "type that constrains itself": _go(_GO_REST, "type Adder[A Adder[A]] interface{ Add(A) A }"),
    "promoted field in a literal": _go_with_helper("&Held{mutex: m}", _EMBEDDING),
    "range over an integer": _go(
        f"{_GO_LOCK}	for range n {{\n{_GO_WORK}	}}\n{_GO_UNLOCK}",
    ),
    "range over a function": _go(
        f"{_GO_LOCK}	for i := range items {{\n	work(i)\n{_GO_WORK}	}}\n{_GO_UNLOCK}",
        _SEQUENCE,
    ),
    "iterator": _go(
        _GO_LOCK.replace("return err", "return")
        + "	if !yield(1) {\n		return\n	}\n	m.Unlock(context.Background())\n",
        "var ctx = context.Background()\nvar s *concurrency.Session",
        "func count(yield func(int) bool)",
    ),
    "type on the last line": _go(_GO_REST) + "\ntype Items[T any] = []T",
}


def _python(
    before: str = "", held: str = "", *, head: str = "import etcd3", types: str = ""
) -> str:
    """Return a program with some lines before the lock, and some that run while it is held."""

    def indent(code: str, levels: int) -> str:
        return "".join(f"{'    ' * levels}{line}\n" for line in code.splitlines())

    return (
        f"{head}\n\ndef count{types}(client, n):\n{indent(before, 1)}"
        f"    lock = client.lock({'name' if 'name =' in before else repr(NAME)})\n"
        "    if not lock.acquire():\n        return\n"
        f"    try:\n{indent(held or 'work()', 2)}"
        "    finally:\n        pass\n        # FIX lock.release()\n"
        "    lock.release()\n"
    )


def _python_beside(code: str) -> str:
    return _python(code, f"{code}\nwork()")


PYTHON = {
    "lazy import": _python(head="lazy import etcd3"),
    "lazy import of several": _python(head="lazy import os.path as p, \\\n    etcd3 as e"),
    "lazy from": _python(head="lazy from etcd3 import client"),
    "lazy from with parentheses": _python(head="lazy from etcd3gw.client import (\n    client,\n)"),
    "lazy import in a block": _python(head="if True: lazy import etcd3"),
    "list unpacking": _python_beside("rows = [*(k, 1) for k in n]"),
    "dict unpacking": _python_beside("rows = {**row for row in n}"),
    "generator unpacking": _python_beside("work(*[k, 1] for k in n)"),
    "name from list unpacking": _python('name = [*(f"stock/{k}", k) for k in n][0]'),
    "name from dict unpacking": _python('name = {**{k: f"stock/{k}"} for k in n}[7]'),
    "t-string": _python_beside('text = t"{n!r:>{n}} of {n["a"]}"'),
    "name from a t-string": _python().replace(repr(NAME), 'render(t"stock/{n}")'),
    "nested f-string": _python_beside('text = f"{n["a"]} {"\\n".join(n)}"'),
    "except without parentheses": _python(
        held="try:\n    work()\nexcept KeyError, OSError:\n    return"
    ),
    "type parameters": _python(types="[T: str = str, *Ts = *tuple[int], **P = [int]]"),
    "generic class": _python(head="import etcd3\nclass Shelf[T = int](list[T]):\n    pass"),
    "type alias": _python_beside("type Rows[T = int] = list[T]"),
    "return in a case": _python(held="match n:\n    case +1:\n        return"),
    "return in a try with except*": _python(
        held="try:\n    if n:\n        return\nexcept* KeyError, OSError:\n    pass"
    ),
    "release in the finally of except*": (
        "import etcd3\n\ndef count(client, n):\n    lock = client.lock('stock/7')\n"
        "    if not lock.acquire():\n        return\n"
        "    try:\n        work()\n    except* OSError:\n        pass\n"
        "    # FIX finally: lock.release()\n    lock.release()\n"
    ),
}

_JAVA_HEAD = """
interface Locks { Object lock(String name); void unlock(Object key); }
sealed interface Job {
  record Count(int n, Job next) implements Job {}
  record Stop() implements Job {}
}
record Pair(Object a, Object b) {}
"""
_JAVA_FIELDS = 'static final String KEY = "stock/7";\nLocks locks;\n'
_JAVA_LOCK = "var key = locks.lock(KEY);\nif (o == null) { return; }\nlocks.unlock(key);"
_JAVA_OTHER = 'void other() { locks.lock("users"); }\n'


def _java(body: str = "LOCK", members: str = "") -> str:
    """Return a class whose `count` has a body, which is also in the method before the constant."""
    return (
        f"{_JAVA_HEAD}class Shelf {{\nvoid before(Object o) {{\n{body.replace('LOCK', '')}\n}}\n"
        f"{members}\n{_JAVA_FIELDS}"
        f"void count(Object o) {{\n{body.replace('LOCK', _JAVA_LOCK)}\n}}\n{_JAVA_OTHER}}}\n"
    )


JAVA = {
    "module import": f"import module java.base;\n{_java()}",
    "compact source file": (
        f"{_JAVA_HEAD}{_JAVA_FIELDS}void main() {{ IO.println(1); }}\n"
        f"void count(Object o) {{\n{_JAVA_LOCK}\n}}\n{_JAVA_OTHER}"
    ),
    "statement before super": _java(members="Shelf(int n) {\nassert n > 0;\nsuper();\n}"),
    "statement before this": _java(
        members="Shelf(int a, int b) {}\nShelf(int n) {\nvar m = n;\nthis(m, 2);\n}"
    ),
    "name assigned before super": _java(
        members='final String name;\nShelf() {\nthis.name = "stock/7";\nsuper();\n}'
    )
    .replace('KEY = "stock/7"', 'KEY = "x"')
    .replace("lock(KEY)", "lock(name)"),
    "unnamed variables": _java(
        "var _ = o;\nfor (var _ : new int[1]) {}\n"
        "try (var _ = new java.io.StringReader(KEY)) {\nLOCK\n} catch (Exception _) {}"
    ),
    "record pattern": _java("if (o instanceof Pair(String a, Pair(_, var b))) {\nLOCK\n}"),
    "qualified record pattern": _java(
        "if (!(o instanceof Job.Count(int n, Job.Stop()))) { return; }\nLOCK"
    ),
    "guarded case": _java(
        "switch (o) {\ncase Job.Count(final int n, _) when n > 1 -> {\nLOCK\n}\n"
        "case null, default -> {}\n}"
    ),
    "several patterns in a case": _java(
        "switch (o) {\ncase Job.Stop _, Pair(_, _) -> {\nLOCK\n}\ndefault -> {}\n}"
    ),
    "comment that ends like a label": _java().replace(
        "var key = locks.lock(KEY);", "Object key = null; // the usual case\nlocks.lock(Shelf.KEY);"
    ),
    "text block and Markdown comment": _java('/// `lock`\nvar text = """\n  "a"\n  """;\nLOCK'),
}
