"""Recovers the lines that a program wrote from the log of a container runtime, journald or CI."""

import json
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from io import StringIO

MAX_JOINED_CHARS = 1 << 20
"""The longest line that is reassembled from parts, in characters."""

_PAYLOAD_FIELDS = ("log", "MESSAGE", "Output", "textPayload")
"""Docker's json-file and Fluent Bit, `journalctl -o json`, `go test -json`, Cloud Logging."""

_PAYLOAD = re.compile('"(?:{})" ?:'.format("|".join(_PAYLOAD_FIELDS)))
_CRI = re.compile(r"\d{4}-\S+ (stdout|stderr) ([PF])(?: |$)")
_COLOR = re.compile(r"\x1b\[[0-9;]{0,40}[mK]")
_LINE = re.compile(r"[^\r\n]+")


def split_lines(text: str) -> Iterator[str]:
    """Yield the non-empty lines of a text, without making a list of them."""
    return (match[0] for match in _LINE.finditer(text))


def unwrap_log_lines(lines: Iterable[str]) -> Iterator[str]:
    """
    Yield the lines without JSON envelopes or colors, and with split lines joined.

    Plain prefixes such as timestamps stay. There are too many kinds to list, so the parsers
    ignore whatever precedes the text that they look for.
    """
    parts: dict[str, StringIO] = defaultdict(StringIO)
    for line in lines:
        stream, text, is_partial = _parse_record(line)
        if is_partial and parts[stream].tell() < MAX_JOINED_CHARS:
            parts[stream].write(text)
            continue
        if stream in parts:
            text = parts.pop(stream).getvalue() + text
        yield from _clean(text)
    for rest in parts.values():
        yield from _clean(rest.getvalue())


def _parse_record(line: str) -> tuple[str, str, bool]:
    """Return the stream and text of a log record, and whether the line continues in the next."""
    if " std" in line and (cri := _CRI.match(line)):
        return cri[1], line[cri.end() :].rstrip("\n"), cri[2] == "P"
    if '":' not in line or not _PAYLOAD.search(line):
        return "", line, False
    try:
        entry, _ = json.JSONDecoder().raw_decode(line, line.find("{"))
        text = next(entry[field] for field in _PAYLOAD_FIELDS if isinstance(entry.get(field), str))
    except ValueError, RecursionError, StopIteration, AttributeError:
        return "", line, False
    # Docker splits a line at 16 KiB, and only the last part ends in a newline.
    is_partial = (
        "log" in entry
        and not text.endswith("\n")
        and len(text.encode(errors="replace")) >= 16 << 10
    )
    return "stderr" if entry.get("stream") == "stderr" else "stdout", text, is_partial


def _clean(text: str) -> Iterable[str]:
    """Strip color codes and restore tabs, then split the text into lines."""
    if "\x1b" in text:
        text = _COLOR.sub("", text)
    text = text.replace("#011", "\t")  # rsyslog's escape for a tab
    return split_lines(text) if "\n" in text else (text,)
