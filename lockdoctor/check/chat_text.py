r"""
Keep lock names and other untrusted text inert in chat messages.

Anyone who can write to etcd chooses lock names, and chat services act on mentions and links in a
message. apprise escapes them for some services only, and a webhook or Alertmanager passes our text
on to a chat that we cannot see. So every message is defused here, with the \xNN escapes that names
already use for unprintable bytes.
"""

from __future__ import annotations

import re

_ACTIVE = re.compile(
    r"""
      @(?=all|channel|everyone|here)    # calls everyone, in Discord even inside a word
    | (?<![a-z0-9])@(?=[\w*"\[])        # @user, Zulip's @**user**; an email address is no mention
    | <(?![a-z ]+>)                     # <!channel>, <@U1>, <url|text>, <at id=1>; not our <dir>
    | (?<=\])\(                         # [text](url), ![image](url)
    | `(?=``)                           # would end a code block
    """,
    re.VERBOSE | re.IGNORECASE | re.ASCII,
)

_STYLE = re.compile(r"[*_~|`\\\[$&]|:\w+:")
"""What Markdown chats would turn into emphasis, spoilers, math, entities or emoji."""


def defuse(text: str) -> str:
    """Return text in which no chat service finds a mention or a disguised link."""
    return _ACTIVE.sub(lambda match: f"\\x{ord(match[0]):02x}", text)


def inline_code(line: str) -> str:
    """Return a line that Markdown shows as it is: as code, if it contains any markup."""
    return "`" + line.replace("`", r"\x60") + "`" if _STYLE.search(line) else line


def code_block(text: str) -> str:
    """Return defused text as a Markdown code block."""
    return f"```\n{text}\n```"
