"""The text search for a lock's name: which lines it gives, in what order, and what it skips."""

import itertools
import os
import time

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.files.inputs import SEARCHED
from lockdoctor.lint.text_search import MAX_SEARCH_S, find_mentions

PAYOUTS = LockId(b"/locks/payouts", Recipe.GO_MUTEX)
STOCK = LockId(b"/shop/stock/sku42", Recipe.GO_MUTEX)
ACQUIRES = 'client.lock("/locks/payouts");\n'


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


def search(root, files, lock=PAYOUTS):
    """Return each place as its file, its line and the part of the name that it has."""
    write(root, files)
    places = find_mentions(root, {lock: ""})[lock].places
    return [(os.path.relpath(at.file, root), at.line, at.beginning or at.ending) for at in places]


@pytest.mark.parametrize(
    "line",
    [
        'ByteSequence.from("/locks/payouts", UTF_8)',
        "await client.lock('/locks/payouts').acquire()",
        "const name = `/locks/payouts`",
        'take(b"a", b"/locks/payouts")',
        "  lock-name: /locks/payouts",
        "lock.name=/locks/payouts\r",
        "etcdctl lock /locks/payouts ./pay.sh",
        "<lock>/locks/payouts</lock>",
        '@Value("${job.lock:/locks/payouts}")',
        "name=${LOCK:-/locks/payouts}",
        "job: {lock: /locks/payouts}",
    ],
)
def test_name_is_found_in_a_string_of_any_language(line, tmp_path):
    assert search(tmp_path, {"a": f"first\n{line}\n"}) == [("a", 2, "")]


@pytest.mark.parametrize(
    "line",
    [
        'lock("/locks/payouts-eu")',
        'lock("/locks/payouts/eu")',
        'lock("/locks/pay")',
        "<lock>/locks/payouts-eu</lock>",
        "${job.lock:/old/locks/payouts}",
        'lock("/old/locks/payouts")',
        "# see https://wiki/locks/payouts",
        'join("/", name)',
    ],
)
def test_other_name_is_no_mention(line, tmp_path):
    assert search(tmp_path, {"a": line}) == []


@pytest.mark.parametrize(
    ("line", "beginning"),
    [
        ('"/shop/stock/" + sku', "/shop/stock/"),
        ('f"/shop/stock/{sku}"', "/shop/stock/"),
        ("`/shop/stock/${sku}`", "/shop/stock/"),
        ('String.format("/shop/stock/sku%d", id)', "/shop/stock/sku"),
        ('path.join("/shop/stock", sku)', "/shop/stock"),
    ],
)
def test_longest_constant_beginning_stands_in_for_the_name(line, beginning, tmp_path):
    files = {"a": 'ROOT = "/shop/"', "b": line}

    assert search(tmp_path, files, STOCK) == [("b", 1, beginning)]


@pytest.mark.parametrize(
    ("name", "line", "part"),
    [
        (b"/locks/payouts", 'client.lock("payouts")', "payouts"),
        (b"tickets/next-number-lock", 'NAME = "next-number-lock"', "next-number-lock"),
        (b"/prod/jobs/export", 'lock("/jobs/export")', "/jobs/export"),
        (b"prod:export", 'lock("export")', "export"),
        (b"tickets/seat-7", 'lock("seat-" + n)', "seat-"),
        (b"tickets/1042", 'port = "1042"', None),
        (b"tickets/next-number", 'type = "number"', None),
    ],
)
def test_name_is_found_without_the_namespace_that_its_client_adds(name, line, part, tmp_path):
    places = search(tmp_path, {"a": line}, PAYOUTS._replace(name=name))

    assert places == ([("a", 1, part)] if part else [])


@pytest.mark.parametrize(
    ("beginning", "ending", "files"),
    [
        ('name = "/shop/stock/" + sku', 'skus = ["sku42"]', "abb"),
        ('namespace("/shop/stock/")', 'lock("sku42")', "bba"),
    ],
)
def test_ending_hides_no_beginning_and_leads_only_on_a_line_about_locks(
    beginning, ending, files, tmp_path
):
    places = search(tmp_path, {"a": beginning, "b": f"{ending}\n" * 3}, STOCK)

    assert "".join(file for file, _, _ in places) == files


@pytest.mark.parametrize(
    ("line", "files"),
    [("lock(`roster/${area}`)", "ba"), ('open("roster/" + day)', "a"), ('lock("roster")', "a")],
)
def test_lock_call_under_a_namespace_precedes_a_list_with_the_ending(line, files, tmp_path):
    lock = PAYOUTS._replace(name=b"/locks/roster/north")

    places = search(tmp_path, {"a": 'areas = ["north"]', "b": line}, lock)

    assert "".join(file for file, _, _ in places) == files


@pytest.mark.parametrize(
    "other",
    [
        "a/test/Pay.java",
        "a/PayTest.java",
        "a/pay.spec.ts",
        "a/test_pay.py",
        "node_modules/x/a.js",
        "a/vendor/x/a.go",
        "README.md",
        "lockdoctor.toml",
    ],
)
def test_tests_vendored_code_and_documents_come_last(other, tmp_path):
    places = search(tmp_path, {other: ACQUIRES, "z/latest.js": ACQUIRES})

    assert [file for file, _, _ in places] == ["z/latest.js", other]


def test_whole_name_in_a_test_does_not_hide_the_programs_beginning(tmp_path):
    files = {"a_test.go": '"/shop/stock/sku42"', "stock.go": '"/shop/stock/" + sku'}

    assert search(tmp_path, files, STOCK) == [("stock.go", 1, "/shop/stock/"), ("a_test.go", 1, "")]


def test_at_most_three_places_are_given_and_a_string_precedes_a_comment(tmp_path):
    files = {"a": "// the lock /locks/payouts\n" * 3, "b": ACQUIRES}

    assert search(tmp_path, files) == [("b", 1, ""), ("a", 1, ""), ("a", 2, "")]


@pytest.mark.parametrize("line", ["<lock>payouts</lock>", "${job.lock:payouts}"])
def test_enclosed_name_needs_no_slash(line, tmp_path):
    assert search(tmp_path, {"a": line}, PAYOUTS._replace(name=b"payouts")) == [("a", 1, "")]


@pytest.mark.parametrize(
    ("line", "beginning"),
    [("P = b'/tooz/locks'", "/tooz/locks"), ("get_lock(b'resize')", "resize")],
)
def test_both_parts_of_a_tooz_name_are_found(line, beginning, tmp_path):
    lock = LockId(b"/tooz/locksresize", Recipe.SINGLE_KEY)

    assert search(tmp_path, {"a": line}, lock) == [("a", 1, beginning)]


@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_file_is_text(encoding, tmp_path):
    (tmp_path / "a.cs").write_bytes(f"\ufefffirst\r\n{ACQUIRES}".encode(encoding))

    assert search(tmp_path, {}) == [("a.cs", 2, "")]


def test_binary_huge_and_special_files_are_skipped_and_counted(tmp_path):
    huge = ACQUIRES.ljust(SEARCHED.max_bytes + 1)
    write(tmp_path, {"a.class": f"\0{ACQUIRES}", "b.json": huge, "c": huge[:-1], ".git/d": huge})
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "circle").symlink_to(tmp_path)
    (tmp_path / "itself").symlink_to("itself")

    found = find_mentions(tmp_path, {PAYOUTS: ""})[PAYOUTS]

    assert (found.searched_files, found.skipped_files) == (1, 5)
    assert "symlink" in found.sentence()
    assert [place.file for place in found.places] == [str(tmp_path / "c")]


@pytest.mark.skipif(os.geteuid() == 0, reason="root can read everything")
def test_unreadable_files_and_directories_are_skipped_and_counted(tmp_path):
    write(tmp_path, {"a": ACQUIRES, "b": ACQUIRES})
    (tmp_path / "a").chmod(0)
    (tmp_path / "closed").mkdir(0)

    found = find_mentions(tmp_path, {PAYOUTS: ""})[PAYOUTS]

    assert (len(found.places), found.searched_files, found.skipped_files) == (1, 1, 2)


def test_search_that_runs_out_of_time_has_read_the_program_first_and_says_so(tmp_path):
    write(tmp_path, {"node_modules/a.js": ACQUIRES, "src/deep/a.js": ACQUIRES})
    ticks = itertools.count(0, MAX_SEARCH_S)

    found = find_mentions(tmp_path, {PAYOUTS: ""}, lambda: next(ticks))[PAYOUTS]

    assert [place.file for place in found.places] == [str(tmp_path / "src/deep/a.js")]
    assert found.is_cut_short
    assert not find_mentions(tmp_path, {PAYOUTS: ""})[PAYOUTS].is_cut_short


PIECES = st.sampled_from([b"/locks/", b"abc", b"abx", b"/", b"7", b'"', b" ", b"\n", b"{", b"\xff"])
TEXTS = st.lists(PIECES, max_size=5).map(b"".join)


@settings(max_examples=100, derandomize=True)
@given(st.lists(TEXTS, min_size=1, max_size=6), TEXTS, st.sampled_from([0, 20]))
def test_each_place_has_what_it_claims_whatever_other_names_are_searched(
    tmp_path_factory, strings, name, other_count
):
    file, lock = tmp_path_factory.mktemp("source") / "a", LockId(name, Recipe.GO_MUTEX)
    file.write_bytes(b"\n".join(b'"' + text + b'"' for text in strings))
    others = [LockId(b"/%c-other" % (65 + n), Recipe.GO_MUTEX) for n in range(other_count)]

    found = find_mentions(file, {lock: ""})[lock]

    assert find_mentions(file, dict.fromkeys([lock, *others], ""))[lock] == found
    lines = file.read_bytes().decode(errors="replace").split("\n")
    for place in found.places:
        whole = name.decode(errors="replace")
        assert place.beginning in whole
        assert whole.endswith(place.ending)
        assert (place.beginning or place.ending or whole) in lines[place.line - 1]
    if name in strings and name and set(name).isdisjoint(b'"\n{'):
        assert [place.beginning + place.ending for place in found.places][:1] == [""]


@pytest.mark.benchmark
def test_20_000_files_are_searched_within_5s(tmp_path):
    method = '    void run(Order order) {\n        log.info("paid {}", order.id());\n    }\n\n'
    write(tmp_path, {f"p{n}/C0.java": method * 60 for n in range(200)} | {"Pay.java": ACQUIRES})
    for directory, n in itertools.product(list(tmp_path.glob("p*")), range(1, 100)):
        os.link(directory / "C0.java", directory / f"C{n}.java")  # much faster than writing
    others = [LockId(b"/locks/stock/%d" % n, Recipe.GO_MUTEX) for n in range(1000)]

    began = time.process_time()
    found = find_mentions(tmp_path, dict.fromkeys([PAYOUTS, *others], ""))[PAYOUTS]

    assert time.process_time() - began < 5
    assert (found.searched_files, len(found.places)) == (20_001, 1)


def test_huge_name_is_found_by_its_beginning_at_once(tmp_path):
    lock = LockId(b"/locks/payouts/" + b"a/" * 5_000, Recipe.GO_MUTEX)
    started_at = time.process_time()

    assert search(tmp_path, {"a.js": ACQUIRES}, lock) == [("a.js", 1, "/locks/payouts")]
    assert time.process_time() - started_at < 0.3
