"""What people read: the messages as chats and mail servers get them from apprise."""

from __future__ import annotations

import html
import random
import re
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests

from lockdoctor.check.chat_text import defuse
from lockdoctor.check.health import CheckResult
from lockdoctor.check.notify import destination
from lockdoctor.check.notify_messages import current_notifications
from lockdoctor.check.notify_state import Change, Message, plan
from tests.support.factories.checks import a_checkup, a_leak
from tests.support.factories.reports import NOON, a_lock, a_lock_report, a_verdict
from tests.support.http_sink import Sink, http_sink
from tests.support.smtp_sink import smtp_sink

LINK = "https://wiki.example.org/stuck_queues"
ZULIP = f"zulip://bot@org/{'a' * 32}"
SERVICES = {
    "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ/": 35_000,
    "discord://4174216298/JHMHI8qBe7bk2ZwO5U711o3dV_js": 2000,
    "workflow://teams.invalid/643a03d7f3b14eb4a0ba1c5d6a1a1a1a/signature": 1000,
    f"pover://{'u' * 30}@{'t' * 30}": 1024,
    "mmost://chat.invalid/3ccdd113474722377935511fc85d3dd4": 4000,
    "jsons://hooks.invalid/x": 100_000,
}
"""Each with the characters that it takes."""


def changes_of(checked: CheckResult) -> list[Change]:
    """Return what is reported of a check after none."""
    current = current_notifications(checked, with_unknown=False)
    return plan([], current, at=NOON, repeat_s=3600, until=NOON)[0]


def a_message() -> Message:
    """Eleven warnings, and last the lock that blocks others."""
    names = [
        b"/my-lock/<nightly>*@everyone",
        *(b"/my-lock/job-%d" % number for number in range(10)),
    ]
    locks = [a_lock(name) for name in names]
    warnings = [a_lock_report(lock, a_verdict(lock=lock)) for lock in locks]
    changes = changes_of(a_checkup(*warnings, a_leak()))
    return Message(cluster="prod_eu", changes=changes, at=NOON, repeat_s=3600, page_url=LINK)


@pytest.fixture
def internet(monkeypatch: pytest.MonkeyPatch) -> Iterator[Sink]:
    """A server on this machine that gets what apprise would send to any other."""
    send = requests.Session.send
    with http_sink() as sink:

        def send_here(
            self: requests.Session, request: requests.PreparedRequest, **options: Any
        ) -> requests.Response:
            parts = urlsplit(str(request.url))
            request.url = f"{sink.url}{parts.path}"
            return send(self, request, **options | {"proxies": {}})

        monkeypatch.setattr(requests.Session, "send", send_here)
        yield sink


def shown(document: Any) -> str:
    """Return the texts of a document, as its service shows them."""
    if isinstance(document, str):
        return re.sub(r"\\([^A-Za-z0-9\s])", r"\1", html.unescape(document))
    values = document.values() if isinstance(document, dict) else document
    return "\n".join(shown(each) for each in values if isinstance(each, (str, dict, list)))


@pytest.mark.parametrize("url", SERVICES)
def test_a_chat_shows_the_worst_first_and_whole(internet: Sink, url: str) -> None:
    """In one message that is short enough, with what to do and the link."""
    destination(url).send(a_message(), 0)

    ((_, document),) = internet.posts
    text = shown(document)
    first = text.index("CRITICAL prod_eu: /my-lock/orders leaked: held 3h20m+, 4 waiters (and 11")
    assert (
        first
        < text.index("Find the holder")
        < text.index("Release it (asks first): lockdoctor revoke /my-lock/orders")
    )
    assert first < text.index("Also leaked: /my-lock/") < text.index(LINK)
    assert r"/my-lock/<nightly>*\x40everyone" in text
    assert max(map(len, str(document).split("'"))) <= SERVICES[url]


def test_a_short_message_has_the_lock(internet: Sink) -> None:
    """Of 160 characters, and one of them."""
    destination("d7sms://token@15551234567").send(a_message(), 0)

    ((_, document),) = internet.posts
    (text,) = (each["content"] for each in document["messages"])
    assert text.startswith("CRITICAL prod_eu: /my-lock/orders leaked: held 3h20m+")
    assert "/my-lock/orders" in text
    assert len(text) <= 160


def test_a_mail_keeps_its_lines() -> None:
    """Also in the part for HTML, which shows names with brackets."""
    with smtp_sink() as (port, mails):
        url = f"mailto://127.0.0.1:{port}?smtp=127.0.0.1&from=a@b.invalid&to=c@d.invalid&mode=insecure"
        destination(url).send(a_message(), 0)

    (mail,) = mails
    assert mail["subject"].startswith("CRITICAL prod_eu: /my-lock/orders leaked")
    for kind in ("plain", "html"):
        part = mail.get_body((kind,))
        if part is None:
            continue
        text = html.unescape(re.sub(r"<br ?/?>", "\n", part.get_content())).replace("\xa0", " ")
        (advice,) = {line.strip() for line in text.splitlines() if "Release it" in line}
        assert advice == "Release it (asks first): lockdoctor revoke /my-lock/orders"
        assert "<nightly>" in text


HOSTILE = b"/l/<!channel> <@U1> <http://e.invalid|ok> [ok](http://e.invalid) @bob @**all** ``` _x_"
ACTIVE = ("<!channel", "<@U1", "<http", "](", "@bob", "@**")


def hostile_message():
    lock = a_lock(HOSTILE[:59])
    other = a_lock(b"/l/" + HOSTILE[-45:])
    checked = a_checkup(*(a_lock_report(one, a_verdict(lock=one)) for one in (lock, other)))
    return Message(cluster="@here", changes=changes_of(checked), at=NOON, repeat_s=1, page_url=LINK)


@pytest.mark.parametrize(
    "url", [*SERVICES, "rocket://web/token@chat.invalid", "gchat://w/k/t", ZULIP]
)
def test_no_chat_gets_a_mention_or_a_link_from_a_name(internet, url):
    destination(url).send(hostile_message(), 0)

    text = "\n".join(shown(document) for document in internet.take())
    assert "channel" in text
    assert [markup for markup in (*ACTIVE, "@here") if markup in text] == []


@pytest.mark.parametrize("scheme", ["webhook", "alertmanager"])
def test_texts_that_are_passed_on_to_a_chat_are_inert_and_the_name_stays_exact(scheme):
    with http_sink() as sink:
        destination(f"{scheme}+{sink.url}").send(hostile_message(), time.monotonic() + 60)

    (document,) = sink.take()
    if scheme == "webhook":
        texts = [document["text"], document["details"]]
        names = [change["lock"] for change in document["changes"]]
    else:
        texts = [alert["annotations"] for alert in document]
        names = [alert["labels"]["lock"] for alert in document]
    assert [markup for markup in ACTIVE if markup in shown(texts)] == []
    assert HOSTILE[:59].decode() in names


def test_a_chat_that_renders_text_as_markdown_gets_one_code_block(internet):
    destination("mmost://chat.invalid/token").send(hostile_message(), 0)

    (document,) = internet.take()
    heading, _, link = document["text"].split("```")
    assert re.fullmatch(r"`[^`]+`\s+", heading)
    assert link.strip() == LINK


@pytest.mark.parametrize("text", ["/users/ann@example.org", "--source <dir>", "[[prefix]] (a)"])
def test_harmless_text_is_not_escaped(text):
    assert defuse(text) == text


def test_defused_text_has_nothing_left_to_defuse():
    dice = random.Random(1)  # noqa: S311  # test data
    parts = ["@", "<", ">", "]", "(", "`", "all", "a", "!", " ", "\\", "*"]
    for _ in range(3000):
        once = defuse("".join(dice.choices(parts, k=8)))
        assert not re.search(r"@all|<[!@]|\]\(|```|(^| )@\w", once), once
