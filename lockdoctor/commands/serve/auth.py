"""Access control for `serve`: basic auth, and a Host check against DNS rebinding."""

import asyncio
import base64
import hashlib
import hmac
import ipaddress
import re
import secrets
from collections.abc import Mapping, Sequence

import bcrypt
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from lockdoctor.commands.serve.public_url import PublicUrl, strip_public_path
from lockdoctor.commands.serve.web_config import WebConfig
from lockdoctor.errors import ConfigError

MAX_CACHED_PASSWORD_CHECKS = 100
"""How many password checks are cached; bcrypt takes about 100ms for each."""

MAX_PASSWORD_BYTES = 72
"""bcrypt ignores anything beyond this length."""

BCRYPT_COST = 10
"""The bcrypt work factor for new hashes, the same as in Prometheus' exporter-toolkit."""

DUMMY_HASH = "$2b$10$gqMRFBBYVKHLsNPo7MWzz.i0K/HBjSZv83v05dpvlQGxlW7CwV1lC"
"""Checked for unknown users, so that timing does not reveal which users exist."""

PROBE_PATHS = ("/-/healthy", "/-/ready")
"""The liveness and readiness probes. They need no password, and reveal nothing about locks."""

HAS_ACCESS = "lockdoctor.has_access"
"""The key in a request's ASGI scope of a function that says whether the client may still read."""


def hash_password(password: str) -> str:
    """
    Return the bcrypt hash of a password, for the --web-config file.

    Raises:
        ConfigError: The password is empty, or longer than bcrypt supports.
    """
    raw = password.encode(errors="surrogateescape")
    if not 0 < len(raw) <= MAX_PASSWORD_BYTES:
        raise ConfigError(f"The password is {len(raw)} bytes long. Use 1 to {MAX_PASSWORD_BYTES}.")
    return bcrypt.hashpw(raw, bcrypt.gensalt(BCRYPT_COST)).decode()


class AccessMiddleware:
    """
    ASGI middleware that decides who may read the pages.

    If users are configured, it requires basic auth. Otherwise, on a loopback address, it requires a
    known Host header, which blocks DNS rebinding. It also strips the path of a --public-url from
    requests, and adds the configured response headers.
    """

    def __init__(
        self, app: ASGIApp, web: WebConfig, urls: Sequence[PublicUrl], *, is_local: bool
    ) -> None:
        """
        Wrap an application.

        Args:
            web: The users, and the headers to add to responses. A reload replaces the attribute.
            urls: The URLs under which a reverse proxy serves the application.
            is_local: Whether the server listens on a loopback address.
        """
        self._urls = urls
        self.web = web
        self._app = app
        self._is_local = is_local
        self._secret = secrets.token_bytes(32)
        self._password_cache: dict[bytes, bool] = {}
        self._bcrypt_lock = asyncio.Lock()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Pass a request on to the application, or respond with a redirect, 401 or 403."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        send = self._with_headers(send)
        if stripped := strip_public_path(scope["path"], scope["raw_path"], self._urls):
            path, raw_path = stripped
            if not path:  # relative links need the trailing slash
                await _redirect_with_slash(scope)(scope, receive, send)
                return
            scope = {**scope, "path": path, "raw_path": raw_path}
        if scope["path"] in PROBE_PATHS:
            await self._app(scope, receive, send)
            return
        headers, users = Headers(scope=scope), self.web.users
        responder: ASGIApp = self._app
        user = None
        if users:
            user = await self._authenticate(headers.get("authorization", ""), users)
            if user is None:
                realm = {"WWW-Authenticate": 'Basic realm="lockdoctor", charset="UTF-8"'}
                responder = PlainTextResponse("Authentication required.\n", 401, realm)
        elif self._is_local:
            name = _host_name(headers.get("host", ""))
            if not (_is_local_name(name) or any(name == url.host for url in self._urls)):
                responder = PlainTextResponse(_unknown_host_message(name), 403)

        def has_access() -> bool:
            """Return whether the login, or the lack of one, still suffices after any reloads."""
            return not self.web.users if user is None else self.web.users.get(user) == users[user]

        # An event stream stays open for days, so it has to ask again before it sends more.
        await responder({**scope, HAS_ACCESS: has_access}, receive, send)

    def _with_headers(self, send: Send) -> Send:
        """Wrap an ASGI `send` so that it adds the configured headers to the response."""

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in self.web.headers.items():
                    headers.setdefault(name, value)
            await send(message)

        return send_with_headers

    async def _authenticate(self, authorization: str, users: Mapping[str, str]) -> str | None:
        """Return a valid header's user. An unknown user takes as long as a wrong password."""
        scheme, _, encoded = authorization.partition(" ")
        try:
            decoded = base64.b64decode(encoded, validate=True) if scheme.lower() == "basic" else b""
        except ValueError:  # not base64, or not even ASCII
            return None
        name, colon, password = decoded.partition(b":")
        if not colon or len(password) > MAX_PASSWORD_BYTES:
            return None
        user = name.decode(errors="replace")
        hashed = users.get(user, DUMMY_HASH).encode()
        # The cache is keyed by an HMAC, so that it holds no passwords. The key includes the hash,
        # so a reload that changes a password invalidates the old result.
        key = hmac.digest(self._secret, hashed + b"\0" + password, hashlib.sha256)
        if key not in self._password_cache:
            async with self._bcrypt_lock:
                # Another request may have verified the same password while this one waited.
                if key not in self._password_cache:
                    is_match = await asyncio.to_thread(_password_matches, password, hashed)
                    if len(self._password_cache) >= MAX_CACHED_PASSWORD_CHECKS:
                        self._password_cache.clear()
                    self._password_cache[key] = is_match
        return user if self._password_cache[key] and user in users else None


def _password_matches(password: bytes, hashed: bytes) -> bool:
    try:
        return bcrypt.checkpw(password, hashed)
    except ValueError:  # the hash in the file is damaged, or the password has a null byte
        return False


def _host_name(host: str) -> str:
    """Return the lowercase host name from a Host header, without its port or trailing dot."""
    name, _, port = host.rpartition(":")
    return (name if port.isdecimal() else host).rstrip(".").lower()


def _is_local_name(name: str) -> bool:
    """
    Return whether a Host header is `localhost` or an IP address.

    With DNS rebinding, a remote page points its own name at 127.0.0.1 and reads our responses
    through the user's browser. It cannot forge the Host header.
    """
    if name == "localhost":
        return True
    try:
        ipaddress.ip_address(name.removeprefix("[").removesuffix("]"))
    except ValueError:
        return False
    return True


def _unknown_host_message(name: str) -> str:
    """Return the 403 message for an unknown host, with the --public-url that would allow it."""
    # The name comes from the client, so repeat it only if it looks like a host name.
    url = f"https://{name}/" if re.fullmatch(r"[a-z0-9.-]{1,253}", name) else "URL"
    return (
        "This server only accepts localhost or an IP address as its host name.\n"
        f"Behind a proxy, start it with: lockdoctor serve --public-url {url}\n"
    )


def _redirect_with_slash(scope: Scope) -> Response:
    """Return a relative redirect that adds a trailing slash to the path, and keeps the query."""
    last_segment = scope["raw_path"].rpartition(b"/")[2]
    query = b"?" + scope["query_string"] if scope["query_string"] else b""
    return Response(
        status_code=308, headers={"Location": (last_segment + b"/" + query).decode("latin-1")}
    )
