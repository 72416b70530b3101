"""Deliver a message to a --notify URL: a webhook, Alertmanager, or a service via apprise."""

import json
import logging
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from urllib.parse import urlsplit

lazy import apprise  # an extra

from lockdoctor.commands.check.digest import digest
from lockdoctor.commands.check.health import Health
from lockdoctor.commands.check.notify.chat_text import defuse, inline_code
from lockdoctor.commands.check.notify.findings import Audience
from lockdoctor.commands.check.notify.messages import MAX_BODY_CHARS, format_chat, format_title
from lockdoctor.commands.check.notify.model import Alert, Message
from lockdoctor.commands.check.notify.payloads import alerts_json, webhook_json
from lockdoctor.core.formatting import shorten_middle
from lockdoctor.errors import (
    ConfigError,
    NotSentError,
    ProcessReadError,
    format_install_hint,
)
from lockdoctor.runtime.http_client import Address, Request, parse_address

USABLE_LENGTH_FRACTION = 0.9
"""The fraction of a service's length limit that we fill, leaving room for apprise's escapes."""

_APPRISE_TYPES = {
    Health.OK: "success",
    Health.WARNING: "warning",
    Health.UNKNOWN: "warning",
    Health.CRITICAL: "failure",
}
"""The apprise notification type for each status. It selects the message's color or sound."""

_RENDER_TEXT_AS_MARKDOWN = frozenset(
    {"NotifyDiscord", "NotifyGuilded", "NotifyMattermost", "NotifyRyver", "NotifyZulip"}
)
"""The apprise plugins that do not escape plain text, although their service renders Markdown."""

_RENDER_TITLE_AS_MARKDOWN = _RENDER_TEXT_AS_MARKDOWN - {"NotifyZulip"}
"""Elsewhere, a title that has a field of its own is plain text, such as a topic in Zulip."""


def _apprise_sender(url: str) -> tuple[str, Callable[[Message, float], Sequence[Alert]]]:
    """
    Set up a --notify URL with apprise, and return the service's name and a send function.

    Raises:
        ConfigError: apprise is not installed, or does not recognize the URL.
    """
    try:
        services = apprise.Apprise()
    except ImportError:
        raise ConfigError(
            "--notify needs apprise for URLs other than webhook+https:// and"
            f" alertmanager+https://. {format_install_hint('notify')}"
        ) from None
    logging.getLogger("apprise").disabled = True  # it would log URLs, which contain secrets
    if not services.add(url) or len(services) != 1:
        if url.startswith(("http://", "https://")):
            scheme = url.partition(":")[0]
            raise ConfigError(
                "Unknown service in a --notify URL. For your own webhook, write"
                f" webhook+{scheme}://HOST/PATH."
            )
        raise ConfigError("Unknown service in a --notify URL. See https://appriseit.com/services/.")
    target = services[0]
    if "overflow=" not in url:
        target.overflow_mode = apprise.OverflowMode.SPLIT

    plugin = type(target).__name__
    # For a service that takes only Markdown, apprise would put a backslash before each hyphen of a
    # plain text. Rocket.Chat shows those, and so breaks every command. A code block needs none.
    is_markdown = target.resolve_format(apprise.NotifyFormat.TEXT) == apprise.NotifyFormat.MARKDOWN
    needs_code_block = is_markdown or plugin in _RENDER_TEXT_AS_MARKDOWN

    def send(message: Message, _deadline: float) -> Sequence[Alert]:
        """Send once, without retrying: after a timeout the message may still have arrived."""
        max_body_chars = int(target.body_maxlen * USABLE_LENGTH_FRACTION)
        has_title = target.title_maxlen > 0  # otherwise apprise puts the title above the body
        title = defuse(format_title(message))
        heading = shorten_middle(title, (target.title_maxlen if has_title else max_body_chars) - 2)
        is_shortened = heading != title
        if needs_code_block and (not has_title or plugin in _RENDER_TITLE_AS_MARKDOWN):
            heading = inline_code(heading)
        max_body_chars -= 0 if has_title else len(heading) + 2
        _, details, included = format_chat(
            message,
            min(max_body_chars, MAX_BODY_CHARS),
            as_code=needs_code_block,
            with_title=is_shortened,
        )
        is_sent = services.notify(
            title=heading if details or plugin == "NotifyEmail" else "",  # a mail needs a subject
            body=details or heading,  # apprise refuses an empty body
            body_format=apprise.NotifyFormat.MARKDOWN if is_markdown else apprise.NotifyFormat.TEXT,
            notify_type=_APPRISE_TYPES[message.alerts[0].lead.severity],
        )
        if not is_sent:
            raise NotSentError("the service rejected the message. Check its URL")
        return included

    return str(target.service_name), send


REQUEST_TIMEOUT_S = 10.0
"""The timeout of one HTTP request."""

_RETRYABLE_STATUSES = frozenset({408, 429})
"""The 4xx statuses that are worth retrying: Request Timeout and Too Many Requests."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """A receiver of notifications, from one --notify URL."""

    name: str
    """The name to show in errors. It contains no secret from the URL."""
    id: str
    """A hash of the URL, under which the history records what was sent."""
    audience: Audience
    send: Callable[[Message, float], Sequence[Alert]] = field(repr=False)
    """
    Sends a message, and returns the alerts that fit into it.

    Webhooks and Alertmanager retry until the given time.monotonic() deadline. Raises NotSentError
    if the message was not accepted; the error's text contains no secret.
    """


def parse_destination(url: str) -> Destination:
    """
    Parse a --notify URL: a webhook, an Alertmanager, or any service that apprise supports.

    Raises:
        ConfigError: The URL is invalid, or needs apprise. The message never quotes the URL.
    """
    scheme, _, rest = url.partition("+")
    if scheme not in {"webhook", "alertmanager"}:
        name, send = _apprise_sender(url)
        people = Audience(is_people=True, wants_events=True)
        return Destination(name=name, id=digest(url.encode()), audience=people, send=send)
    try:
        address = parse_address(rest, "--notify")
    except ConfigError:
        raise ConfigError(
            f"Invalid --notify URL. Write it like {scheme}+https://HOST/PATH."
        ) from None
    is_alertmanager = scheme == "alertmanager"
    return Destination(
        name=f"{scheme} {urlsplit(address.display_url).netloc}",
        id=digest(url.encode()),
        audience=Audience(is_people=False, wants_events=True, wants_repeats=is_alertmanager),
        send=partial(_send_alerts if is_alertmanager else _send_webhook, address),
    )


def _send_webhook(address: Address, message: Message, deadline: float) -> Sequence[Alert]:
    _post_with_retries(address, webhook_json(message), deadline)
    return message.alerts


def _send_alerts(address: Address, message: Message, deadline: float) -> Sequence[Alert]:
    _post_with_retries(address.join_path("/api/v2/alerts"), alerts_json(message), deadline)
    return message.alerts


def _post_with_retries(address: Address, document: object, deadline: float) -> None:
    """
    POST a JSON document, retrying after 1, 2, 4, ... seconds until a monotonic deadline.

    Raises:
        NotSentError: The server rejected the request, or no attempt succeeded in time.
    """
    pause_s = 1.0
    while True:
        request = Request(
            url=address.url,
            authorization=address.authorization,
            data=json.dumps(document).encode(),
            content_type="application/json",
            until=min(deadline, time.monotonic() + REQUEST_TIMEOUT_S),
            use_proxy=True,
        )
        try:
            return request.send()
        except ProcessReadError as error:
            is_client_error = 400 <= (error.http_status or 0) < 500  # noqa: PLR2004
            is_final = is_client_error and error.http_status not in _RETRYABLE_STATUSES
            if is_final or time.monotonic() + pause_s >= deadline:
                raise NotSentError(str(error)) from None
        time.sleep(pause_s)
        pause_s *= 2
