"""The lines under a lock's row, and the limits that a screen keeps whatever its names are."""

import random
import re
import string

import pytest
from msgspec.structs import replace

from lockdoctor.core.evidence.code import CodePlace
from lockdoctor.core.evidence.holder_state import HolderFact, HolderState, StartedGroup
from lockdoctor.core.evidence.process_data import Frame, LocalProcess, LogLocation
from lockdoctor.core.report.code_list import CodeList, ListedPlace, ListedStack, Role, StackBasis
from lockdoctor.output.html.page import render_overview
from lockdoctor.output.messages.block import Block
from lockdoctor.output.messages.row_notes import RowNote, build_row_note, fit_notes
from lockdoctor.output.rows import MAX_ROWS
from lockdoctor.output.terminal.summary import View, scan_parts
from tests.golden.approved.holds import Hold, Process, with_holds
from tests.support.commands.incident import unwrapped
from tests.support.factories.offers import a_hold, a_leak, with_trace
from tests.support.factories.output import page
from tests.support.factories.reports import a_report

MAX_LINES = 55
"""For twelve holds of seven processes, at 100 columns."""

DROPPED = HolderState(fact=HolderFact.SESSION_DROPPED)
HUNG = HolderState(fact=HolderFact.WAITING, waited_s=840.0, stack=(Frame("main.send", "a.go:45"),))
DEFERRED = ListedPlace("b.go", 21, "amend", "release is deferred", is_deferred=True)
LEAKS = ListedPlace("b.go", 16, "book", "never releases it", is_finding=True)
DUMPED = (CodePlace("silo.go", 55, "outload.func1"),)


def with_code(lock, *places, stacks=()):
    """Return a report on a lock with these places, beside another finding."""
    code = {lock.lock.id: CodeList(places=places, stacks=stacks)}
    return a_report(lock, a_hold("other"), lock_code=code, source_root=".", local_processes=())


def list_notes(screen):
    """Return the lines under the rows of locks."""
    table = re.split(r"\n\n(?:\w+ +Session leak|Logs|A holder|Also|Next)", screen)[0]
    return re.findall(r"^  (\S.*)", table, re.MULTILINE)


def notes_of(report):
    return list_notes(page(scan_parts(report), 100))


def block_text(report):
    return "\n".join(line.text for line in Block.of_lock(report.flagged_locks[0], report).code)


def test_stack_needs_no_source_and_replaces_places_and_a_dumps_stack():
    lock, dumped = a_hold("a", holder_state=HUNG), (ListedStack(DUMPED, StackBasis.FUNCTION),)
    report = with_code(lock, LEAKS, stacks=dumped)

    assert notes_of(report) == notes_of(with_code(lock)) == ["Waiting 14m+ in send (a.go:45)."]
    assert "send (a.go:45)" in block_text(report)
    assert "outload" not in block_text(report)


@pytest.mark.parametrize(
    ("basis", "sentence"),
    [
        (StackBasis.OWN, "In outload.func1 (silo.go:55)."),
        (
            StackBasis.FUNCTION,
            (
                "Its process is in outload.func1 (silo.go:55), maybe for other work."
                " Acquired in amend (b.go:21)."
            ),
        ),
    ],
)
def test_dumps_stack_says_whether_it_is_the_holders(basis, sentence):
    report = with_code(a_hold("a"), DEFERRED, stacks=(ListedStack(DUMPED, basis),))

    assert " ".join(notes_of(report)) == sentence


def test_deep_stack_still_names_the_function_that_locked():
    calls = [Frame(f"main.f{depth}", f"f.go:{depth}") for depth in range(1, 6)]
    state = replace(HUNG, stack=(*calls, Frame("main.amend", "b.go:25")))
    caller = replace(DEFERRED, function_lines=range(20, 30))

    note = " ".join(notes_of(with_code(a_hold("a", holder_state=state), LEAKS, caller)))

    assert re.findall(r"(\w+) \(", note) == ["f1", "f2", "f3", "f4", "amend"]


@pytest.mark.parametrize("state", [DROPPED, None])
def test_hang_explains_a_deferred_release_only_if_nothing_was_dropped(state):
    report = with_code(a_hold("a", holder_state=state), LEAKS, DEFERRED)

    assert ("a hang keeps the lock" in block_text(report)) is (state is None)
    assert ("amend" in notes_of(report)[0]) is (state is None)


def test_dropped_lock_without_a_finding_keeps_the_functions_that_defer_its_release():
    other = replace(LEAKS, is_finding=False, fact="hands it to other code")

    assert "amend" in " ".join(
        notes_of(with_code(a_hold("a", holder_state=DROPPED), other, DEFERRED))
    )


@pytest.mark.parametrize(("count", "ending"), [(4, "or f3 (b.go:3)."), (5, "(b.go:3) or others.")])
def test_list_of_functions_says_whether_it_is_complete(count, ending):
    places = (ListedPlace("b.go", line, f"f{line}") for line in range(count))

    assert notes_of(with_code(a_hold("a"), *places))[0].endswith(ending)


@pytest.mark.parametrize(("function", "first"), [("main", "Acquired in amend"), ("amend", "amend")])
def test_running_creator_of_a_session_is_named_only_if_it_also_locks(function, first):
    creator = ListedPlace("b.go", 9, function, "is still running", Role.TRACED)

    (note,) = notes_of(with_code(a_hold("a"), creator, DEFERRED))

    assert note.partition(" (")[0] == first
    assert "main" not in note


@pytest.mark.parametrize("waiters", [0, 1])
@pytest.mark.parametrize("renewals", [0, 2])
def test_one_hung_lock_is_called_kept_alive_only_after_a_keepalive(renewals, waiters):
    lock = with_trace(a_hold("a", holder_state=HUNG, waiters=waiters), renewals=renewals)

    screen = unwrapped(page(scan_parts(a_report(lock, local_processes=()))))

    assert ("kept alive" in screen) is bool(renewals)
    assert "It may be hung" in screen


def test_finding_is_the_last_thing_to_be_cut_and_no_helper_is_named():
    leaks = replace(LEAKS, function="AllocateBerth", fact="can return at line 73 without unlock")
    others = [replace(DEFERRED, function=f"RenumberEveryBerth{n}", line=n) for n in range(3)]
    helper = ListedPlace("lock.go", 9, "lockByName", role=Role.HELPER)
    holds = [
        Hold(f"/l/{name}", Process("app", 7, "a.log"), None, (*others, leaks, helper))
        for name in string.ascii_lowercase[:MAX_ROWS]
    ]
    holds = [
        hold._replace(
            places=(replace(hold.places[0], function=hold.name[-1] * 20), *hold.places[1:])
        )
        for hold in holds
    ]

    notes = notes_of(with_holds(holds))

    assert len(notes) == MAX_ROWS
    assert all(re.match(r"AllocateBerth .*can return at line 73 without unlock", n) for n in notes)
    assert "lockByName" not in " ".join(notes_of(with_code(a_hold("a"), DEFERRED, helper)))


def test_goroutines_that_a_holder_started_get_a_line_beside_any_number_of_rows():
    started = StartedGroup(1, "to send on a channel", (Frame("main.bake.func1", "ovens.go:55"),))
    states = (
        replace(HUNG, stack=(Frame(f"main.f{n}", "a.go:45"),) * 9, started=(started,))
        for n in range(MAX_ROWS)
    )
    locks = (a_hold(chr(ord("a") + n), holder_state=state) for n, state in enumerate(states))

    notes = notes_of(a_report(*locks, local_processes=()))

    assert (
        notes[1::2]
        == ["It started 1 goroutine that waits to send on a channel in bake (ovens.go:55)."]
        * MAX_ROWS
    )


def test_long_remark_is_cut_to_its_line():
    notes = [RowNote(remarks=(f"Remark {number} " + "goes on " * 20,)) for number in range(3)]

    texts = fit_notes(notes, max_lines=4)

    assert [text.endswith("…") for text in texts] == [False, True, True]
    assert all(text.startswith("Remark") for text in texts)


def test_lock_over_its_limit_stays_leaked_and_shows_that_it_ran():
    lock = a_leak("a", holder_state=replace(HUNG, fact=HolderFact.RAN))

    screen = page(scan_parts(with_code(lock)), 100)

    assert re.search(r"Leaked.*\n/l/a .*\n  Ran during the scan, now in send \(a.go:45\)", screen)


def test_row_without_a_line_never_precedes_one_with_a_line():
    waiting = replace(HUNG, waited_s=20.0)
    locks = (a_hold(name, holder_state=None if name in "ac" else waiting) for name in "abcd")

    screen = page(scan_parts(a_report(*locks, local_processes=())), 100)

    starts = re.findall(r"^(/l/\w|  Waiting)", screen, re.MULTILINE)
    assert starts == ["/l/b", "/l/d", "  Waiting", "/l/a", "/l/c"]


def test_folded_row_has_the_shortest_wait_and_only_a_stack_that_all_its_locks_share():
    def last_note(last_state):
        states = [replace(HUNG, waited_s=6000.0, run_count=7)] * 29 + [last_state]
        locks = (a_hold(f"cart/{n}", holder_state=state) for n, state in enumerate(states))
        screen = page(scan_parts(a_report(*locks, local_processes=())), 100)
        return re.search(r"cart/\* .*\n(.*)", screen)[1]

    assert last_note(HUNG) == "  Waiting 14m+ in send (a.go:45)."
    assert last_note(replace(HUNG, stack=(Frame("main.other", "a.go:9"),))) == ""


def test_folded_row_blames_no_function_that_its_locks_stacks_rule_out():
    def note(last_state):
        locks = [a_hold("a", holder_state=HUNG), a_hold("b", holder_state=last_state)]
        code = {lock.lock.id: CodeList(places=(LEAKS, sending)) for lock in locks}
        report = a_report(*locks, lock_code=code, source_root=".", local_processes=())
        return [place.function for place in build_row_note(locks, (), report).places]

    sending = ListedPlace("a.go", 41, "send", "", function_lines=range(40, 50))

    assert note(replace(HUNG, stack=(Frame("main.other", "a.go:9"),))) == ["send"]
    assert note(None) == ["book", "send"]


def test_one_finding_and_the_web_page_have_the_same_fact():
    lock = a_hold("a", holder_state=replace(HUNG, stack=(Frame("main.<b>", "a.go:45"),)))
    alone = a_report(lock, local_processes=())

    markup = "".join(map(str, filter(None, render_overview(with_code(lock)))))

    assert "State: Waiting 14m+ in <b> (a.go:45)." in unwrapped(page(scan_parts(alone)))
    assert "Hung, or waiting for something slow?" in markup
    assert "Waiting 14m+ in &lt;b&gt; (a.go:45)." in markup


def test_process_with_several_logs_and_locks_is_listed_once():
    locks = [a_hold("a"), a_hold("b")]
    logs = tuple(LogLocation((f"/var/{name * 8}/app.log",)) for name in ("log", "lib", "tmp"))
    leases = frozenset(lock.lock.holder.lease_id for lock in locks)
    process = LocalProcess(pid=7, program="app", user="app", leases=leases, logs=logs)

    listed = page(scan_parts(a_report(*locks, local_processes=(process,)))).partition("Logs")[2]

    assert listed.count("app 7") == 1
    assert re.findall(r"/var\S+", listed) == [log.words[0] for log in logs]


class Generator(random.Random):
    """Makes up names, paths and states, from short to as long as those of a large repository."""

    def word(self, longest=12):
        return "".join(self.choices(string.ascii_lowercase, k=self.randint(5, longest)))

    def path(self, deepest):
        return "/".join(self.word() for _ in range(self.randint(1, deepest)))

    def state(self):
        fact = self.choice([None, None, *HolderFact])
        stack = tuple(
            Frame(f"example.org/{self.path(3)}.{self.word(24)}", f"{self.word()}.go:100")
            for _ in range(self.randint(1, 8))
        )
        state = HolderState(fact=fact, waited_s=self.choice([31.0, 900.0]))
        return state if fact is None or state.is_probable_leak else replace(state, stack=stack)

    def places(self):
        fact = "can return at line 131 or 147 without calling Release"
        return tuple(
            ListedPlace(f"{self.path(5)}.go", 100, self.word(16), fact, is_finding=not rank)
            for rank in range(self.randint(0, 4))
        )

    def holds(self, hold_count, process_count, deepest):
        prefixes = [self.word(8) for _ in range(3)]
        processes = [
            Process(self.word(), 4000 + index, f"/var/{self.path(4)}.log")
            for index in range(process_count)
        ]
        return [
            Hold(
                f"/{prefixes[index % 3]}/{self.path(deepest)}/{index}",
                processes[index % process_count],
                self.state(),
                self.places(),
                waiters=self.randint(0, 1),
                session=self.choice(["", str(index % process_count)]),
            )
            for index in range(hold_count)
        ]


def assert_keeps_its_limits(report):
    for width in (80, 100):
        screen = page(scan_parts(report), width)
        # A log's path is never broken, so that it can be pasted.
        lines = (re.sub(r"/var/\S+$", "", line) for line in screen.splitlines())
        assert [line for line in lines if len(line) > width] == []
        assert len(list_notes(screen)) <= MAX_ROWS * (1 if width == 100 else 2)
    assert len(re.findall(r" (?:suspect|blocking|leaked)  ", screen)) <= MAX_ROWS
    return screen


@pytest.mark.parametrize("seed", range(8))
def test_twelve_holds_of_seven_processes_fit_with_each_call_and_finding(seed):
    holds = Generator(seed).holds(hold_count=12, process_count=7, deepest=2)

    screen = assert_keeps_its_limits(with_holds(holds))

    assert len(screen.splitlines()) <= MAX_LINES, screen
    for hold in holds:
        assert hold.name in screen
        assert hold.process.log in screen
        functions = [frame.function.rpartition(".")[2] for frame in hold.state.stack[:1]]
        findings = [f"{place.function} {place.fact}" for place in hold.places[:1]]
        words = re.sub(r" \(\S+\)", "", unwrapped(screen))
        assert all(text in words for text in functions or findings)
    assert "Take" in screen


@pytest.mark.parametrize("seed", range(2))
def test_long_names_and_many_processes_keep_the_limits(seed):
    report = with_holds(Generator(seed).holds(hold_count=60, process_count=40, deepest=5))

    screen = assert_keeps_its_limits(report)

    assert len(screen.splitlines()) <= MAX_LINES + 2 * MAX_ROWS  # a name and a log for each row
    assert "`show LOCK` says more" in screen


def test_all_shows_the_lines_that_were_left_out():
    holds = Generator(0).holds(hold_count=12, process_count=7, deepest=2)

    screen = page(scan_parts(with_holds(holds), View(shows_all=True)), 100)

    places = [place for hold in holds if not hold.state.stack for place in hold.places]
    assert places
    assert all(f"{place.file}:100" in screen for place in places)


def test_a_thousand_leaks_share_one_line():
    locks = [a_hold(f"cart/{number}", holder_state=DROPPED) for number in range(1000)]
    code = {lock.lock.id: CodeList(places=(LEAKS,)) for lock in locks}

    screen = assert_keeps_its_limits(a_report(*locks, lock_code=code, source_root="."))

    assert screen.startswith("1,000 probable leaks.")
    assert list_notes(screen) == ["Session dropped. book (b.go:16) never releases it."]
