"""The names that a call can lock, through variables, fields and the parameters of helpers."""

import pytest

from tests.support.lint.lock_module import map_module


def names(body, declarations=""):
    caller = f"func (s *server) handle(ctx context.Context, id string) error {{\n{body}\n}}\n"
    (site,) = (
        site for site in map_module(caller + declarations).callers if site.function == "handle"
    )
    return {"*".join(name.parts) for name in site.names}


def acquire(name):
    return f"lk, err := dlock.Acquire(ctx, {name})\nif err != nil {{ return err }}\nlk.Release()"


@pytest.mark.parametrize(
    ("name", "declarations", "expected"),
    [
        ('"stock/" + id', "", "stock/*"),
        ("(`a`)", "", "a"),
        ("id", "", "*"),
        ("other.Name(id)", "", "*"),
        ("both", 'const (\nfirst, second = "a", "b"\nboth = first + second\n)', "ab"),
        ("dlock.Catalog", "", "catalog"),
        ('fmt.Sprintf("%s/%d", kind, 7)', 'const kind = "jobs"', "jobs/*"),
        ('path.Join("a", id, "b")', "", "a/*/b"),
        ('strings.Join([]string{"a", id}, ":")', "", "a:*"),
        ('strings.TrimSuffix("a/", "/") + string(id)', "", "a/*"),
        ('key("a", id)', 'func key(_ string, b string) string { return "k/" + b }', "k/*"),
        ('key("a", id)', "func key(p ...string) string { return path.Join(p...) }", "a/*"),
        ("s.name", 'func newServer() *server { return &server{name: "a"} }', "a"),
        ("s.name", 'func (s *server) set(t string) { s.name = "t/" + t }', "t/*"),
        ("s.name", 'func a() *server { return &server{name: "a"} }\nvar b = user{name: "b"}', "a"),
        ("s.Prefix", 'func newServer() *server { return &server{Prefix: "a"} }', "*"),
        ("*prefix", 'var prefix = flag.String("prefix", "a", "")', "*"),
        ("id", 'func run(s *server) { s.handle(nil, "a") }', "a"),
        ("loop(id)", "func loop(a string) string { return loop(a) }", "*"),
    ],
)
def test_name_flows_from_an_expression_through_the_helper(name, declarations, expected):
    assert names(acquire(name), declarations) == {f"/locks/{expected}"}


@pytest.mark.parametrize(
    ("statements", "expected"),
    [
        ('name := "a"\nname = name + "/b"\nname += id', {"a/b*"}),
        ('name := "a"\nif id == "" { name = "b" }', {"a", "b"}),
        ('name := "a"\nif id == "" { name := "b"; name = "c"; use(name) }', {"a"}),
        ('var name string\nif id == "" { name = "b" }', {"", "b"}),
        ('name := "a"\nflag.StringVar(&name, "name", name, "")', {"a", "*"}),
        ('c := config{Name: "a"}\nload(&c)\nname := c.Name', {"a", "*"}),
        ("_, name := func() (int, string) { return 1, id }()", {"*"}),
    ],
)
def test_variable_has_each_value_that_can_reach_the_call(statements, expected):
    assert names(f"{statements}\n{acquire('name')}") == {f"/locks/{name}" for name in expected}


@pytest.mark.parametrize(
    ("constructor", "lock"), [("NewLazy", "Lock"), ("NewEager", "Lock"), ("NewEmbedded", "Acquire")]
)
def test_lock_object_has_the_name_that_its_own_constructor_got(constructor, lock):
    other = f'func other() {{ dlock.{constructor}("other") }}'
    body = f'm := dlock.{constructor}("a/" + id)\nm.{lock}(ctx)'

    assert names(body, other) == {"/locks/a/*"}


def test_lock_object_from_a_cache_is_taken_to_be_like_a_new_one():
    cached = """func get(name string) *dlock.Eager {
        if known, ok := cache[name]; ok { return known }
        return dlock.NewEager(name)
    }
    func other() { get("other") }"""

    assert names('m := get("a")\nm.Lock(ctx)', cached) == {"/locks/a"}


def test_name_flows_through_an_interface_and_the_prefix_in_its_field():
    body = 'lk, _ := s.locks.Obtain(ctx, "a")\nlk.Release()'
    wiring = 'func newServer() *server { return &server{locks: dlock.NewManager("/shop")} }'

    assert names(body, wiring) == {"/shop/a"}
    assert names(body) == {"*/a"}


def test_name_flows_through_a_wrapper_of_the_helper():
    wrapper = """func lockStock(ctx context.Context, sku string) (*dlock.Held, error) {
        return dlock.Acquire(ctx, "stock/"+sku)
    }"""

    assert names('lk, _ := lockStock(ctx, "x")\nlk.Release()', wrapper) == {"/locks/stock/x"}


@pytest.mark.parametrize(("levels", "expected"), [(4, "/locks/"), (12, "/locks/*")])
def test_exponential_expression_is_cut_short_and_still_matches(levels, expected):
    # Twelve levels stay under the limit on depth, so only the limit on steps can cut them short.
    doubles = "\n".join(f"const c{n + 1} = c{n} + c{n}" for n in range(levels))

    assert names(acquire(f"c{levels}"), f'const c0 = ""\n{doubles}') == {expected}


@pytest.mark.parametrize(("levels", "expected"), [(10, "/locks/a"), (60, "/locks/*")])
def test_deep_expression_is_cut_short_and_still_matches(levels, expected):
    aliases = "\n".join(f"const c{n + 1} = c{n}" for n in range(levels))

    assert names(acquire(f"c{levels}"), f'const c0 = "a"\n{aliases}') == {expected}


def test_exponential_number_of_ways_through_helpers_is_cut_short_and_still_matches():
    callees = ["dlock.Acquire", *(f"lock{n}" for n in range(4))]
    wrappers = "".join(
        f"func lock{n}(ctx context.Context, name string) (*dlock.Held, error) {{\n"
        + f"if g() {{ return {callee}(ctx, name) }}\n" * 3
        + "return nil, errBusy\n}\n"
        for n, callee in enumerate(callees)
    )

    assert names('lk, _ := lock4(ctx, "a")\nlk.Release()', wrappers) == {"/locks/a", "*"}
