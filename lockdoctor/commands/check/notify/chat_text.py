r"""
Escape lock names and other untrusted text, so that chat services do not interpret them.

Anyone who can write to etcd chooses lock names, and chat services act on mentions and links in a
message. apprise escapes them for some services only, and a webhook or Alertmanager passes our text
on to a chat that we cannot see. So every message is defused here, with the \xNN escapes that names
already use for unprintable bytes.
"""

import re

_ACTIVE_MARKUP = re.compile(
    r"""
      @(?=all|channel|everyone|here)    # calls everyone, in Discord even inside a word
    | (?<![a-z0-9])@(?=[\w*"\[])        # @user, Zulip's @**user**; an email address is no mention
    | <(?![a-z ]+>)                     # <!channel>, <@U1>, <url|text>, <at id=1>; not our <dir>
    | (?<=\])\(                         # [text](url), ![image](url)
    | `(?=``)                           # would end a code block
    """,
    re.VERBOSE | re.IGNORECASE | re.ASCII,
)
"""Matches the first character of a mention, a disguised link or a code fence."""

_STYLE_MARKUP = re.compile(r"[*_~|`\\\[$&]|:\w+:")
"""Matches text that Markdown would turn into emphasis, spoilers, math, entities or emoji."""


def defuse(text: str) -> str:
    """Escape mentions, disguised links and code fences, so that no chat service acts on them."""
    return _ACTIVE_MARKUP.sub(lambda match: f"\\x{ord(match[0]):02x}", text)


def inline_code(line: str) -> str:
    """Wrap a line in backticks if it contains markup, so that Markdown shows it literally."""
    return "`" + line.replace("`", r"\x60") + "`" if _STYLE_MARKUP.search(line) else line


def code_block(text: str) -> str:
    """Wrap text in a Markdown code block. Call `defuse` first, or the text could close it."""
    return f"```\n{text}\n```"


def is_harmless(text: str) -> bool:
    """
    Return whether `defuse` would leave a text unchanged.

    Callers omit a command that fails this test, because the escaped command would name a different
    lock.
    """
    return defuse(text) == text
