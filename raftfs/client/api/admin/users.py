"""``fs.admin.users``, ``fs.admin.policies`` and ``fs.admin.service_accounts``."""

import builtins
from collections.abc import Iterable

from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import named_target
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


class Users[C](Namespace[C]):
    """Users: S3 keys whose permissions come from access policies."""

    @call
    async def set(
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
        return await self._write("PUT", named_target("users", name), body, User, timeout)

    @call
    async def show(self, name: str, *, timeout: float | None = None) -> User:
        """Return a user. Raises NotFound, Forbidden."""
        return await self._get(named_target("users", name), User, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[User]:
        """Return the users, sorted by name. Raises Forbidden without ``admin:/``."""
        return (await self._get("/v1/users", UserList, timeout)).users

    @call
    async def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete a user, and revoke its service accounts and sessions. Raises NotFound, Forbidden."""
        await self._delete(named_target("users", name), timeout)

    @call
    async def attach(self, user: str, policies: Iterable[str], *, timeout: float | None = None) -> builtins.list[str]:
        """Attach access policies to a user, and return those that it did not have yet. Raises NotFound, Forbidden."""
        return await self._change_attachments(user, build_model(AttachmentRequest, attach=_names(policies)), timeout)

    @call
    async def detach(self, user: str, policies: Iterable[str], *, timeout: float | None = None) -> builtins.list[str]:
        """Detach access policies from a user, and return those that it had. Raises NotFound, Forbidden."""
        return await self._change_attachments(user, build_model(AttachmentRequest, detach=_names(policies)), timeout)

    async def _change_attachments(
        self, user: str, body: AttachmentRequest, timeout: float | None
    ) -> builtins.list[str]:
        return (
            await self._write("POST", named_target("users", user) + "/policies", body, AttachmentResult, timeout)
        ).changed


class Policies[C](Namespace[C]):
    """Access policies, which are written as IAM policies."""

    @call
    async def set(self, name: str, document: str, *, timeout: float | None = None) -> AccessPolicy:
        """Create or replace an access policy from the JSON text of an IAM policy. The permissions of its users change
        immediately. Raises InvalidRequest if grants cannot represent it exactly, and Forbidden without ``admin:/``."""
        body = build_model(AccessPolicyRequest, document=document)
        return await self._write("PUT", named_target("access-policies", name), body, AccessPolicy, timeout)

    @call
    async def show(self, name: str, *, timeout: float | None = None) -> AccessPolicy:
        """Return an access policy. Raises NotFound, Forbidden."""
        return await self._get(named_target("access-policies", name), AccessPolicy, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[AccessPolicy]:
        """Return the access policies, including the built-in ones, sorted by name. Raises Forbidden."""
        return (await self._get("/v1/access-policies", AccessPolicyList, timeout)).policies

    @call
    async def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Delete an access policy. Raises Conflict while it is attached to a user, NotFound, Forbidden."""
        await self._delete(named_target("access-policies", name), timeout)


class ServiceAccounts[C](Namespace[C]):
    """Service accounts: S3 keys that belong to a user or token."""

    @call
    async def create(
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
        return await self._write("POST", "/v1/service-accounts", body, ServiceAccount, timeout)

    @call
    async def show(self, name: str, *, timeout: float | None = None) -> ServiceAccount:
        """Return a service account. Without ``admin:/``, only this client's own are found. Raises NotFound."""
        return await self._get(named_target("service-accounts", name), ServiceAccount, timeout)

    @call
    async def list(self, parent: str | None = None, *, timeout: float | None = None) -> builtins.list[ServiceAccount]:
        """Return the service accounts of ``parent`` or of everyone, sorted by name. Without ``admin:/``, only this
        client's own are returned."""
        return (await self._get("/v1/service-accounts", ServiceAccountList, timeout, parent=parent)).service_accounts

    @call
    async def set(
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
        return await self._write("PATCH", named_target("service-accounts", name), body, ServiceAccount, timeout)

    @call
    async def delete(self, name: str, *, timeout: float | None = None) -> None:
        """Revoke a service account, as its parent or with ``admin:/``. Raises NotFound, Forbidden."""
        await self._delete(named_target("service-accounts", name), timeout)


def _names(policies: Iterable[str]) -> list[str]:
    return [policies] if isinstance(policies, str) else list(policies)
