"""Log in to etcd, renew auth tokens, and attach them to requests."""

from functools import lru_cache
from typing import Any

import grpc.aio

from lockdoctor.errors import AccessDeniedError
from lockdoctor.etcd.connection.errors import is_auth_disabled, is_timeout
from lockdoctor.etcd.connection.member import Member
from lockdoctor.etcd.connection.settings import ConnectionSettings
from lockdoctor.etcd.protos import rpc

LEADER_REQUIRED = ("hasleader", "true")
"""Makes a member without a leader fail at once. Without this metadata, it takes 7s."""


class LoginTimeoutError(AccessDeniedError):
    """A member did not finish a login in time. Another member, or a later attempt, still may."""


class Authenticator:
    """Obtains and renews one user's auth token, by logging in or from a supplied token."""

    def __init__(self, settings: ConnectionSettings) -> None:
        """Read the supplied token, if there is one."""
        self.token = settings.token.read() if settings.token else None
        """The current token. None before the first login, or if etcd needs none."""
        self.has_credentials = settings.user is not None or settings.token is not None
        """Whether a user or a token is configured."""
        self._settings = settings

    async def renew(self, member: Member, refused: str | None) -> None:
        """
        Replace the rejected token `refused`. If authentication is disabled, none is needed.

        Raises:
            AccessDeniedError: etcd rejected the supplied token, and there is no newer one.
            LoginTimeoutError: The login took longer than the dial timeout.
            AioRpcError: The login failed.
        """
        if self._settings.token is not None:
            try:
                self.token = self._settings.token.read_again(refused=refused)
            except AccessDeniedError:
                if await self._is_auth_enabled(member):
                    raise
                self.token = None
            return
        try:
            response = await self._log_in(
                member, self._settings.user or "", self._settings.password or ""
            )
        except grpc.aio.AioRpcError as error:
            if is_timeout(error):
                # etcd checks passwords with bcrypt, which can take seconds on a busy member.
                raise LoginTimeoutError(
                    f"The login to etcd at {member.endpoint.text} timed out after"
                    f" {self._settings.dial_timeout_s:g}s. Use a longer --dial-timeout."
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
            request, timeout=self._settings.dial_timeout_s, metadata=[LEADER_REQUIRED]
        )


@lru_cache  # gRPC would convert a list in every lookup (see the CPU time in `make bench`)
def request_metadata(token: str | None) -> grpc.aio.Metadata:
    """Return the gRPC metadata for a request: the token, if any, and "require a leader"."""
    pairs = [LEADER_REQUIRED, ("token", token)] if token else [LEADER_REQUIRED]
    return grpc.aio.Metadata(*pairs)
