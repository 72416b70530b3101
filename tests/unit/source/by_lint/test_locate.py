"""Matching frames to the source, whatever name a release of Go gives their function."""

from itertools import permutations

import pytest

from lockdoctor.core.evidence.code import CodeDoubt
from lockdoctor.core.evidence.process_data import Frame
from lockdoctor.lint.source_files import Source
from lockdoctor.source.by_lint.locate import Program, match_executable, match_stacks
from lockdoctor.source.by_lint.source_map import map_source_sessions

MAIN = """package main
import "example.com/plant/vats"
func main() {
	vats.New().Blend()
}
"""
VATS = """package vats
import "go.etcd.io/etcd/client/v3/concurrency"
func (v *Vats[K]) Blend() {
	withVat(func() {
		s, _ := concurrency.NewSession(client)
		stir()
	})
}
func init() {
	s, _ := concurrency.NewSession(client)
	stir()
}
"""
SOURCE = map_source_sessions(
    [Source("main.go", MAIN.encode()), Source("vats/vats.go", VATS.encode())]
)
IN_MAIN = Frame("main.main", "main.go:4", "/build")
PACKAGE = "example.com/plant.v2/vats"
BLEND, LITERAL, IN_LITERAL, IN_INIT = 3, 4, 6, 11


def in_vats(function, line):
    return Frame(function, f"vats.go:{line}", "/build/vats")


def match_functions(*frames):
    return match_executable(SOURCE, [IN_MAIN._replace(place="main.go:3"), *frames])


CLOSURES = {
    "not inlined": (f"{PACKAGE}.(*Vats).Blend.func1", "Blend.func1"),
    "inlined by 1.26": ("main.main.func2.(*Vats).Blend.1", "Blend.func1"),
    "inlined by 1.27": (f"{PACKAGE}.(*Vats).Blend.1", "Blend.func1"),
    "nested": (f"{PACKAGE}.(*Vats).Blend.func1.2", "Blend.func1.func2"),
    "nested and inlined": (f"{PACKAGE}.(*Vats).Blend.1.2", "Blend.func1.func2"),
    "generic method": (f"{PACKAGE}.(*Vats[...]).Blend[...].1", "Blend.func1"),
}


@pytest.mark.parametrize(("function", "shown"), CLOSURES.values(), ids=CLOSURES)
def test_closure_is_found_under_each_of_its_names(function, shown):
    declared = in_vats(f"{PACKAGE}.(*Vats).Blend", BLEND)
    running = in_vats(function, IN_LITERAL)

    program = match_functions(in_vats(function, LITERAL), declared)

    assert isinstance(program, Program)
    assert program.find_own_frame(running).function == shown
    assert [site.function for site, _ in program.find_open_sites([running])] == ["Blend"]


@pytest.mark.parametrize("function", [function for function, _ in CLOSURES.values()], ids=CLOSURES)
def test_closure_that_was_inlined_into_main_is_compared_with_its_own_package(function):
    for frames in permutations([IN_MAIN, in_vats(function, IN_LITERAL)]):
        assert isinstance(match_stacks(SOURCE, frames), Program)
    assert match_stacks(SOURCE, [IN_MAIN, in_vats(function, IN_INIT)]) is CodeDoubt.OTHER_SOURCE


@pytest.mark.parametrize(
    ("function", "line", "shown"),
    [
        ("main.main.route.func9", 7, "route.func1"),
        ("main.main.route.func9.1", 8, "route.func1.func1"),
        ("main.main.func4.route.1", 10, "route.func2"),
        ("main.route.func1", 9, "route.func1"),
        ("main.route.func2", 9, "route.func2"),
    ],
)
def test_closure_has_its_number_in_the_source_however_it_was_inlined(function, line, shown):
    route = """func route() { both(func() {
	var f func(int)
	go func() { work() }()
}, func() {
	work()
}) }
"""
    source = map_source_sessions([Source("main.go", (MAIN + route).encode())])

    place = match_stacks(source, [IN_MAIN]).find_own_frame(Frame(function, f"main.go:{line}"))

    assert place.function == shown


def test_numbered_init_is_no_closure():
    running = in_vats(f"{PACKAGE}.init.0", IN_INIT)

    program = match_stacks(SOURCE, [IN_MAIN, running])

    assert [site.function for site, _ in program.find_open_sites([running])] == ["init"]


@pytest.mark.parametrize(
    "name",
    [
        "(*Vats[go.shape.int]).Blend",
        "(*Vats[go.shape.[]int]).Blend[go.shape.map[string]example.com/a.B[int]]",
        "Vats[go.shape.func(main.T[int])].Blend[go.shape.struct { A [2]int }]",
    ],
)
def test_generic_method_matches_only_at_its_own_line(name):
    assert isinstance(match_functions(in_vats(f"{PACKAGE}.{name}", BLEND)), Program)
    assert match_functions(in_vats(f"{PACKAGE}.{name}", BLEND + 1)) is CodeDoubt.OTHER_SOURCE
