"""On whose behalf the current task works, and the check of one of that caller's permissions."""

from collections.abc import Collection, Sequence
from contextvars import Context, ContextVar
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common import paths, permissions
from raftfs.common.contexts import fresh_context
from raftfs.errors import Forbidden
from raftfs.server.service import public_shares
from raftfs.server.service.required_actions import Need
from raftfs.server.state import commands
from raftfs.server.state.access import anonymous_writers
from raftfs.server.state.access.tokens import digest_grants
from raftfs.server.state.commands import Grant, Share, Token


class Caller(msgspec.Struct):
    """The client that sent a request, and its permissions. All paths are normalized."""

    name: str  # for messages and the audit log
    grants: Sequence[Grant]
    token: int = 0  # token id in the state; 0 for callers that have none, such as root tokens and members
    member: str = ""  # id of the cluster member whose certificate the caller presented; "" if none
    # the share through which the caller reads (current state only); None if its token grants the access
    share: Share | None = None
    public_read: public_shares.PublicRead | None = None  # the request that ``share`` allows, unless that is a link
    denials: public_shares.Denials = {}  # those that applied when ``public_read`` was admitted
    requests_per_s: int = 0
    # the paths that the request has accessed so far, in order; at most AUDIT_PATHS_MAX
    touched: dict[str, None] = msgspec.field(default_factory=dict)
    author: commands.Author | None = None  # only for callers without ``token``; the state knows the authors of tokens
    record: Token | None = None  # the stored token
    # for an anonymous writer, the bucket policy that decides its permissions; its ``grants`` are only an upper bound
    write_policy: Share | None = None
    is_trusted: bool = False  # only NODE and TRUSTED_CLIENT, to which no check, limit or audit applies
    is_confirmed: bool = False  # ``record`` was found valid and unchanged after a read barrier, or in the log
    assumed_digest: str | None = None  # its commands are rejected unless this is its ``grants_digest``

    def grants_digest(self) -> str:
        """Return the value of ``headers.GRANTS_DIGEST``, or "" for a caller with fixed roles."""
        token = self.record
        if token is None or not (token.has_changing_grants or any(map(permissions.is_restricted, token.grants))):
            return ""
        return f"{token.id}.{digest_grants(token.grants).hex()}"

    def confirm(self) -> None:
        if self.record is not None:  # the trusted callers are shared by all requests
            self.is_confirmed = True

    def record_path_for_audit(self, path: str) -> None:
        if not self.is_trusted and len(self.touched) < limits.AUDIT_PATHS_MAX:
            self.touched[path] = None

    def rate_limits(self) -> Collection[tuple[str, int]]:
        """Return (name, requests per second) of the caller's own rate limit, and of those that it shares with its
        ancestors."""
        rates = {(self.name, self.requests_per_s): None} if self.requests_per_s else {}
        for ancestor in () if self.record is None else self.record.lineage:
            if ancestor.requests_per_s:
                rates[ancestor.id, ancestor.requests_per_s] = None
        return rates

    def has_role(self, role: Need, path: str, *, is_directory: bool = False) -> bool:
        if self.is_trusted:
            return True
        grants = self.grants if self.write_policy is None else _anonymous_grants(self.write_policy, path)
        allowed = permissions.actions_at(grants, path, is_directory=is_directory)
        if isinstance(role, str):
            return permissions.actions_of(role) <= allowed
        return any(permissions.actions_of(option) <= allowed for option in role)

    def has_access_below(self, path: str) -> bool:
        """Return True if the caller has any grant at or below the path, or one whose wildcard stands for it."""
        return any(paths.is_inside(grant.prefix, path) or _expands_to(grant, path) for grant in self.grants)

    def require_role(self, role: Need, path: str, path_label: str = "") -> None:
        """Raise Forbidden unless the caller has ``role`` for the path. ``path_label`` replaces the path in the message
        when the caller did not supply the path and must not learn it."""
        self.record_path_for_audit(path)
        if self.has_role(role, path):
            return
        missing = role if isinstance(role, str) else role[0]
        if self.write_policy is not None:
            raise Forbidden(f"permission denied: the bucket policy does not allow {missing}", outcome="not_applied")
        kind = "permission"
        if not any(map(permissions.is_restricted, self.grants)):  # use the terms of the caller's own grants
            missing = permissions.smallest_role(missing)
            kind = "role"
        needed = f"the {kind} {missing} {path_label}" if path_label else f"{missing}:{path}"
        message = f"permission denied: this request requires {needed}"
        # S3 shows this message to any holder of a presigned URL, and MinIO's errors do not reveal a key's policies.
        if self.record is None or not self.record.has_changing_grants:
            granted = ", ".join(f"{one.role}:{one.prefix}" for one in self.grants) or "no permissions"
            message += f", but {self.name} has {granted}"
        raise Forbidden(message, outcome="not_applied")

    def require_role_because(self, reason: str, role: Need, path: str, advice: str, path_label: str = "") -> None:
        """Like ``require_role``, for a permission that the request needs only because of something stored."""
        try:
            self.require_role(role, path, path_label)
        except Forbidden as error:
            raise Forbidden(f"{error.detail}. The reason is that {reason}. {advice}", outcome="not_applied") from None


ALL_PERMISSIONS: Final = (Grant("admin", paths.ROOT),)

NODE: Final = Caller("this node", ALL_PERMISSIONS, is_trusted=True)
"""The caller of the node's own work."""
TRUSTED_CLIENT: Final = Caller("", ALL_PERMISSIONS, is_trusted=True)
"""Any client of a cluster without access control, unless it names an S3 key."""

_caller: Final[ContextVar[Caller | None]] = ContextVar("caller", default=None)


def current_caller() -> Caller:
    caller = _caller.get()
    if caller is None:  # no RaftfsError, which cleanup and retry loops would swallow
        raise RuntimeError("this task has no caller, so its permissions cannot be checked")
    return caller


def context_of(caller: Caller) -> Context:
    """Return the context for a new task that inherits nothing from the current request."""
    context = fresh_context()
    context.run(_caller.set, caller)
    return context


class CallerScope:
    """Sets the current caller. It is on every request's path, and a class is cheaper than ``contextmanager``."""

    __slots__ = ("_before", "_caller")

    def __init__(self, caller: Caller | None) -> None:
        self._caller = caller

    def __enter__(self) -> None:
        self._before = _caller.set(self._caller)

    def __exit__(self, *_: object) -> None:
        _caller.reset(self._before)


def _anonymous_grants(policy: Share, path: str) -> list[Grant]:
    grants = anonymous_writers.exact_grants(policy, path)
    if public_shares.is_key_denied(public_shares.denials_of([policy]), path):  # or a copy would reveal it
        return [grant for grant in grants if "get" not in permissions.actions_of(grant.role)]
    return grants


def _expands_to(grant: Grant, path: str) -> bool:
    if not (permissions.has_wildcard(grant) and permissions.applies_to(grant, path)):
        return False
    return paths.split(path)[0] == paths.split(grant.prefix)[0]
