"""Notification text as chat services and mail servers receive it."""

import html
import random
import re
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

import pytest
import requests

from lockdoctor.commands.check.notify.chat_text import defuse
from lockdoctor.commands.check.notify.delivery import parse_destination
from tests.support.factories.checks import a_check_result
from tests.support.factories.notifications import LINK, PEOPLE, PROGRAM, Recipient, a_message
from tests.support.factories.reports import a_lock, a_lock_report, a_verdict
from tests.support.http_sink import Sink, http_sink
from tests.support.smtp_sink import smtp_sink

ROCKET_CHAT = "rocket://web/token@chat.invalid"
ZULIP = f"zulip://bot@org/{'a' * 32}"
SERVICES = {
    "slack://T1JJ3T3L2/A1BRTD4JD/TIiajkdnlazkcOXrIdevi7FQ/": 35_000,
    "discord://4174216298/JHMHI8qBe7bk2ZwO5U711o3dV_js": 2000,
    "workflow://teams.invalid/643a03d7f3b14eb4a0ba1c5d6a1a1a1a/signature": 1000,
    f"pover://{'u' * 30}@{'t' * 30}": 1024,
    "mmost://chat.invalid/3ccdd113474722377935511fc85d3dd4": 4000,
    "jsons://hooks.invalid/x": 100_000,
}
"""Maps each service URL to its maximum message length."""


@pytest.fixture
def internet(monkeypatch: pytest.MonkeyPatch) -> Iterator[Sink]:
    """Redirect every request that apprise sends to a local server."""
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


def displayed_text(document: Any) -> str:
    """Return the strings in a payload, unescaped as the service would display them."""
    if isinstance(document, str):
        return re.sub(r"\\([^A-Za-z0-9\s])", r"\1", html.unescape(document))
    values = document.values() if isinstance(document, dict) else document
    return "\n".join(
        displayed_text(value) for value in values if isinstance(value, (str, dict, list))
    )


@pytest.mark.parametrize("url", SERVICES)
def test_chat_message_leads_with_worst_finding_and_fits_service_limit(
    internet: Sink, url: str
) -> None:
    parse_destination(url).send(a_message(), 0)

    ((_, document),) = internet.posts
    text = displayed_text(document)
    first = text.index("CRITICAL on prod_eu: /my-lock/orders is leaked (new)")
    assert (
        first
        < text.index("Find the holder")
        < text.index("Free the lock (asks first): lockdoctor revoke /my-lock/orders")
    )
    assert first < text.index("/my-lock/job-*") < text.index(LINK)
    assert "job-* has 10 leaked" in text or "9 more of /my-lock/job-*" in text
    assert "lockdoctor revoke /my-lock/job-0" in text
    assert r"/my-lock/<nightly>*\x40everyone" in text
    assert max(map(len, str(document).split("'"))) <= SERVICES[url]


@pytest.mark.parametrize(
    "url",
    [
        ROCKET_CHAT,
        "gchat://w/k/t",
        f"wxteams://{'a' * 80}",
        "mmost://chat.invalid/token?format=markdown",
        *(f"{url}?format=markdown" for url in SERVICES if url.startswith(("slack", "discord"))),
        *SERVICES,
    ],
)
def test_command_arrives_without_escapes(internet: Sink, url: str) -> None:
    name = b"/jobs/nightly-export_v1.2"
    lock = a_lock(name)
    checked = a_check_result(a_lock_report(lock, a_verdict(lock=lock)))

    parse_destination(url).send(Recipient(PEOPLE, "prod").receive(checked), 0)

    (document,) = internet.take()
    assert f"lockdoctor revoke {name.decode()}" in str(document)
    assert "\\\\" not in str(document)


def test_sms_names_worst_lock_within_160_characters(internet: Sink) -> None:
    told = parse_destination("d7sms://token@15551234567").send(a_message(), 0)

    ((_, document),) = internet.posts
    (text,) = (message["content"] for message in document["messages"])
    assert text.startswith("CRITICAL on prod_eu: /my-lock/orders is leaked")
    assert len(told) == 1
    assert len(text) <= 160


def test_email_preserves_line_breaks_and_angle_brackets() -> None:
    with smtp_sink() as (port, mails):
        url = f"mailto://127.0.0.1:{port}?smtp=127.0.0.1&from=a@b.invalid&to=c@d.invalid&mode=insecure"
        parse_destination(url).send(a_message(), 0)

    (mail,) = mails
    assert mail["subject"].startswith("CRITICAL on prod_eu: /my-lock/orders is leaked")
    for kind in ("plain", "html"):
        part = mail.get_body((kind,))
        if part is None:
            continue
        text = html.unescape(re.sub(r"<br ?/?>", "\n", part.get_content())).replace("\xa0", " ")
        advice = next(line.strip() for line in text.splitlines() if "Free the lock" in line)
        assert advice == "Free the lock (asks first): lockdoctor revoke /my-lock/orders"
        assert "<nightly>" in text


HOSTILE = b"/l/<!channel> <@U1> <http://e.invalid|ok> [ok](http://e.invalid) @bob @**all** ``` _x_"
ACTIVE = ("<!channel", "<@U1", "<http", "](", "@bob", "@**")


def hostile_message(audience=PEOPLE):
    lock = a_lock(HOSTILE[:59])
    other = a_lock(b"/l/" + HOSTILE[-45:])
    checked = a_check_result(*(a_lock_report(one, a_verdict(lock=one)) for one in (lock, other)))
    return Recipient(audience, "@here").receive(checked)


@pytest.mark.parametrize("url", [*SERVICES, ROCKET_CHAT, "gchat://w/k/t", ZULIP])
def test_lock_name_cannot_inject_mention_or_link_into_chat(internet, url):
    parse_destination(url).send(hostile_message(), 0)

    text = "\n".join(displayed_text(document) for document in internet.take())
    assert "channel" in text
    assert [markup for markup in (*ACTIVE, "@here") if markup in text] == []


@pytest.mark.parametrize("scheme", ["webhook", "alertmanager"])
def test_webhook_text_is_escaped_but_lock_field_is_exact(scheme):
    with http_sink() as sink:
        parse_destination(f"{scheme}+{sink.url}").send(
            hostile_message(PROGRAM), time.monotonic() + 60
        )

    (document,) = sink.take()
    if scheme == "webhook":
        texts = [document["text"], document["details"], *(c["text"] for c in document["changes"])]
        names = [change["lock"] for change in document["changes"]]
    else:
        texts = [alert["annotations"] for alert in document]
        names = [alert["labels"]["lock"] for alert in document]
    assert [markup for markup in ACTIVE if markup in displayed_text(texts)] == []
    assert HOSTILE[:59].decode() in names


@pytest.mark.parametrize("url", ["mmost://chat.invalid/token", ROCKET_CHAT])
def test_markdown_chat_gets_single_code_block(internet, url):
    parse_destination(url).send(hostile_message(), 0)

    (document,) = internet.take()
    heading, _, link = document["text"].split("```")
    assert re.fullmatch(r"(# )?`[^`]+`\s+", heading)
    assert link.strip() == LINK


@pytest.mark.parametrize("text", ["/users/ann@example.org", "--source <dir>", "[[prefix]] (a)"])
def test_harmless_text_is_not_escaped(text):
    assert defuse(text) == text


def test_defused_text_contains_no_active_markup():
    rng = random.Random(1)  # noqa: S311  # test data
    parts = ["@", "<", ">", "]", "(", "`", "all", "a", "!", " ", "\\", "*"]
    for _ in range(3000):
        once = defuse("".join(rng.choices(parts, k=8)))
        assert not re.search(r"@all|<[!@]|\]\(|```|(^| )@\w", once), once
