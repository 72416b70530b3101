"""Find the live leases that the user may have meant by a mistyped or truncated lease ID."""

import re
from collections.abc import Collection, Iterable, Iterator

from lockdoctor.core.locks.leases import LeaseId, padded_hex_id

HEX_DIGITS = "0123456789abcdef"

LEASE_ID_DIGITS = len(padded_hex_id(LeaseId(1)))
"""The number of digits in a lease ID as etcdctl prints it."""

_HEX = re.compile("[0-9a-f]+")

MIN_DIGITS = 4
"""The fewest digits that are treated as a partial lease ID."""

MAX_LEADING_ZEROS = 3
"""
The most leading zeros that a lease ID is assumed to have.

Only 1 etcd member in 4,096 issues IDs with more.
"""

COUNTER_DIGITS = 5
"""
The number of trailing digits in which the lease IDs issued by one member differ.

etcd issues IDs from a counter, so an ID that differs only in these digits is another lease, not a
typo. Source: etcd's pkg/idutil/id.go.
"""


_BEFORE_DIGITS = re.compile(r"^(?:0x|…|\.\.\.|~)")
"""
The prefixes to strip from a pasted ID. Narrow tables show only an ID's last digits, after an
ellipsis (or after a tilde, on terminals without Unicode).
"""


def _digits_of(word: str) -> str:
    return _BEFORE_DIGITS.sub("", word.strip().lower())


def might_be_lease_id(word: str) -> bool:
    """Return whether a word could be a mistyped lease ID. Most lock names cannot."""
    return (
        re.fullmatch(rf"[0-9a-z]{{{MIN_DIGITS},{LEASE_ID_DIGITS + 4}}}", _digits_of(word))
        is not None
    )


def is_complete_lease_id(word: str, *, are_listed: bool) -> bool:
    """
    Return whether a word is long enough to be a complete lease ID, rather than part of one.

    If a complete ID matches no lease, the caller can conclude that the lease expired or was
    revoked.

    Args:
        are_listed: Whether all live leases were listed and none resembles the word. A slightly
            shorter word then counts too, because Go clients omit leading zeros.
    """
    digits = len(_digits_of(word))
    return digits >= (LEASE_ID_DIGITS - MAX_LEADING_ZEROS if are_listed else LEASE_ID_DIGITS)


def find_similar_leases(word: str, live_leases: Collection[LeaseId]) -> tuple[LeaseId, ...]:
    """
    Return the live leases that the user may have meant by a mistyped ID, sorted.

    The word may have one extra, missing or wrong digit, or two adjacent digits swapped. It may also
    be the start or end of an ID, or a short decimal ID.
    """
    if not might_be_lease_id(word):
        return ()
    text = _digits_of(word)
    candidates = {
        int(correction, 16) for correction in _typo_corrections(text) if _HEX.fullmatch(correction)
    }
    if text.isdecimal():
        candidates.add(int(text))
    matches = {lease for lease in live_leases if lease in candidates}
    if len(text) < LEASE_ID_DIGITS:
        matches |= {lease for lease in live_leases if _starts_or_ends_with(lease, text)}
    return tuple(sorted(matches))


def complete_lease_id(word: str, leases: Iterable[LeaseId]) -> str | None:
    """
    Expand the last digits of a lease ID to the full ID.

    Returns None if no lease or several leases end in those digits, or if the word is already the
    full ID.
    """
    matches = [text for text in map(padded_hex_id, leases) if text.endswith(_digits_of(word))]
    return matches[0] if len(matches) == 1 and matches[0] != word else None


def _starts_or_ends_with(lease: LeaseId, text: str) -> bool:
    """Return whether a lease ID, padded or not, starts or ends with the text."""
    padded = padded_hex_id(lease)
    return padded.startswith(text) or padded.endswith(text) or f"{lease:x}".startswith(text)


def _typo_corrections(text: str) -> Iterator[str]:
    """Yield the strings that result from undoing one typo in the text."""
    # Replacing or swapping one of the counter digits would find a different lease, not the intended
    # one. That does not apply to text with a non-hex character, which must be a typo.
    counter_start = len(text) - (COUNTER_DIGITS if _HEX.fullmatch(text) else 0)
    for index in range(len(text) + 1):
        before, after = text[:index], text[index:]
        yield before + after[1:]  # remove an extra digit
        yield from (before + digit + after for digit in HEX_DIGITS)  # insert a missing one
        if index < counter_start:
            yield from (before + digit + after[1:] for digit in HEX_DIGITS)  # replace a wrong one
            yield before + after[1::-1] + after[2:]  # swap two neighbors
