"""The ``AsyncClient`` methods for access policies, users and service accounts."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from urllib.parse import quote

from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import Model
from raftfs.errors import NoSuchRoute, UpgradeUnfinished
from raftfs.models.users import (
    AccessPolicy,
    AccessPolicyList,
    AccessPolicyRequest,
    AttachmentRequest,
    AttachmentResult,
    ServiceAccount,
    ServiceAccountList,
    ServiceAccountPatch,
    ServiceAccountRequest,
    User,
    UserList,
    UserRequest,
)
from raftfs.models.validation import build_model


class UserMixin(BaseClientMixin):
    async def policy_set(self, name: str, document: str, *, timeout: float | None = None) -> AccessPolicy:
        """Create or replace an access policy from the JSON text of an IAM policy. The permissions of its users change
        immediately. Raises InvalidRequest if grants cannot represent it exactly, and Forbidden without ``admin:/``."""
        body = build_model(AccessPolicyRequest, document=document)
        return await self._fetch_users(json_request("PUT", _policy_path(name), body, timeout), AccessPolicy)

    async def policy(self, name: str, *, timeout: float | None = None) -> AccessPolicy:
        """Return an access policy. Raises NotFound, Forbidden."""
        return await self._fetch_users(Request("GET", _policy_path(name), timeout_s=timeout), AccessPolicy)

    async def policy_list(self, *, timeout: float | None = None) -> list[AccessPolicy]:
        """Return the access policies, including the built-in ones, sorted by name. Raises Forbidden."""
        request = Request("GET", "/v1/access-policies", timeout_s=timeout)
        return (await self._fetch_users(request, AccessPolicyList)).policies

    async def policy_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete an access policy. Raises Conflict while it is attached to a user, NotFound, Forbidden."""
        with _requiring_users():
            await self._send_delete(_policy_path(name), timeout)

    async def policy_attach(self, user: str, policies: Iterable[str], *, timeout: float | None = None) -> list[str]:
        """Attach access policies to a user, and return those that it did not have yet. Raises NotFound, Forbidden."""
        return await self._change_attachments(user, build_model(AttachmentRequest, attach=_names(policies)), timeout)

    async def policy_detach(self, user: str, policies: Iterable[str], *, timeout: float | None = None) -> list[str]:
        """Detach access policies from a user, and return those that it had. Raises NotFound, Forbidden."""
        return await self._change_attachments(user, build_model(AttachmentRequest, detach=_names(policies)), timeout)

    async def user_set(
        self,
        name: str,
        *,
        secret: str | None = None,
        enabled: bool | None = None,
        policies: Iterable[str] | None = None,
        timeout: float | None = None,
    ) -> User:
        """Create or change a user: an S3 key with the ID ``name``, whose permissions come from access policies.
        Arguments that are None change nothing.

        - ``secret``: its secret key, of 8 to 128 printable ASCII characters. Required for a new user.
        - ``enabled``: while it is False, the user and its service accounts and sessions are rejected.
        - ``policies``: the names of all policies that it is to have. A new user has none.

        Raises NotFound, AlreadyExists if another kind of token has this name, and Forbidden without ``admin:/``.
        """
        names = None if policies is None else _names(policies)
        body = build_model(UserRequest, secret=secret, enabled=enabled, policies=names)
        return await self._fetch_users(json_request("PUT", _user_path(name), body, timeout), User)

    async def user(self, name: str, *, timeout: float | None = None) -> User:
        """Return a user. Raises NotFound, Forbidden."""
        return await self._fetch_users(Request("GET", _user_path(name), timeout_s=timeout), User)

    async def user_list(self, *, timeout: float | None = None) -> list[User]:
        """Return the users, sorted by name. Raises Forbidden without ``admin:/``."""
        return (await self._fetch_users(Request("GET", "/v1/users", timeout_s=timeout), UserList)).users

    async def user_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a user, and revoke its service accounts and sessions. Raises NotFound, Forbidden."""
        with _requiring_users():
            await self._send_delete(_user_path(name), timeout)

    async def service_account_create(
        self,
        name: str,
        secret: str,
        *,
        parent: str | None = None,
        policy: str | None = None,
        label: str = "",
        description: str = "",
        expires_s: float | None = None,
        timeout: float | None = None,
    ) -> ServiceAccount:
        """Create an S3 key that never has more permissions than its parent, and is revoked with it.

        - ``parent``: the name of a user or another token. The default is this client's; any other requires ``admin:/``.
        - ``policy``: the JSON text of an IAM policy that restricts the key further.
        - ``label``, ``description``: free text, for people.
        - ``expires_s``: its lifetime in seconds.

        Raises AlreadyExists, NotFound, InvalidRequest, Forbidden.
        """
        body = build_model(
            ServiceAccountRequest,
            name=name,
            secret=secret,
            parent=parent,
            policy=policy,
            label=label,
            description=description,
            expires_s=expires_s,
        )
        return await self._fetch_users(json_request("POST", "/v1/service-accounts", body, timeout), ServiceAccount)

    async def service_account(self, name: str, *, timeout: float | None = None) -> ServiceAccount:
        """Return a service account. Without ``admin:/``, only this client's own are found. Raises NotFound."""
        return await self._fetch_users(Request("GET", _account_path(name), timeout_s=timeout), ServiceAccount)

    async def service_account_list(
        self, parent: str | None = None, *, timeout: float | None = None
    ) -> list[ServiceAccount]:
        """Return the service accounts of ``parent`` or of everyone, sorted by name. Without ``admin:/``, only this
        client's own are returned."""
        query = {} if parent is None else {"parent": parent}
        request = Request("GET", "/v1/service-accounts", query=query, timeout_s=timeout)
        return (await self._fetch_users(request, ServiceAccountList)).service_accounts

    async def service_account_update(
        self,
        name: str,
        *,
        secret: str | None = None,
        policy: str | None = None,
        enabled: bool | None = None,
        label: str | None = None,
        description: str | None = None,
        timeout: float | None = None,
    ) -> ServiceAccount:
        """Change a service account, as its parent or with ``admin:/``. Arguments that are None change nothing. An empty
        ``policy`` gives it all of its parent's permissions. Raises NotFound, InvalidRequest, Forbidden."""
        body = build_model(
            ServiceAccountPatch, secret=secret, policy=policy, enabled=enabled, label=label, description=description
        )
        return await self._fetch_users(json_request("PATCH", _account_path(name), body, timeout), ServiceAccount)

    async def service_account_delete(self, name: str, *, timeout: float | None = None) -> None:
        """Revoke a service account, as its parent or with ``admin:/``. Raises NotFound, Forbidden."""
        with _requiring_users():
            await self._send_delete(_account_path(name), timeout)

    async def _change_attachments(self, user: str, body: AttachmentRequest, timeout: float | None) -> list[str]:
        request = json_request("POST", f"{_user_path(user)}/policies", body, timeout)
        return (await self._fetch_users(request, AttachmentResult)).changed

    async def _fetch_users(self, request: Request, model: type[Model]) -> Model:
        with _requiring_users():
            return await self._fetch_json(request, model)


@contextmanager
def _requiring_users() -> Iterator[None]:
    try:
        yield
    except NoSuchRoute:
        detail = "users and access policies require a newer release of raftfs on all members and frontends"
        raise UpgradeUnfinished(detail, outcome="not_applied") from None


def _names(policies: Iterable[str]) -> list[str]:
    return [policies] if isinstance(policies, str) else list(policies)


def _policy_path(name: str) -> str:
    return f"/v1/access-policies/{quote(name, safe='')}"


def _user_path(name: str) -> str:
    return f"/v1/users/{quote(name, safe='')}"


def _account_path(name: str) -> str:
    return f"/v1/service-accounts/{quote(name, safe='')}"
