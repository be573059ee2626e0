"""Authentication and authorization: identifies the caller of a request and checks its permissions.

The HTTP layer handles each request inside ``AccessControl.acting_as``, which stores the caller in a context variable.
Reads check permissions at the read barrier. Commands are looked up in ``AccessControl._required_permissions``; an
unlisted command requires an administrator. Work without a caller is the node's own and is unrestricted.

A token's validity, and its permissions if those can change, are checked against an up-to-date state
(docs/design/security.md).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import ContextVar
from typing import Final, TypeVar

import msgspec

from raftfs import buckets, limits, paths, permissions
from raftfs.errors import (
    Forbidden,
    InvalidPath,
    NotADirectory,
    NotFound,
    Pruned,
    RaftfsError,
    Unauthorized,
    Unavailable,
)
from raftfs.http.rate_limits import RateLimiter
from raftfs.net.tokens import HOLD_PREFIX
from raftfs.revisions import StoreRevision
from raftfs.server.service import public_shares, required_actions
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.required_actions import Need
from raftfs.server.service.workers import DatabaseReaderThread
from raftfs.server.state import Lease, Reader, Share, Snapshot, Stat, Token, commands
from raftfs.server.state.access import anonymous_writers
from raftfs.server.state.access.tokens import may_revoke_as_owner
from raftfs.server.state.commands import Command, Grant
from raftfs.server.state.files.standby import FORGET_ADVICE, read_only_reason

T = TypeVar("T")
_Permission = tuple[Need, str] | tuple[Need, str, str]
"""The arguments of ``Caller.require_role``: a need, a path and, optionally, a label that hides the path in errors."""
_UPLOAD_PATH_LABEL: Final = "at the upload's destination"
_REVOKED: Final = "the token or certificate was revoked, or has expired"
_TOKENS_CACHED_MAX: Final = 1024
ALL_PERMISSIONS: Final = (Grant("admin", paths.ROOT),)


class Caller(msgspec.Struct):
    """The client that sent a request, and its permissions. All paths are normalized."""

    name: str  # for messages and the audit log
    grants: Sequence[Grant]
    token: int = 0  # token id in the state; 0 for callers that have none, such as root tokens and members
    member: str = ""  # id of the cluster member whose certificate the caller presented; "" if none
    # the share through which the caller reads (current state only); None if its token grants the access
    share: Share | None = None
    public_read: public_shares.PublicRead | None = None  # the request that ``share`` allows, unless that is a link
    requests_per_s: int = 0
    # the paths that the request has accessed so far, in order; at most AUDIT_PATHS_MAX
    touched: dict[str, None] = msgspec.field(default_factory=dict)
    author: commands.Author | None = None  # only for callers without ``token``; the state knows the authors of tokens
    record: Token | None = None  # the stored token
    # for an anonymous writer, the bucket policy that decides its permissions; its ``grants`` are only an upper bound
    write_policy: Share | None = None

    def record_path_for_audit(self, path: str) -> None:
        if len(self.touched) < limits.AUDIT_PATHS_MAX:
            self.touched[path] = None

    def has_role(self, role: Need, path: str, *, is_directory: bool = False) -> bool:
        grants = self.grants if self.write_policy is None else anonymous_writers.exact_grants(self.write_policy, path)
        allowed = permissions.actions_at(grants, path, is_directory=is_directory)
        if isinstance(role, str):
            return permissions.actions_of(role) <= allowed
        return any(permissions.actions_of(option) <= allowed for option in role)

    def has_access_below(self, path: str) -> bool:
        """Return True if the caller has any grant at or below the path."""
        return any(paths.is_inside(grant.prefix, path) for grant in self.grants)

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
        granted = ", ".join(f"{one.role}:{one.prefix}" for one in self.grants) or "no permissions"
        raise Forbidden(
            f"permission denied: this request requires {needed}, but {self.name} has {granted}", outcome="not_applied"
        )


_caller: ContextVar[Caller | None] = ContextVar("caller", default=None)


def current_caller() -> Caller | None:
    """Return the current task's caller; None for the node's own work, or if authentication is disabled."""
    return _caller.get()


def require_role(role: Need, path: str) -> None:
    caller = _caller.get()
    if caller is not None:
        caller.require_role(role, path)


def has_role(role: Need, path: str) -> bool:
    caller = _caller.get()
    return caller is None or caller.has_role(role, path)


def require_upload_access(path: str) -> None:
    """Raise Forbidden unless the current caller can use an upload to this path, which the message does not reveal."""
    caller = _caller.get()
    if caller is not None:
        caller.require_role(required_actions.ABORT_UPLOAD, path, _UPLOAD_PATH_LABEL)


def require_upload_lease_access(name: str) -> None:
    """Raise Forbidden unless the current caller can use the lease that fences an upload, which another client may have
    started. The message does not reveal the lease's name."""
    caller = _caller.get()
    if caller is not None:
        caller.require_role("lock", name, "for the lease under which the upload was started")


def is_share_visitor() -> bool:
    """Return True if the current caller has read access only through a share, which exposes no history."""
    caller = _caller.get()
    return caller is not None and caller.share is not None


def require_history_access() -> None:
    if is_share_visitor():
        raise Forbidden("a share gives access only to the current state: reading earlier revisions requires a token")


def require_revision_access(reader: Reader, path: str, revision: StoreRevision) -> None:
    """Raise Forbidden if the caller reads through a share and the path had another version at ``revision``. The current
    version is allowed, because a client that resumes a download sends the revision at which it started."""
    if not is_share_visitor():
        return
    now, then = reader.stat(path), reader.stat(path, revision)
    if now is None or then is None or (now.inode, now.revision) != (then.inode, then.revision):
        require_history_access()


def require_version_access(reader: Reader, found: Stat, needed: Need) -> None:
    """Raise Forbidden if a version that was looked up at a revision is not the current one, and the caller lacks
    ``needed``. Clients also name a revision to read consistently, or to resume a download."""
    if has_role(needed, found.path):
        return
    with suppress(NotADirectory):
        current = reader.stat(found.path)
        if current is not None and (current.inode, current.revision) == (found.inode, found.revision):
            return
    require_role(needed, found.path)


def require_stat_access(path: str, *, is_past: bool) -> bool:
    """Raise Forbidden unless the current caller can look up the path. Return True if it can see only a directory there,
    because that leads to its grants or it may write into it."""
    caller = _caller.get()
    if caller is None:
        return False
    if caller.has_role(required_actions.STAT, path) or (is_past and caller.has_role(required_actions.PAST_STAT, path)):
        caller.record_path_for_audit(path)
        return False
    if not caller.has_access_below(path) and not caller.has_role(required_actions.EXISTENCE, path):
        caller.require_role(required_actions.STAT, path)
    caller.record_path_for_audit(path)
    return True


def require_listing_access(path: str, prefix: str) -> None:
    """Raise Forbidden if the caller reads through a share that hides the directory's names with this prefix."""
    caller = _caller.get()
    if caller is not None and caller.share is not None and not public_shares.allows_listing(caller.share, path, prefix):
        raise Forbidden(f"{path} is not publicly listable: only single files can be read without a token")


def can_list(path: str) -> bool:
    """Return False if the caller reads through a share that hides the directory's names."""
    caller = _caller.get()
    return caller is None or caller.share is None or public_shares.allows_listing(caller.share, path)


def require_visible_entry(reader: Reader, path: str) -> None:
    """Raise NotFound if the caller reads through a share that hides the entry. A directory that cannot be listed looks
    like a missing path, so that its name cannot be confirmed by guessing."""
    caller = _caller.get()
    if caller is None or (share := caller.share) is None or public_shares.is_unrestricted(share):
        return
    if public_shares.stands_for_version(share):  # ``require_valid_credentials`` checks the entry itself
        return
    with suppress(NotADirectory):
        if (found := reader.stat(path)) is not None:
            if (public_shares.allows_listing if found.is_directory else public_shares.allows_reading)(share, path):
                return
            if path == share.path:
                require_listing_access(path, "")
    raise NotFound(f"{path} does not exist")


def readable_roots(needed: Need = "reader") -> list[str]:
    """Return the topmost paths at which the current caller has ``needed``. None of them is inside another."""
    caller = _caller.get()
    if caller is None:
        return [paths.ROOT]
    prefixes = {
        grant.prefix
        for grant in caller.grants
        if not permissions.is_restricted(grant) or caller.has_role(needed, grant.prefix, is_directory=True)
    }
    return [one for one in prefixes if prefixes.isdisjoint(paths.ancestors(one))]


def readable_subtrees(path: str, needed: Need = "reader") -> list[str]:
    """Return the subtrees of a normalized path in which the current caller has ``needed``, which the reader role must
    include, or [] if it has that for the whole path. Above these subtrees, the caller sees only their ancestor
    directories. Raise Forbidden if there are none."""
    caller = _caller.get()
    if caller is None:
        return []
    if caller.has_role(needed, path):
        caller.record_path_for_audit(path)
        return []
    tops = [top for top in readable_roots(needed) if paths.is_inside(top, path)]
    if not tops:
        caller.require_role(needed, path)
    caller.record_path_for_audit(path)
    return tops


def visible_snapshots(reader: Reader) -> list[Snapshot]:
    """Return the snapshots that contain anything that the current caller can read. The temporary snapshots of backups
    are visible only to readers of the whole tree."""
    found = reader.snapshots()
    if has_role("reader", paths.ROOT):
        return found
    tops = readable_roots("list-versions")
    return [
        one
        for one in found
        if not (one.name.startswith(HOLD_PREFIX) and one.expires_at_ms is not None)
        and any(_path_may_have_existed(reader, top, StoreRevision(one.revision)) for top in tops)
    ]


def visible_leases(now_ms: int, reader: Reader) -> list[Lease]:
    return [one for one in reader.leases(now_ms) if has_role(("list", "lock"), one.name)]


def revocable_shares(token: str | None, now_ms: int, reader: Reader) -> list[Share]:
    """Return the shares that the current caller may revoke; with ``token``, only that token's shares."""
    with reader.transaction():
        found = reader.shares(now_ms)
        if token is not None:
            created = {share.id for share in reader.shares_created_by_token(token)}
            found = [share for share in found if share.id in created]
    found.sort(key=lambda share: (share.path, share.created_ms))  # the ids of imported shares are in no order
    return [share for share in found if has_role("publish", share.path)]


def revocable_tokens(reader: Reader) -> list[Token]:
    return [one for one in reader.tokens() if all(has_role(*needed) for needed in _permissions_to_grant(one.grants))]


def _path_may_have_existed(reader: Reader, path: str, revision: StoreRevision) -> bool:
    try:
        return reader.stat(path, revision) is not None
    except Pruned:
        return True


class AccessControl:
    """``tokens_version`` returns a number that changes after each commit that may have changed a token."""

    def __init__(
        self, context: ServiceContext, list_thread: DatabaseReaderThread, tokens_version: Callable[[], int]
    ) -> None:
        self._reader, self._consensus, self._clock = context.reader, context.consensus, context.clock
        self._list_thread = list_thread
        self._rates = RateLimiter(limits.TOKENS_MAX)
        self.token_uses: dict[int, int] = {}  # token id → time of its last use; see ``TokenUseTracker``
        # cache of tokens by digest, valid while ``tokens_version`` returns ``_cached_version``
        self._tokens: dict[bytes, Token] = {}
        self._tokens_version, self._cached_version = tokens_version, 0

    @contextmanager
    def acting_as(self, caller: Caller, *, counted: bool = True) -> Iterator[None]:
        """Run the ``with`` block as the caller. If ``counted``, apply the caller's rate limit (TooManyRequests)."""
        self.note_use(caller)
        if counted:
            self._count_request(caller)
        before = _caller.set(caller)
        try:
            yield
        finally:
            _caller.reset(before)

    def _count_request(self, caller: Caller) -> None:
        """Apply the caller's own rate limit, and those that it shares with its ancestors."""
        rates = {(caller.name, caller.requests_per_s): None} if caller.requests_per_s else {}
        for ancestor in () if caller.record is None else caller.record.lineage:
            if ancestor.requests_per_s:
                rates[ancestor.id, ancestor.requests_per_s] = None
        for name, per_s in rates:
            self._rates.take((name, per_s), name, per_s, self._clock.monotonic())

    def note_use(self, caller: Caller | None) -> None:
        if caller is not None and caller.token:
            self.token_uses[caller.token] = self._consensus.clocks.cached_time_ms()

    async def authenticate(self, *, digest: bytes | None = None, name: str | None = None, timeout_s: float) -> Caller:
        """Return the caller for the SHA-256 digest of a token, or for the name of a certificate. Raise Unauthorized, or
        Unavailable if the token is unknown here and no quorum can confirm that it was not just created."""
        found = await self._find_or_retry_after_barrier(
            lambda: self._find_valid_token(digest, name), timeout_s, "your token or certificate"
        )
        if found is None:
            what = "the token" if digest is not None else f"a certificate for {name!r}"
            raise Unauthorized(f"{what} is unknown, was revoked, or has expired")
        return _caller_from_token(found)

    def find_caller(self, digest: bytes) -> Caller | None:
        """Return the caller for the SHA-256 digest of a token; None if this node does not know the token."""
        found = self._find_valid_token(digest, None)
        return None if found is None else _caller_from_token(found)

    async def find_share_link(self, digest: bytes, timeout_s: float) -> Share | None:
        """Return the valid share whose link secret has this SHA-256 digest, or None. Raise Unavailable if the share is
        unknown here and no quorum can confirm that it was not just created."""
        return await self._find_or_retry_after_barrier(
            lambda: self._share_if_valid(self._reader.share(digest=digest)), timeout_s, "this share link"
        )

    async def caller_with_public_access(
        self, read: public_shares.PublicRead, caller: Caller | None, timeout_s: float, *, needs_quorum: bool
    ) -> Caller | None:
        """Return the caller (None: anonymous), with read access to the path added if the read is public.
        With ``needs_quorum``, raise Unavailable or DeadlineExceeded instead of overlooking a share that may be new."""
        try:
            path = paths.normalize(read.path)
        except InvalidPath:
            return caller
        needed = "get" if read.listing_prefix is None else "list"
        if caller is not None and caller.has_role(needed, path):
            return caller
        read = read._replace(path=path)
        share = await self._find_public_access(read)
        if caller is not None and caller.has_access_below(path):
            if share is not None and not public_shares.allows_listing(share, path):
                return caller  # the share would hide the directories that lead to the caller's own paths
        elif share is None:
            # The share may be new, so catch up before the request is rejected.
            try:
                await self._consensus.barrier(timeout_s=min(timeout_s, limits.TOKEN_ASK_S_MAX))
            except RaftfsError:
                if needs_quorum:
                    raise
            share = await self._find_public_access(read)
        if share is None:
            return caller
        grant = Grant("reader", share.path if public_shares.is_unrestricted(share) else path)
        if caller is None:
            return Caller("everybody", [grant], share=share, public_read=read)
        return msgspec.structs.replace(caller, grants=[*caller.grants, grant], share=share, public_read=read)

    async def _find_public_access(self, read: public_shares.PublicRead) -> Share | None:
        now_ms = self._consensus.clocks.time_ms()
        if read.lists_root and self._reader.public_shares(read.path, now_ms):
            return await self._list_thread.call(lambda reader: public_shares.find_public_access(reader, read, now_ms))
        return public_shares.find_public_access(self._reader, read, now_ms)

    async def acting_as_anonymous(
        self, read: public_shares.PublicRead, timeout_s: float
    ) -> AbstractContextManager[None]:
        """Return a context manager that allows only public reads. Raise Forbidden if the path is not public."""
        found, requester = await self.caller_with_public_access(read, None, timeout_s, needs_quorum=True), _caller.get()
        if found is None:
            raise Forbidden(f"{read.path} is not publicly readable")
        if requester is not None:
            found.touched = requester.touched
        return self.acting_as(found)

    async def anonymous_writer(self, bucket: str, timeout_s: float) -> Caller:
        """Return the caller for a client without credentials. Raise Forbidden unless the bucket at this path has a
        policy in effect that allows writes. Also raises Unavailable and DeadlineExceeded."""
        await self._consensus.barrier(timeout_s=timeout_s)
        for share in self._reader.public_shares(bucket, self._consensus.clocks.time_ms()):
            if share.policy is None or not share.policy.writable:
                continue
            token = self._reader.run_query(anonymous_writers.load_anonymous_token, anonymous_writers.token_of(share))
            if token is not None:
                return Caller(token.name, token.grants, token.id, write_policy=share)
            if not self._reader.run_query(anonymous_writers.are_writes_allowed):
                raise Forbidden(anonymous_writers.NOT_ALLOWED, outcome="not_applied")
        raise Forbidden(f"{bucket} is not publicly writable", outcome="not_applied")

    def _share_if_valid(self, share: Share | None) -> Share | None:
        now_ms = self._consensus.clocks.time_ms()
        return share if share is not None and self._reader.is_share_valid(share, now_ms) else None

    @property
    def member_ids(self) -> frozenset[str]:
        return self._consensus.configuration.ids

    async def require_valid_caller(self, timeout_s: float) -> None:
        """Raise Unauthorized unless the current caller's token or membership is valid after a read barrier. For
        requests that neither pass ``ReadGate`` nor propose a command. Also raises Unavailable and DeadlineExceeded."""
        await self._consensus.barrier(timeout_s=timeout_s)
        await self.require_root_still_public()
        self.require_valid_credentials(self._reader)

    async def require_root_still_public(self) -> None:
        """Raise Unauthorized if the caller lists the root through a public share that a bucket now suspends."""
        caller = _caller.get()
        if caller is not None and caller.public_read is not None and caller.public_read.lists_root:
            await self._list_thread.call(lambda reader: self.require_valid_credentials(reader, caller))

    async def _find_or_retry_after_barrier(self, find: Callable[[], T | None], timeout_s: float, what: str) -> T | None:
        """Return the result of ``find``. If it is None, apply all committed entries and try once more. Raise
        Unavailable, with ``what`` in the message, if the read barrier fails."""
        if (found := find()) is not None:
            return found
        try:
            await self._consensus.barrier(timeout_s=min(timeout_s, limits.TOKEN_ASK_S_MAX))
        except RaftfsError as error:
            raise Unavailable(
                f"this node does not recognize {what}, and cannot check with the leader whether it was just created: "
                f"{error.detail}",
                outcome="not_applied",
                retry_after_s=1.0,
            ) from None
        return find()

    def _find_valid_token(self, digest: bytes | None, name: str | None) -> Token | None:
        found = self._reader.token(name=name) if digest is None else self._cached_token(digest)
        # A name identifies only a certificate, never a secret token.
        if found is None or (digest is None and found.digest is not None):
            return None
        if found.expires_at_ms is not None and found.expires_at_ms <= self._consensus.clocks.time_ms():
            return None
        if found.has_changing_grants and not self._reader.is_token_valid(found.id, self._consensus.clocks.time_ms()):
            return None
        return found

    def _cached_token(self, digest: bytes) -> Token | None:
        version = self._tokens_version()
        if version != self._cached_version or len(self._tokens) >= _TOKENS_CACHED_MAX:
            self._tokens, self._cached_version = {}, version
        found = self._tokens.get(digest) or self._reader.token(digest=digest)
        if found is not None:
            self._tokens[digest] = found
        return found

    def require_valid_credentials(self, reader: Reader, caller: Caller | None = None) -> None:
        """Raise Unauthorized if the caller's token, share or membership is no longer valid in the state of ``reader``.
        ``caller`` defaults to the current caller; a watch passes the caller that opened it. On the event loop, this
        leaves the buckets of a public root to ``require_root_still_public``."""
        caller = caller or _caller.get()
        if caller is None:
            return
        if caller.token and not reader.is_token_valid(caller.token, self._consensus.clocks.time_ms()):
            raise Unauthorized(_REVOKED)
        if caller.record is not None and caller.record.has_changing_grants:
            _require_unchanged(caller.record, reader.token_by_id(caller.token))
        if caller.member and caller.member not in self.member_ids:
            raise Unauthorized(f"{caller.member} is no longer a member")
        if (share := caller.share) is None:
            return
        now_ms = self._consensus.clocks.time_ms()
        if caller.public_read is None:
            if not reader.is_share_valid(share, now_ms):
                raise Unauthorized(f"the share of {share.path} was revoked, or has expired")
            return
        read = caller.public_read
        if read.lists_root and reader is self._reader:
            read = read._replace(listing_prefix=None)
        if not public_shares.is_still_public(reader, share, read, now_ms):
            raise Unauthorized(f"{read.path} is not publicly readable")

    def authorize(self, command: Command) -> int:
        """Raise Forbidden unless the current caller may execute the command. Return the caller's token id."""
        caller = _caller.get()
        if caller is None:
            return 0
        self._refresh_grants(caller)
        for needed in self._required_permissions(command):
            caller.require_role(*needed)
        return caller.token

    def _refresh_grants(self, caller: Caller) -> None:
        """Give the caller its current grants, which may have changed during a long upload. The state machine rejects
        the command if they change again before it is applied (``Envelope.grants_digest``)."""
        record = caller.record
        if record is None or not record.has_changing_grants or record.digest is None:
            return
        current = self._cached_token(record.digest)
        if current is None or current.id != record.id:
            raise Unauthorized(_REVOKED, outcome="not_applied")
        if current.grants != record.grants:
            caller.record = current
            caller.grants = current.grants

    def _required_permissions(self, command: Command) -> Iterator[_Permission]:
        match command:
            case commands.CommitFile() if command.imported is not None:
                yield "admin", paths.ROOT
            case commands.CommitFile() | commands.Append():
                is_public = isinstance(command, commands.CommitFile) and command.public
                yield required_actions.to_write(command.lock, is_public=is_public), command.path
                yield from self._permissions_for_parents(command.path, command.parents)
                if command.upload is not None:
                    yield from self._permissions_to_upload(command.upload)
            case commands.CommitChunk():
                yield from self._required_permissions(command.file)
            case commands.PatchFile():
                yield from self._required_permissions(command.file)
                for source in command.file.sources:
                    yield "get", source.path
            case commands.Remove(kind="file"):  # cannot remove a quota, so none needs to be looked up
                yield "delete", command.path
            case commands.Remove():
                needed = required_actions.to_remove(command, self._reader)
                if command.kind == "directory":
                    yield from _permissions_for_directory(needed, command.path)
                else:
                    yield needed, command.path
                yield from self._permissions_to_remove_quota(command.path)
            case commands.MakeDirectory():
                yield from self._permissions_to_make_directory(command)
            case commands.SetMetadata():
                yield required_actions.to_set_metadata(command), command.path
            case commands.Rename() | commands.Copy() | commands.Undelete():
                yield from self._permissions_to_place_tree(command)
            case commands.UploadBegin():
                yield required_actions.to_write(command.plan and command.plan.lock), command.path
                self._reject_standby_upload(command.path)
            case commands.UploadChunk() | commands.UploadCopy():
                yield from self._permissions_to_upload(command.upload)
            case commands.UploadAbort():
                yield from self._permissions_to_upload(command.upload, required_actions.ABORT_UPLOAD)
            case commands.Transaction() if command.authors or command.version_ids or command.revision_floor:
                yield "admin", paths.ROOT
                plain = msgspec.structs.replace(command, authors=[], version_ids=[], revision_floor=0)
                yield from self._required_permissions(plain)
            case commands.Transaction(conditions=[], operations=[], marker=None):
                yield from _any_permission()  # it names no path, but still uses a log entry
            case commands.Transaction(marker=None):
                yield from self._permissions_for_transaction(command)
            case _:
                yield from self._permissions_for_versions_and_settings(command)

    def _permissions_for_transaction(self, command: commands.Transaction) -> Iterator[_Permission]:
        for condition in command.conditions:
            yield required_actions.EXISTENCE, condition.path
        created = None  # the preceding operation, if it makes a directory
        for operation in command.operations:
            match operation:
                case commands.ConfigureBucket() if created and created.path == operation.path and not created.exist_ok:
                    yield required_actions.to_configure(operation.names, is_new_bucket=True), operation.path
                case commands.SetMetadata() if created and created.path == operation.path:
                    yield from _permissions_for_directory(required_actions.to_set_metadata(operation), operation.path)
                case _:
                    yield from self._required_permissions(operation)
            created = operation if isinstance(operation, commands.MakeDirectory) else None

    def _permissions_to_make_directory(self, command: commands.MakeDirectory) -> Iterator[_Permission]:
        if not buckets.is_bucket_path(command.path):
            yield from _permissions_for_directory("put", command.path)
            yield from self._permissions_for_parents(command.path, command.parents)
        elif command.exist_ok and not required_actions.is_bucket_missing(command.path, self._reader):
            yield from _permissions_for_directory(("put", "create-bucket"), command.path)
        else:
            yield "create-bucket", command.path

    def _permissions_for_parents(self, path: str, parents: bool) -> Iterator[_Permission]:
        """Yield the permission to create the path's bucket, if that is missing. It is checked at the path itself, since
        a writer of a subdirectory may create all of its parents."""
        if not parents or has_role("create-bucket", path):
            return
        if required_actions.is_bucket_missing(paths.split(path)[0], self._reader):
            yield "create-bucket", path, f"because {buckets.bucket_of(path)} does not exist"

    def _permissions_to_place_tree(
        self, command: commands.Rename | commands.Copy | commands.Undelete
    ) -> Iterator[_Permission]:
        to_write = "put"
        if isinstance(command, commands.Rename):
            target = command.target
            yield required_actions.to_move_from(command.source), command.source
            if _may_delete_versions_in(target):  # a moved version is still part of its old path's history
                yield "delete-versions", command.source
            yield from self._permissions_to_remove_quota(command.source)
        elif isinstance(command, commands.Copy):
            target = command.target
            to_write = required_actions.to_write(command.lock, is_public=command.public)
            yield required_actions.READ_TREE, command.source
        else:
            target = command.target or command.path
            yield required_actions.READ_PAST_TREE, command.path
        yield required_actions.to_place_tree(target, to_write, replace=command.replace), target
        yield from self._permissions_to_remove_quota(target)
        yield from self._permissions_for_parents(target, command.parents)

    def _permissions_for_versions_and_settings(self, command: Command) -> Iterator[_Permission]:
        match command:
            case commands.Forget(as_replicator=False):
                yield "delete-versions", command.path
                self._reject_if_standby(command.path, FORGET_ADVICE)
            case commands.TagVersion():
                yield "tag", command.path
                self._reject_if_standby(command.path)
            # Whether a change of a version's lock also needs an administrator depends on that lock, so the state
            # machine decides that. The same holds for ``Forget.bypass_governance``.
            case commands.SetRetention():
                yield "set-retention", command.path
            case commands.SetLegalHold():
                yield "set-legal-hold", command.path
            case commands.ConfigureBucket():
                yield required_actions.to_configure(command.names), command.path
            case commands.SetLockConfiguration() | commands.SetHistoryPolicy() | commands.PauseLifecycle():
                yield "admin", command.path
            case commands.SetLifecycle():
                yield "set-lifecycle", command.path
                if not has_role("admin", paths.ROOT):  # as for ``Forget``: rules also delete a standby's history
                    self._reject_if_standby(command.path)
            case commands.SetQuota():
                yield "admin", paths.split(command.path)[0]
            case _:
                yield from self._permissions_outside_the_tree(command)

    def _permissions_outside_the_tree(self, command: Command) -> Iterator[_Permission]:
        """Yield the permissions for leases, file locks, shares, snapshots and tokens, and for all unlisted commands."""
        match command:
            case commands.LeaseAcquire() | commands.LeaseRenew() | commands.LeaseRelease():
                yield "lock", command.name
            case commands.LockSet():
                yield from self._permissions_to_lock(command)
            case commands.Delegate() | commands.ReturnDelegation():
                yield "lock", command.path
                yield "lock", command.lease.name
            case commands.ShareCreate():
                yield required_actions.to_publish(lists=command.lists and command.revision is None), command.path
            case commands.SetPolicy(policy=None) | commands.SetPublic(public=False):
                yield required_actions.to_unpublish(command.path, self._reader), command.path
            case commands.SetPolicy(policy=commands.Policy(writable=[_, *_] as writable)):
                yield required_actions.to_publish(lists=True), command.path
                yield ",".join(sorted({action for action, _ in writable})), command.path
            case commands.SetPolicy() | commands.SetPublic():
                yield required_actions.to_publish(lists=isinstance(command, commands.SetPolicy)), command.path
            case commands.ShareRevoke():
                shared = self._reader.share(name=command.name)
                path = paths.ROOT if shared is None else shared.path
                yield required_actions.to_unpublish(path, self._reader), path, "at the shared path"
            case commands.SnapshotCreate() | commands.SnapshotDelete() if self._targets_backup_snapshot(command):
                yield "reader", paths.ROOT
            case commands.ReportReplicationLag() | commands.ReportBackup():
                yield "reader", paths.ROOT
            case commands.TokenCreate():
                yield from _permissions_to_grant(command.grants)
                if command.replace and self._reader.token(name=command.name) is not None:
                    yield from self._permissions_to_revoke(commands.TokenRevoke(command.name))
            case commands.TokenRevoke():
                yield from self._permissions_to_revoke(command)
            case commands.CreateDependentKey() | commands.UpdateServiceAccount():
                pass  # the state machine checks the caller's relation to the parent
            case commands.CreatePersonalKey():
                pass  # the state machine requires a session that has the key's permissions
            case _:
                yield "admin", paths.ROOT

    def _permissions_to_lock(self, command: commands.LockSet) -> Iterator[_Permission]:
        """Yield the permissions to set a lock. A read lock or an unlock replaces the owner's write locks, so it needs
        the action ``lock`` if any exist. Since format 5, the state machine also protects read locks (``ownership``)."""
        yield required_actions.to_lock(command.kind), command.path
        yield "lock", command.lease.name
        if not has_role("lock", command.path):
            locks = self._reader.locks(command.path, self.lease_time_ms())
            if any(one.is_write and one.token == command.lease.token for one in locks):
                yield "lock", command.path

    def _permissions_to_revoke(self, command: commands.TokenRevoke) -> Iterator[_Permission]:
        """Yield the permissions to revoke a token. If only its descendants or shares remain, permission to revoke
        some of them is enough, because the state machine revokes only those that the caller may revoke."""
        found, caller = self._reader.token(name=command.name), _caller.get()
        if found is not None and caller is not None and may_revoke_as_owner(caller.record, found):
            if caller.grants:
                yield from _any_permission()
            else:  # a user without policies can have service accounts, too
                caller.record_path_for_audit(paths.ROOT)
            return
        if found is None and command.descendants and caller is not None:
            for grant in caller.grants:
                if caller.has_role("admin", grant.prefix):
                    yield "admin", grant.prefix
                    return
        if found is None and command.shares:
            for share in self._reader.shares_created_by_token(command.name):
                if has_role("writer", share.path):
                    yield "writer", share.path
                    return
        for role, path in _permissions_to_grant([] if found is None else found.grants):
            yield role, path, "at every path that the token has access to"

    def _targets_backup_snapshot(self, command: commands.SnapshotCreate | commands.SnapshotDelete) -> bool:
        """Return True if the command creates or deletes a backup's temporary snapshot, which any reader of the whole
        tree may do. Such a snapshot has a reserved name and lasts at most HOLD_S_MAX. A longer-lived snapshot with such
        a name was created by an administrator, and only an administrator may change it."""
        if not command.name.startswith(HOLD_PREFIX) or (
            isinstance(command, commands.SnapshotCreate) and command.locked
        ):
            return False
        longest_ms = limits.HOLD_S_MAX * 1000
        lasts_ms = command.expires_ms if isinstance(command, commands.SnapshotCreate) else 0
        existing = next((one for one in self._reader.snapshots() if one.name == command.name), None)
        if existing is not None:
            expires_at_ms = existing.expires_at_ms
            if expires_at_ms is None or expires_at_ms - self._consensus.clocks.time_ms() > longest_ms:
                return False
        return lasts_ms is not None and lasts_ms <= longest_ms

    def _permissions_to_remove_quota(self, path: str) -> Iterator[_Permission]:
        """Yield the permission to remove or replace a directory with a quota, which requires an administrator of its
        parent. Otherwise a client could evade the quota by deleting and recreating the directory."""
        found = self._reader.quota(path) if self._reader.has_quotas() else None
        if found is not None and (found.files_max, found.bytes_max) != (None, None):
            yield "admin", paths.split(path)[0]

    def _permissions_to_upload(self, upload: int, needed: Need = "put") -> Iterator[_Permission]:
        """Yield the permission for the upload's destination, because an upload's id can be guessed."""
        found = self._reader.upload(upload)
        if found is not None:
            yield needed, found.path, _UPLOAD_PATH_LABEL
            self._reject_standby_upload(found.path)

    def _reject_standby_upload(self, path: str) -> None:
        """Raise Forbidden for an upload to a path that this cluster is a standby for, unless the caller could be the
        replicator. Otherwise another client could inject bytes into a file through the replicator's upload."""
        if not has_role("admin", paths.ROOT):
            self._reject_if_standby(path)

    def _reject_if_standby(self, path: str, advice: str = "") -> None:
        """Raise Forbidden if the path is read-only because this cluster is a standby for it."""
        if not self._reader.are_standby_paths_read_only():
            return
        if (stored := self._reader.standby_marker()) and (reason := read_only_reason(stored.marker, path)):
            raise Forbidden(reason + advice, outcome="not_applied")

    def lease_time_ms(self) -> int:
        """Return the time for lease expiry: the later of the time in the replicated state and the cluster time."""
        return max(self._reader.clock_ms(), self._consensus.clocks.time_ms())

    def s3_secret(self, name: str) -> str | None:
        """Return the secret of the named S3 key; None if the key does not exist or has expired."""
        with self._reader.transaction():
            token = self._reader.token(name=name)
            is_valid = token is not None and self._reader.is_token_valid(token.id, self._consensus.clocks.time_ms())
            return self._reader.s3_secret(name) if is_valid else None


def _require_unchanged(token: Token, current: Token | None) -> None:
    """A request is authorized with the grants that it started with, so it must start again if they have changed."""
    if current is None or current.digest != token.digest:
        raise Unauthorized(_REVOKED)
    if current.grants != token.grants:
        detail = "the token's permissions changed during the request: try again"
        raise Unavailable(detail, outcome="not_applied", retry_after_s=0.0)


def _caller_from_token(token: Token) -> Caller:
    name = token.parent_name if token.is_temporary else token.name
    if token.person is not None:  # shortened to what a share can record as its creator
        name = person_id(token.person).encode()[: limits.LEASE_HOLDER_BYTES_MAX].decode(errors="ignore")
    return Caller(name, token.grants, token.id, requests_per_s=token.requests_per_s, record=token)


def person_id(person: commands.Person) -> str:
    return f"{person.provider}:{person.subject}"


def _permissions_for_directory(needed: Need, path: str) -> Iterator[_Permission]:
    """Yield the permission for a command that cannot affect a file at the path, unless the caller has it for a
    directory there; see ``permissions.BELOW``."""
    caller = _caller.get()
    if caller is not None and caller.has_role(needed, path, is_directory=True):
        caller.record_path_for_audit(path)
    else:
        yield needed, path


def _may_delete_versions_in(path: str) -> bool:
    """Return True if the current caller can permanently delete versions anywhere at or below the path."""
    caller = _caller.get()
    if caller is None:
        return True
    prefixes = [grant.prefix for grant in caller.grants if "delete-versions" in permissions.actions_of(grant.role)]
    return any(paths.is_inside(path, prefix) or paths.is_inside(prefix, path) for prefix in prefixes)


def _any_permission() -> Iterator[_Permission]:
    """Yield a permission that the current caller has if it has any grant."""
    caller = _caller.get()
    if caller is None or not caller.grants:
        yield "reader", paths.ROOT
    else:
        yield from _permissions_for_directory(caller.grants[0].role, caller.grants[0].prefix)


def _permissions_to_grant(grants: Sequence[Grant]) -> Iterator[tuple[str, str]]:
    """Yield the permissions to create or revoke a token: the admin role for every path that the token covers."""
    for grant in grants:
        yield "admin", grant.prefix
    if not grants:
        yield "admin", paths.ROOT
