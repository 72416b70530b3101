"""The indexes for thousands of tables give the answers of comparing everything, with less work."""

from random import Random

from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.core.analysis import similar_names
from lockdoctor.core.analysis.similar_names import NameIndex, are_similar, split_words
from lockdoctor.core.analysis.unmatched_tables import find_unmatched_tables
from lockdoctor.core.locks.name_pattern import PatternSet, compile_name_pattern
from lockdoctor.core.locks.policy import ConfigTable, Policy, Scope, is_under_prefix
from tests.support.effort import examples

LONG = "abcdefghijklmnopqrstuvwx"
PARTS = ("job", "jobs", "jbos", "Jab", "7", "17", "-", "*", "/", LONG, LONG[1:], LONG[:-2] + "xw")


def draw_names(seed: int, number: int) -> list[bytes]:
    random = Random(seed)  # noqa: S311
    return ["".join(random.choices(PARTS, k=random.randint(0, 3))).encode() for _ in range(number)]


def is_similar(written: bytes, name: bytes) -> bool:
    ours, theirs = (list(filter(None, text.split(b"/"))) for text in (written, name))
    return len(ours) == len(theirs) and all(
        a == b or are_similar(split_words(a), split_words(b))
        for a, b in zip(ours, theirs, strict=True)
    )


@examples(40)
@given(st.integers(0, 9999))
def test_index_finds_the_same_similar_names_as_a_comparison_of_each(seed):
    names = set(draw_names(seed, 40))
    index = NameIndex(names)

    for written in draw_names(seed + 1, 40):
        assert sorted(index.find_similar(written)) == sorted(
            n for n in names if is_similar(written, n)
        )


@examples(40)
@given(st.integers(0, 9999))
def test_lock_gets_the_same_tables_as_from_a_comparison_of_each(seed):
    texts = draw_names(seed, 60)
    patterns, policy = (
        PatternSet(texts),
        Policy(tables=tuple(ConfigTable(text, {}) for text in texts)),
    )

    for name in draw_names(seed + 1, 20):
        matching = [n for n, text in enumerate(texts) if compile_name_pattern(text).fullmatch(name)]
        prefix = max((text for text in texts if is_under_prefix(name, text)), key=len, default=None)
        table = policy.settings_for(name).prefix_table
        assert (patterns.find(name), table and table.prefix) == (matching, prefix)


def test_comparisons_grow_with_the_number_of_tables_and_not_with_its_square(monkeypatch):
    compared = []
    monkeypatch.setattr(similar_names, "are_similar", lambda *words: compared.append(words))
    random = Random(0)  # noqa: S311
    names = [b"/locks/job-" + bytes(random.choices(LONG.encode(), k=8)) for _ in range(900)]
    tables = [ConfigTable(name, {}, scope=Scope.NAME) for name in names[:300]]
    tables += [ConfigTable(name + b"-*", {}, scope=Scope.PATTERN) for name in names[300:600]]

    assert list(find_unmatched_tables(names[600:], Policy(tables=tuple(tables)))) == []
    assert len(compared) < 20 * 300


def test_accents_match_whether_composed_or_not():
    composed, decomposed = "/l/r\u00e9sum\u00e9".encode(), "/l/re\u0301sume\u0301".encode()

    assert NameIndex([composed, b"/l/orders"]).find_similar(decomposed) == [composed]
    assert NameIndex([decomposed, b"/l/orders"]).find_similar(composed) == [decomposed]
