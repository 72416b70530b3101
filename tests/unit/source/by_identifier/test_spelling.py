"""Which parts of a lock's name a literal spells."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lockdoctor.source.by_identifier.spelling import Name, find_first_word


def spell(literal, name):
    return bytes(name[at] for at in sorted(Name(name, 0).find_part(literal)))


@pytest.mark.parametrize(
    ("literal", "name", "expected"),
    [
        (b'"stock/"', b"/locks/stock/7", b"stock"),
        (b'f"{root}/stock/{n}/lock"', b"/a/stock/7/lock", b"stocklock"),
        (b"`${id}:sync`", b"L_42:sync", b"sync"),
        (b'r#"stock-%05d"#', b"stock-00007", b"stock"),
        (b"'zone-%(id)s'", b"/tooz/lockszone-1", b"zone"),
        (b'"Alloc"', b"IdAllocLock", b"Alloc"),
        ('"库存/"'.encode(), "/locks/库存/7".encode(), "库存".encode()),
        (b'"stock"', b"/locks/stockpile", b""),
        (b'"lock"', b"/blocks/7", b""),
        (b'"%s/lock/stock"', b"/stock/lock/7", b""),
    ],
)
def test_all_pieces_of_a_literal_must_fit_as_words_and_in_order(literal, name, expected):
    assert spell(literal, name) == expected


@pytest.mark.parametrize(
    ("name", "literal", "shared_bytes", "is_own"),
    [
        (b"/acme/locks/title/7", b'"/acme/locks/"', 0, False),
        (b"/acme/locks/title/7", b'"title"', 0, True),
        (b"/acme/locks/title/7", b'"title"', 18, False),
        (b"/acme/title/lock", b'"/acme/title/"', 0, True),
    ],
)
def test_beginning_that_other_locks_have_is_not_a_locks_own(name, literal, shared_bytes, is_own):
    parsed = Name(name, shared_bytes)

    assert parsed.is_own(parsed.find_part(literal)) is is_own


@given(
    st.lists(
        st.tuples(st.from_regex(r"[a-z]{3,8}", fullmatch=True), st.booleans()),
        min_size=1,
        max_size=6,
    )
)
def test_template_spells_a_name_that_it_builds_and_is_found_by_its_first_word(segments):
    name = "/".join(word for word, _ in segments).encode()
    literal = "/".join("{id}" if is_variable else word for word, is_variable in segments)
    constant = "".join(word for word, is_variable in segments if not is_variable).encode()

    assert spell(f'"{literal}"'.encode(), name) == constant
    assert not constant or find_first_word(f'"{literal}"'.encode()) in Name(name, 0).words
