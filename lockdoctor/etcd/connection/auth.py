"""Log in to etcd, renew auth tokens, and attach them to requests."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any

import grpc.aio

from lockdoctor.errors import AccessDeniedError, ConfigError
from lockdoctor.etcd.connection.errors import is_auth_disabled, is_timeout
from lockdoctor.etcd.connection.member import Member
from lockdoctor.etcd.connection.tls import PathName
from lockdoctor.etcd.protos import rpc
from lockdoctor.files.inputs import TOKEN, read_text

LEADER_REQUIRED = ("hasleader", "true")
"""Makes a member without a leader fail at once. Without this metadata, it takes 7s."""


class LoginTimeoutError(AccessDeniedError):
    """A member did not finish a login in time. Another member, or a later attempt, still may."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SuppliedToken:
    """An auth token that the user supplied: either directly, or in a file that may be rotated."""

    token: str = field(default="", repr=False)
    file: PathName | None = None

    def read(self) -> str:
        """
        Return the token, rereading its file if it has one.

        Raises:
            ConfigError: The file cannot be read, or the token is malformed.
        """
        source = "ETCDCTL_AUTH_JWT_TOKEN" if self.file is None else f"The token file {self.file}"
        token = self.token if self.file is None else read_text(self.file, TOKEN).rstrip("\n")
        if not token or not token.isascii() or not token.isprintable() or " " in token:
            # Do not quote the text: it could be a real token with one wrong character.
            raise ConfigError(
                f"{source} does not contain a valid token (one ASCII word). Set a new token."
            )
        return token

    def read_again(self, refused: str | None) -> str:
        """
        Return a newer token after etcd rejected `refused`.

        Raises:
            AccessDeniedError: There is no newer token.
        """
        reason = "it is invalid or expired, or users or roles have changed since it was issued"
        if self.file is None:
            raise AccessDeniedError(
                f"etcd rejected the token in ETCDCTL_AUTH_JWT_TOKEN: {reason}. Set a new token."
            )
        try:
            token = self.read()
        except ConfigError as error:
            raise AccessDeniedError(f"etcd rejected the auth token: {reason}. {error}") from error
        if token == refused:
            raise AccessDeniedError(
                f"etcd rejected the token in {self.file}: {reason}. Write a new token to the file."
            )
        return token


class Authenticator:
    """Obtains and renews one user's auth token, by logging in or from a supplied token."""

    def __init__(
        self,
        user: str | None,
        password: str | None,
        supplied_token: SuppliedToken | None,
        timeout_s: float,
    ) -> None:
        """Read the supplied token, if there is one."""
        self.token = supplied_token.read() if supplied_token else None
        """The current token. None before the first login, or if etcd needs none."""
        self.has_credentials = user is not None or supplied_token is not None
        """Whether a user or a token is configured."""
        self._user = user
        self._password = password
        self._supplied_token = supplied_token
        self._timeout_s = timeout_s

    async def renew(self, member: Member, refused: str | None) -> None:
        """
        Replace the rejected token `refused`. If authentication is disabled, none is needed.

        Raises:
            AccessDeniedError: etcd rejected the supplied token, and there is no newer one.
            LoginTimeoutError: The login took longer than the dial timeout.
            AioRpcError: The login failed.
        """
        if self._supplied_token is not None:
            try:
                self.token = self._supplied_token.read_again(refused=refused)
            except AccessDeniedError:
                if await self._is_auth_enabled(member):
                    raise
                self.token = None
            return
        try:
            response = await self._log_in(member, self._user or "", self._password or "")
        except grpc.aio.AioRpcError as error:
            if is_timeout(error):
                # etcd checks passwords with bcrypt, which can take seconds on a busy member.
                raise LoginTimeoutError(
                    f"The login to etcd at {member.endpoint.text} timed out after"
                    f" {self._timeout_s:g}s. Use a longer --dial-timeout."
                ) from error
            if not is_auth_disabled(error):
                raise
        else:
            self.token = response.token

    async def _is_auth_enabled(self, member: Member) -> bool:
        """
        Return whether authentication is enabled, by trying to log in with an empty name.

        Early releases of etcd 3.4 and 3.5 reject any token while authentication is disabled.

        Source: AuthInfoFromCtx in etcd's server/auth/store.go, 3.5.1 and 3.5.21.
        """
        try:
            await self._log_in(member, "", "")
        except grpc.aio.AioRpcError as error:
            return not is_auth_disabled(error)
        return True

    async def _log_in(self, member: Member, user: str, password: str) -> Any:
        request = rpc.AuthenticateRequest(name=user, password=password)
        return await member.auth.Authenticate(
            request, timeout=self._timeout_s, metadata=[LEADER_REQUIRED]
        )


def request_metadata(token: str | None) -> list[tuple[str, str]]:
    """Return the gRPC metadata for a request: the token, if any, and "require a leader"."""
    return [LEADER_REQUIRED, ("token", token)] if token else [LEADER_REQUIRED]
