"""The text search for a lock's name: which lines it gives, in what order, and what it skips."""

import itertools
import os
import time
from types import SimpleNamespace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from lockdoctor.core.locks.locks import LockId, Recipe
from lockdoctor.files.inputs import SEARCHED
from lockdoctor.source.by_text.search import find_mentions, measure_shared_bytes
from lockdoctor.source.tree import MAX_SEARCH_S, Holder, SourceTree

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
    places = find_mentions(SourceTree(root), {lock: Holder()})[lock].places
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
        ('name = "/shop/stock/" + sku', 'skus = ["sku42"]', "abbb"),
        ('namespace("/shop/stock/")', 'lock("sku42")', "bbab"),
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


def test_at_most_twenty_places_are_given_and_a_string_precedes_a_comment(tmp_path):
    files = {"a": "// the lock /locks/payouts\n" * 30, "b": ACQUIRES}

    assert search(tmp_path, files) == [("b", 1, ""), *(("a", line, "") for line in range(1, 20))]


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


BOOKS = LockId(b"/locks/books/ely", Recipe.SINGLE_KEY)


def locate(root, files, lock=BOOKS, holder=Holder(), scanned=()):  # noqa: B008  # it is frozen
    """Return each place as `file:line`."""
    write(root, files)
    places = find_mentions(SourceTree(root), {lock: holder}, scanned)[lock].places
    return [f"{os.path.relpath(at.file, root)}:{at.line}" for at in places]


@pytest.mark.parametrize(
    ("file", "definition", "name"),
    [
        ("a.py", 'BOOKS = "books"', "BOOKS"),
        ("a.py", 'class Kind: BOOKS: Final[str] = b"books"', "Kind.BOOKS"),
        ("a.js", 'const BOOKS = process.env.KIND || "books";', "BOOKS"),
        ("a.py", 'books_kind = "books"', "books_kind"),
        ("A.java", '  private static final String BOOKS =\n      "books";', "BOOKS"),
        ("A.java", '  static final String booksKind = "books";', "booksKind"),
        ("A.java", '  enum Kind { LOANS("loans"), BOOKS("books") }', "Kind.BOOKS.text()"),
        ("a.js", "const KINDS = { LOANS: 'loans', BOOKS: 'books' };", "KINDS.BOOKS"),
        ("a.js", "const KINDS = Object.freeze({\n  books: 'books',\n});", "KINDS.books"),
        ("a.ts", "enum Kind { Loans = 'loans', Books = 'books' }", "Kind.Books"),
        ("a.ts", "export const booksKind: string = `books`;", "booksKind"),
        ("a.cs", '  const string BOOKS = "books";', "BOOKS"),
    ],
)
def test_constant_leads_to_its_use_and_not_to_the_helper_of_all_locks(
    file, definition, name, tmp_path
):
    code = f'take({name}, town)\n{definition}\nclient.lock("/locks/" + kind + "/" + town)\n'
    write(tmp_path, {file: code})

    (place,) = find_mentions(SourceTree(tmp_path), {BOOKS: Holder()})[BOOKS].places

    assert (place.line, place.constant_line) == (1, 3 if "\n" in definition else 2)
    assert (place.beginning, place.is_middle) == ("books", True)


@pytest.mark.parametrize(
    "line",
    [
        'BOOKS = client.lock("books")',
        'BOOKS = ["books", "maps"]',
        'take(BOOKS=1, kind="books")',
        'if BOOKS == "books": pass',
    ],
)
def test_line_that_defines_no_name_is_not_followed(line, tmp_path):
    assert locate(tmp_path, {"a.py": f"{line}\ntake(BOOKS)\n"}) == ["a.py:1"]


@pytest.mark.parametrize(
    ("file", "code"),
    [
        ("a.js", 'const held = await client.acquire("books");\ngauge.set(held.age);'),
        ("a.js", 'const done = withLease(client, "books", run);\ndone.then(exit);'),
        ("a.js", 'const VOTE = client.election("books");\nVOTE.observe();'),
        ("a.py", 'guard(KEY="books")\nshow(KEY)'),
        ("a.sh", 'ETCDCTL_API=3 etcdctl lock "books" ./run\nexport ETCDCTL_API'),
        ("a.c", 'GUARD("books");\nGUARD(other);'),
    ],
)
def test_line_that_passes_the_name_to_a_call_is_the_one_to_show(file, code, tmp_path):
    assert locate(tmp_path, {file: code}) == [f"{file}:1"]


JAVA_NAME = 'class Books { static final String NAME = "books"; }'
PYTHON_NAME = 'NAME = "books"'


@pytest.mark.parametrize(
    "files",
    [
        {"Books.java": JAVA_NAME, "Main.java": "new Books();\nlock(Loans.NAME);"},
        {"Kind.java": 'enum Kind { BOOKS("books") }', "Acl.java": "deny(Kind.ALL, Right.BOOKS);"},
        {"a.py": 'class A: NAME = "books"\nclass B:\n  NAME = "maps"\n  lock(self.NAME)'},
        {"names.py": PYTHON_NAME, "job.py": "from vendor import NAME\nlock(NAME)"},
        {"x/names.py": PYTHON_NAME, "y/names.py": 'NAME = "maps"', "y/job.py": "lock(names.NAME)"},
        {
            "names.py": PYTHON_NAME,
            "maps.py": 'NAME = "maps"',
            "job.py": "import names\nfrom maps import NAME\nlock(NAME)",
        },
        {"a.js": 'const name = "books";\nfunction lockUser(name) {\n  mutex(name);\n}'},
    ],
)
def test_definition_is_shown_if_a_use_may_be_of_another_constant(files, tmp_path):
    assert locate(tmp_path, files) == [f"{next(iter(files))}:1"]


def test_qualified_use_is_followed_although_another_class_has_the_same_constant(tmp_path):
    files = {"Books.java": JAVA_NAME, "Loans.java": 'static final String NAME = "loans";'}
    files["Main.java"] = "lock(Loans.NAME);\ntake(Books.NAME);"

    assert locate(tmp_path, files) == ["Main.java:2"]


@pytest.mark.parametrize("call", ["isBlocked", "clock.start", "please", "BLOCKED.add"])
@pytest.mark.parametrize("acquire", ["lock", "jobLock", "withLease", "with_lease"])
def test_word_that_only_contains_lock_is_not_about_locks(call, acquire, tmp_path):
    code = f'BOOKS = "books"\n{call}(BOOKS)\n{acquire}(BOOKS)'

    assert locate(tmp_path, {"a.py": code}) == ["a.py:3"]


def test_local_variable_is_no_constant(tmp_path):
    code = 'def a():\n  kind = "books"\ndef b(kind):\n  lock(kind)\n'

    assert locate(tmp_path, {"a.py": code}) == ["a.py:2"]


@pytest.mark.parametrize(
    "line",
    [
        "// lock(BOOKS)",
        "x = 1  # BOOKS is a lock",
        " * Locks BOOKS.",
        "module.exports = { BOOKS };",
        "module.exports = {\n  LOANS,\n  BOOKS,\n};",
        "export { BOOKS };",
        "__all__ = ['BOOKS']",
        "log.info('lock %s', BOOKS)",
        "locks.release(BOOKS)",
        "const PREFIX = BOOKS + '/';",
        "exports.BOOKS = BOOKS;",
        "lock(OLD_BOOKS)",
    ],
)
def test_line_that_acquires_nothing_does_not_hide_a_use_in_another_file(line, tmp_path):
    imports = "const {\n  BOOKS,\n} = require('./a');\nimport { BOOKS } from './a';\n"
    files = {"a.js": f"const BOOKS = 'books';\n{line}\n", "b.js": f"{imports}take(BOOKS);\n"}

    assert locate(tmp_path, files) == ["b.js:5"]


def test_use_in_the_same_file_hides_those_in_others(tmp_path):
    files = {"a.py": "lock(BOOKS)", "b.py": 'BOOKS = "books"\ntake(BOOKS)'}

    assert locate(tmp_path, files) == ["b.py:2"]


@pytest.mark.parametrize(
    ("uses", "lines"),
    [
        ("take(BOOKS)\n" * 3, [2, 3]),
        ("count(BOOKS)\nlock(BOOKS)\n", [3]),
        ("count(BOOKS)\nwith_lock(\n  client,\n  BOOKS,\n)\n", [5]),
        ("", [1]),
    ],
)
def test_at_most_two_uses_are_shown_and_those_about_locks_win(uses, lines, tmp_path):
    places = locate(tmp_path, {"a.py": f'BOOKS = "books"\n{uses}'})

    assert places == [f"a.py:{line}" for line in lines]


@pytest.mark.parametrize(
    ("file", "code"),
    [
        ("A.java", "lock(Loans.NAME);"),
        ("A.java", 'static final String NAME = "maps"; // not Books\nlock(NAME);'),
        ("PayTest.java", "lock(Books.NAME);"),
        ("a.py", "lock(Books.NAME)"),
        ("a.html", "lock(Books.NAME)"),
    ],
)
def test_other_constant_of_the_same_name_is_no_use(file, code, tmp_path):
    files = {"Books.java": 'static final String NAME = "books";', "Z.java": "take(Books.NAME);"}

    assert locate(tmp_path, files | {file: code}) == ["Z.java:1"]


@pytest.mark.parametrize(
    ("suffix", "line"),
    [
        ("py", "import names as N"),
        ("js", 'import * as N from "./names.js"'),
        ("js", 'const N = require("./names")'),
    ],
)
def test_constant_is_followed_through_an_alias_of_its_module(suffix, line, tmp_path):
    files = {f"names.{suffix}": 'BOOKS = "books"', f"job.{suffix}": f"{line}\nlock(N.BOOKS)"}

    assert locate(tmp_path, files) == [f"job.{suffix}:2"]


@pytest.mark.parametrize(
    "table",
    [
        "ALL_LOCKS = [BOOKS]",
        "ALL: tuple[str, ...] = (\n  MAPS,\n  BOOKS,\n)",
        "TTLS = {BOOKS: 10}",
        "ALL = frozenset({BOOKS})",
    ],
)
def test_constant_table_hides_neither_a_use_nor_the_definition(table, tmp_path):
    names = {"names.py": f'BOOKS = "books"\n{table}'}

    assert locate(tmp_path, names) == ["names.py:1"]
    assert locate(tmp_path, names | {"job.py": "lock(names.BOOKS)"}) == ["job.py:1"]


@pytest.mark.parametrize(
    "use",
    [
        "JOBS = {'a': lambda: lock(BOOKS)}",
        "redlock.acquire([BOOKS])",
        "keys = [BOOKS]",
        "for name in (BOOKS, MAPS):",
    ],
)
def test_call_in_or_around_a_table_is_a_use(use, tmp_path):
    assert locate(tmp_path, {"job.py": f'BOOKS = "books"\n{use}'}) == ["job.py:2"]


def test_alias_of_a_module_with_a_longer_name_is_no_use(tmp_path):
    other = 'const P = require("./permission-names")\nlock(P.BOOKS)'

    assert locate(tmp_path, {"names.js": 'BOOKS = "books"', "job.js": other}) == ["names.js:1"]


def test_list_of_ids_comes_after_the_use_of_a_constant(tmp_path):
    code = 'TOWNS = ["ely"]\nBOOKS = "books"\nROOT = "/locks/"\ntake(BOOKS, town)\nlock(ROOT + key)'

    assert locate(tmp_path, {"a.py": code}) == ["a.py:4", "a.py:1"]


@pytest.mark.parametrize(
    ("line", "lines"),
    [('lock("payouts")', [2]), ('held("payouts")', [2, 1]), ('ALL = ["payouts"]', [1, 2])],
)
def test_prefix_of_all_locks_is_hidden_only_by_a_line_that_names_a_lock(line, lines, tmp_path):
    places = locate(tmp_path, {"a.py": f'lock("/locks/" + name)\n{line}'}, PAYOUTS)

    assert places == [f"a.py:{line}" for line in lines]


@pytest.mark.parametrize(
    ("others", "lines"),
    [
        ([b"/acme/loans/7", b"/zoo/1"], [3]),
        ([b"/acme/books/york"], [3]),
        ([b"/zoo/1"], [1, 3]),
        ([], [1, 3]),
    ],
)
def test_part_that_most_scanned_locks_share_is_hidden(others, lines, tmp_path):
    lock = BOOKS._replace(name=b"/acme/books/ely")
    files = {"a.py": 'lock("/acme/" + kind)\nBOOKS = "books"\ntake(BOOKS, town)'}

    places = locate(tmp_path, files, lock, scanned=[lock.name, *others])

    assert places == [f"a.py:{line}" for line in lines]


def test_id_in_a_constant_does_not_hide_the_beginning_that_its_siblings_share(tmp_path):
    files = {"a.py": 'SKU = "sku42"\nreserve(SKU)\nname = "/shop/stock/" + sku'}

    places = locate(tmp_path, files, STOCK, scanned=[STOCK.name, b"/shop/stock/sku43"])

    assert places == ["a.py:3", "a.py:2"]


@given(st.lists(st.text("ab/", max_size=4).map(str.encode), min_size=2, unique=True))
def test_shared_beginning_is_the_longest_that_most_names_have(names):
    name = names[0]

    expected = max(
        length
        for length in range(len(name) + 1)
        if 2 * sum(other.startswith(name[:length]) for other in names) > len(names)
    )

    assert measure_shared_bytes(name, sorted(names)) == expected


@pytest.mark.parametrize(
    ("script", "file", "is_first"),
    [
        ("pay.py", "z/pay.py", True),
        ("z.pay", "z/pay.py", True),
        ("z/main.py", "z/main.py", True),
        ("com.acme.Pay", "z/com/acme/Pay.java", True),
        ("pay.js", "z/pay.ts", True),
        ("pay.py", "z/repay.py", False),
        ("y/main.py", "z/main.py", False),
    ],
)
def test_holders_own_script_comes_first(script, file, is_first, tmp_path):
    suffix = file.rpartition(".")[2]
    files = {f"{name}.{suffix}": ACQUIRES for name in "abc"} | {file: ACQUIRES}

    places = locate(tmp_path, files, PAYOUTS, Holder(script=script))

    assert places[0] == (f"{file}:1" if is_first else f"a.{suffix}:1")


def test_shared_constant_leads_to_its_use_in_the_holders_script(tmp_path):
    files = dict.fromkeys(["a.py", "b.py", "c.py"], "take(names.BOOKS)")
    files["names.py"] = 'BOOKS = "books"'

    assert locate(tmp_path, files, holder=Holder("Python", "c.py")) == ["c.py:1"]


def test_tooz_name_is_found_without_the_name_of_its_service(tmp_path):
    lock = LockId(b"/tooz/lockscinder-resize-4f1c", Recipe.SINGLE_KEY)
    files = {"a.py": 'Coordinator(prefix="cinder-")', "b.py": '@synchronized("resize-{id}")'}

    assert locate(tmp_path, files, lock) == ["b.py:1"]


@pytest.mark.benchmark
def test_minified_file_is_searched_within_a_second(tmp_path):
    line = "static " * 20_000 + 'BOOKS = "books";' + "A" * 100_000 + " take(BOOKS);" * 10_000
    began = time.process_time()

    assert locate(tmp_path, {"a.js": line}) == ["a.js:1"]
    assert time.process_time() - began < 1


def test_binary_huge_and_special_files_are_skipped_and_counted(tmp_path):
    huge = ACQUIRES.ljust(SEARCHED.max_bytes + 1)
    write(tmp_path, {"a.class": f"\0{ACQUIRES}", "b.json": huge, "c": huge[:-1], ".git/d": huge})
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "circle").symlink_to(tmp_path)
    (tmp_path / "itself").symlink_to("itself")

    found = find_mentions(SourceTree(tmp_path), {PAYOUTS: Holder()})[PAYOUTS]

    assert (found.searched_files, found.skipped_files) == (1, 5)
    assert "symlink" in found.sentence()
    assert [place.file for place in found.places] == [str(tmp_path / "c")]


@pytest.mark.skipif(os.geteuid() == 0, reason="root can read everything")
def test_unreadable_files_and_directories_are_skipped_and_counted(tmp_path):
    write(tmp_path, {"a": ACQUIRES, "b": ACQUIRES})
    (tmp_path / "a").chmod(0)
    (tmp_path / "closed").mkdir(0)

    found = find_mentions(SourceTree(tmp_path), {PAYOUTS: Holder()})[PAYOUTS]

    assert (len(found.places), found.searched_files, found.skipped_files) == (1, 1, 2)


def test_search_that_runs_out_of_time_has_read_the_program_first_and_says_so(tmp_path, monkeypatch):
    write(tmp_path, {"node_modules/a.js": ACQUIRES, "src/deep/a.js": ACQUIRES})
    ticks = itertools.count(0, MAX_SEARCH_S)
    clock = SimpleNamespace(monotonic=lambda: next(ticks))

    with monkeypatch.context() as patch:
        patch.setattr("lockdoctor.source.tree.time", clock)
        found = find_mentions(SourceTree(tmp_path), {PAYOUTS: Holder()})[PAYOUTS]

    assert [place.file for place in found.places] == [str(tmp_path / "src/deep/a.js")]
    assert found.is_cut_short
    assert not find_mentions(SourceTree(tmp_path), {PAYOUTS: Holder()})[PAYOUTS].is_cut_short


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

    found = find_mentions(SourceTree(file), {lock: Holder()})[lock]

    assert find_mentions(SourceTree(file), dict.fromkeys([lock, *others], Holder()))[lock] == found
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
    found = find_mentions(SourceTree(tmp_path), dict.fromkeys([PAYOUTS, *others], Holder()))[
        PAYOUTS
    ]

    assert time.process_time() - began < 5
    assert (found.searched_files, len(found.places)) == (20_001, 1)


def test_huge_name_is_found_by_its_beginning_at_once(tmp_path):
    lock = LockId(b"/locks/payouts/" + b"a/" * 5_000, Recipe.GO_MUTEX)
    started_at = time.process_time()

    assert search(tmp_path, {"a.js": ACQUIRES}, lock) == [("a.js", 1, "/locks/payouts")]
    assert time.process_time() - started_at < 0.3


def test_large_files_cannot_use_up_the_time_for_a_constants_uses(tmp_path, monkeypatch):
    files = {f"a{n}.js": "//\n" * 70_000 for n in range(3)}
    files["src/keys.js"] = f"export const PAY_KEY = '{PAYOUTS.name.decode()}';"
    files["src/job.js"] = "import { PAY_KEY } from './keys';\nlock(PAY_KEY);"
    write(tmp_path, files)
    ticks = itertools.chain([0, 0, 0], itertools.repeat(MAX_SEARCH_S + 1))
    clock = SimpleNamespace(monotonic=lambda: next(ticks))
    monkeypatch.setattr("lockdoctor.source.tree.time", clock)

    found = find_mentions(SourceTree(tmp_path), {PAYOUTS: Holder()})[PAYOUTS]

    assert [place.file for place in found.places] == [str(tmp_path / "src/job.js")]
    assert found.is_cut_short
