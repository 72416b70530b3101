"""
List the leased keys of unknown kind.

One of them may be the stuck lock that the user is looking for, and the user may not know its name.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from itertools import chain
from typing import NamedTuple

from lockdoctor.core.formatting import brief_name, count, lower_bound
from lockdoctor.core.report.findings import LockReport
from lockdoctor.core.report.report import Report
from lockdoctor.core.report.unknown_keys import (
    UnclassifiedKey,
    directory_of,
    list_ancestors,
    pick_key_to_declare,
)
from lockdoctor.output.messages.finding_steps import unknown_key_step
from lockdoctor.output.messages.steps import Step

MAX_KEYS = 6
"""
The maximum number of keys to name.

The rest are counted by directory, in at most half that many rows.
"""

MAX_SENTENCE_NAME_CHARS = 70
"""The maximum total length of the names in a note, so that it fits on two lines."""

TITLE = "Not judged, since they may be locks or registrations:"


class UnclassifiedList(NamedTuple):
    """The rows under `TITLE`, each a name with an age or a count, and at most one step."""

    rows: Sequence[tuple[str, str]]
    steps: Sequence[Step]


def list_unclassified(
    report: Report, max_keys: int, in_table: Sequence[LockReport]
) -> UnclassifiedList:
    """Name up to `max_keys` of the keys that have no row, and count the rest by directory."""
    named = _select_keys(report, max_keys, in_table)
    rows = [
        (brief_name(lock.name), lower_bound(age_s) if age_s >= 1 else "") for lock, age_s in named
    ]
    names = [key.lock.name for key in named] + [key.lock.name for key in in_table]
    rest = report.unclassified - Counter(directory_of(name) for name in names)
    for name, key_count in fold_directories(rest, max(1, max_keys // 2)):
        rows.append((name, count(key_count, "key")))
    # The keys in the table are more likely to be locks, and their note already has the step.
    if in_table:
        return UnclassifiedList(rows, ())
    # Do not pick a key as the example if this run saw short holds of it. Such a key cannot be the
    # stuck lock.
    busy = {past.lock for past in report.unknown_short_holds}
    locks = (key.lock for key in chain(named, *report.unclassified_keys))
    example = pick_key_to_declare(lock for lock in locks if lock.id not in busy)
    steps = [unknown_key_step(example, report, "one" if len(rows) > 1 else "it")] if example else []
    return UnclassifiedList(rows, steps)


def name_unclassified(report: Report, in_table: Sequence[LockReport]) -> str:
    """Name the unclassified keys in one sentence instead of a list; "" if all are in the table."""
    keys = _select_keys(report, MAX_KEYS, in_table)
    names = [brief_name(key.lock.name) for key in keys]
    while len(names) > 1 and len(", ".join(names)) > MAX_SENTENCE_NAME_CHARS:
        names.pop()
    more = report.unclassified.total() - len(in_table) - len(names)
    if not names:
        return (
            f"Not judged (kind unknown): {count(more, 'more leased key')} (--all)." if more else ""
        )
    rest = f" and {count(more, 'more leased key')} (--all)" if more else ""
    return f"Not judged (kind unknown): {', '.join(names)}{rest}."


def _select_keys(
    report: Report, max_keys: int, in_table: Sequence[LockReport]
) -> list[UnclassifiedKey]:
    """
    Choose the keys to name, preferring whole directories that fit within `max_keys`.

    A few arbitrary keys from a large directory, such as a service registry, would not help the
    user.
    """
    named: list[UnclassifiedKey] = []
    for keys in report.unclassified_keys:
        if len(named) + len(keys) <= max_keys:
            named += keys
    with_row = {key.lock.name for key in in_table}
    named = named or report.unclassified_keys[0][:max_keys]
    return [key for key in named if key.lock.name not in with_row]


def fold_directories(counts: Mapping[bytes, int], max_rows: int) -> list[tuple[str, int]]:
    """Return (directory, key count) rows, largest first, merging subdirectories until they fit."""
    folded = Counter(counts)
    for depth in (3, 2, 1):
        if len(folded) > max_rows:
            deeper, folded = folded, Counter()
            for directory, key_count in deeper.items():
                folded[list_ancestors(directory)[:depth][-1]] += key_count
    shown = folded.most_common(max_rows if len(folded) <= max_rows else max_rows - 1)
    rows = [(f"{brief_name(name)}*" if name else "(top level)", keys) for name, keys in shown]
    if others := len(folded) - len(shown):
        rows.append((f"({others:,} directories)", folded.total() - sum(keys for _, keys in shown)))
    return rows
