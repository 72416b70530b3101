"""A known Go holder rules out the code of the other programs in its module."""

from pathlib import Path

import pytest

from lockdoctor.core.evidence.process_data import Frame, LocalProcess
from lockdoctor.core.report.code_list import CodeList
from tests.support.factories.report_examples import a_leak, leaked_sessions
from tests.support.factories.reports import a_report
from tests.support.source import add_source

MODULE = "example.com/plant"
PROGRAMS = ("intake", "mixer", "packer")
FUNCTION_LINE = 3

FOUND_BY = {
    "lint": (
        'import "go.etcd.io/etcd/client/v3/concurrency"\nfunc Run(id string) {\n'
        '\tm := concurrency.NewMutex(shared, "/plant/bins/"+id)\n'
        "\tm.Lock(ctx)\n\tdefer m.Unlock(context.Background())\n}\n"
    ),
    "identifier": '\nfunc Run(id string) {\n\tdlock.Acquire(ctx, "/plant/bins/"+id)\n}\n',
    "text": '\nfunc Run(id string) {\n\twork("/plant/bins/" + id)\n}\n',
}
"""A package that uses the lock, by the search that finds it."""


@pytest.fixture(autouse=True)
def in_checkout(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(path, text):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def write_module(code):
    """Write three programs, each with an internal package that has the code."""
    write("go.mod", f"module {MODULE}\n")
    for name in PROGRAMS:
        main = f'package main\nimport "{MODULE}/internal/{name}"\nfunc main() {{}}\n'
        write(f"cmd/{name}/main.go", main)
        write(f"internal/{name}/run.go", f"package {name}\n{code}")


def list_files(monkeypatch, program, root=Path(), functions=()):
    """Return the files that a scan lists if `program` holds the lock, built with -trimpath."""
    leak = a_leak(b"/plant/bins/7")
    leases = frozenset({leak.lock.holder.lease_id})
    processes = (
        (LocalProcess(pid=1, program=program, user="app", leases=leases),) if program else ()
    )
    functions = functions or [
        Frame("main.main", f"main.go:{FUNCTION_LINE}", f"{MODULE}/cmd/{program}"),
        Frame(f"{program}.Run", f"run.go:{FUNCTION_LINE}", f"{MODULE}/internal/{program}"),
    ]
    monkeypatch.setattr("lockdoctor.source.by_lint.owners.read_go_functions", lambda _: functions)
    report = add_source(root, a_report(leak, local_processes=processes))
    places = report.lock_code.get(leak.lock.id, CodeList()).places
    return {str(Path(place.file).relative_to(root)) for place in places}


@pytest.mark.parametrize("search", FOUND_BY)
@pytest.mark.parametrize("is_absolute", [False, True])
def test_only_the_holders_program_is_listed(search, is_absolute, monkeypatch):
    write_module(FOUND_BY[search])
    root = Path.cwd() if is_absolute else Path()

    assert list_files(monkeypatch, "packer", root) == {"internal/packer/run.go"}


@pytest.mark.parametrize("search", FOUND_BY)
def test_every_program_is_listed_if_the_holder_is_unknown(search, monkeypatch):
    write_module(FOUND_BY[search])

    assert len(list_files(monkeypatch, None)) == len(PROGRAMS)


@pytest.mark.parametrize("search", FOUND_BY)
def test_program_whose_source_is_elsewhere_gets_no_place(search, monkeypatch):
    write_module(FOUND_BY[search])
    functions = [
        Frame("main.main", "main.go:12", "example.org/depot/cmd/gate"),
        Frame("example.org/depot/gate.Run", "run.go:9", "example.org/depot/gate"),
    ]

    assert list_files(monkeypatch, "gate", functions=functions) == set()


@pytest.mark.parametrize("search", FOUND_BY)
@pytest.mark.parametrize("main_directory", [f"{MODULE}/cmd/packer", "/app"])
def test_another_revision_of_a_program_keeps_its_places(search, main_directory, monkeypatch):
    write_module(FOUND_BY[search])
    functions = [
        Frame("main.main", "main.go:12", main_directory),
        Frame("packer.Run", "run.go:9", f"{MODULE}/internal/packer"),
    ]

    assert list_files(monkeypatch, "packer", functions=functions) == {"internal/packer/run.go"}


@pytest.mark.parametrize(
    ("program", "files"), [("packer", {"internal/packer/run.go"}), ("gate", set())]
)
def test_session_leak_lists_no_other_programs_sessions(program, files, monkeypatch):
    write_module(
        'import "go.etcd.io/etcd/client/v3/concurrency"\nfunc Run(id string) {\n'
        "\ts, _ := concurrency.NewSession(client)\n\t_ = s.Lease()\n}\n"
    )
    leak = leaked_sessions()
    process = LocalProcess(pid=1, program=program, user="app", leases=frozenset(leak.leases))
    functions = [
        Frame("main.main", "main.go:12", f"{MODULE}/cmd/{program}"),
        Frame(f"{program}.Run", "run.go:9", f"{MODULE}/internal/{program}"),
    ]
    monkeypatch.setattr("lockdoctor.source.by_lint.owners.read_go_functions", lambda _: functions)

    report = add_source(Path(), a_report(session_verdicts=(leak,), local_processes=(process,)))

    assert {place.file for place in report.session_code.places} == files


def test_package_that_the_holder_imports_indirectly_or_that_no_program_imports_stays(monkeypatch):
    write_module(FOUND_BY["identifier"])
    write(
        "internal/packer/more.go", f'package packer\nimport (\n\tm "{MODULE}/internal/mixer"\n)\n'
    )
    write("internal/packer/a_test.go", f'package packer\nimport "{MODULE}/internal/intake"\n')
    write("internal/loose/run.go", f"package loose\n{FOUND_BY['identifier']}")

    assert list_files(monkeypatch, "packer") == {
        f"internal/{name}/run.go" for name in ("packer", "mixer", "loose")
    }


def write_program(code):
    """Write one program whose `main` and `serve` are at lines 2 and 3, like many others'."""
    imports, _, functions = code.partition("\n")
    write("main.go", f"package main; {imports}\nfunc main() {{}}\nfunc serve() {{}}\n{functions}")


@pytest.mark.parametrize("search", FOUND_BY)
@pytest.mark.parametrize("main_line", [2, 12], ids=["same line", "another line"])
@pytest.mark.parametrize(
    ("function", "is_listed"),
    [
        (Frame("main.serve", "main.go:3", "gate"), False),
        (Frame("main.(*Jobs).Run", "main.go:4", "gate"), True),
        (Frame("main.Run", ""), True),
        (Frame("os/exec.(*Cmd).Run", "exec.go:620", "os/exec"), False),
        (Frame("os/exec.(*Cmd).Run", ""), False),
    ],
    ids=["lacks it", "has it", "inlined", "a library's", "a library's, inlined"],
)
def test_function_is_listed_only_if_the_holders_binary_has_it(
    search, main_line, function, is_listed, monkeypatch
):
    write_program(FOUND_BY[search])
    functions = [Frame("main.main", f"main.go:{main_line}", "gate"), function]
    functions.append(Frame("main.serve", "main.go:3", "gate"))

    assert bool(list_files(monkeypatch, "gate", functions=functions)) is is_listed


def test_function_in_a_variable_is_listed_although_the_binary_has_another_name_for_it(monkeypatch):
    write_program(FOUND_BY["identifier"].replace("func Run(", "var run = func("))
    functions = [Frame("main.main", "main.go:2", "gate"), Frame("main.init.func2", "main.go:4")]

    assert list_files(monkeypatch, "gate", functions=functions) == {"main.go"}
