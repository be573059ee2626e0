"""Authentication and authorization: identifies the caller of a request and checks its permissions.

The HTTP layer handles each request inside ``AccessControl.acting_as``, which stores the caller in a context variable.
Reads check permissions at the read barrier. Commands are looked up in ``command_permissions``. Work without a caller is
an error; the node's own work runs as ``caller.NODE``.

A token's validity, and its permissions if those can change, are checked against an up-to-date state
(docs/design/security.md).
"""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, suppress
from functools import partial
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common import paths, permissions
from raftfs.common.disk.cached_reads import NotCached, if_cached, when_cached
from raftfs.common.http.rate_limits import Allowance, RateLimiter
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.common.revisions import StoreRevision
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
from raftfs.server.service import public_shares, required_actions
from raftfs.server.service.caller import Caller, CallerScope, current_caller
from raftfs.server.service.command_permissions import (
    UPLOAD_PATH_LABEL,
    CommandAuthorizer,
    authorize_descendants,
    permissions_to_manage,
)
from raftfs.server.service.context import ServiceContext
from raftfs.server.service.history_guard import require_history_stays
from raftfs.server.service.ignored_acls import without_ignored_acls
from raftfs.server.service.past_guard import names_the_past, require_own_past
from raftfs.server.service.quota_guard import require_quotas_stay
from raftfs.server.service.required_actions import Need
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.service.work_budget import OverBudget
from raftfs.server.service.workers import ListThread
from raftfs.server.state import Lease, Reader, commands
from raftfs.server.state.access import anonymous_writers
from raftfs.server.state.access.tokens import (
    find_token,
    is_token_valid,
    load_expiry_ms,
    load_token,
    may_revoke_as_owner,
)
from raftfs.server.state.commands import Command, Grant, Share, Snapshot, Stat, Token
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.locking.leases import list_leases
from raftfs.server.state.reads.access import (
    is_share_valid,
    read_public_shares,
    read_s3_secret,
    read_share,
    read_shares,
    read_shares_of_token,
    read_tokens,
)
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.read_holds import find_held_version

TOKEN_ASK_S_MAX: Final = 2.0  # how long a node waits for the latest state when it does not know a token

_REVOKED: Final = "the token or certificate was revoked, or has expired"
_TOKENS_CACHED_MAX: Final = 1024


def require_role(role: Need, path: str) -> None:
    current_caller().require_role(role, path)


def has_role(role: Need, path: str) -> bool:
    return current_caller().has_role(role, path)


def require_upload_access(path: str) -> None:
    """Raise Forbidden unless the current caller can use an upload to this path, which the message does not reveal."""
    current_caller().require_role(required_actions.ABORT_UPLOAD, path, UPLOAD_PATH_LABEL)


def require_upload_lease_access(name: str) -> None:
    """Raise Forbidden unless the current caller can use the lease that fences an upload, which another client may have
    started. The message does not reveal the lease's name."""
    current_caller().require_role("lock", name, "for the lease under which the upload was started")


def is_share_visitor() -> bool:
    """Return True if the current caller has read access only through a share, which exposes no history."""
    return current_caller().share is not None


def require_history_access() -> None:
    if is_share_visitor():
        raise Forbidden("a share gives access only to the current state: reading earlier revisions requires a token")


def require_revision_access(reader: Reader, path: str, revision: StoreRevision) -> None:
    """Raise Forbidden if the caller reads through a share and the path had another version at ``revision``. The current
    version is allowed, because a client that resumes a download sends the revision at which it started."""
    if not is_share_visitor():
        return
    now, then = reader.run_query(stat_path, path), reader.run_query(stat_path, path, revision)
    if now is None or then is None or (now.inode, now.revision) != (then.inode, then.revision):
        require_history_access()


def require_version_access(reader: Reader, found: Stat, needed: Need) -> None:
    """Raise Forbidden if a version that was looked up at a revision is not the current one, and the caller lacks
    ``needed``. Clients also name a revision to read consistently, or to resume a download."""
    if has_role(needed, found.path):
        return
    with suppress(NotADirectory):
        current = reader.run_query(stat_path, found.path)
        if current is not None and (current.inode, current.revision) == (found.inode, found.revision):
            return
    require_role(needed, found.path)


def require_stat_access(path: str, *, is_past: bool) -> bool:
    """Raise Forbidden unless the current caller can look up the path. Return True if it can see only a directory there,
    because that leads to its grants or it may write into it."""
    caller = current_caller()
    if caller.has_role(required_actions.STAT, path) or (is_past and caller.has_role(required_actions.PAST_STAT, path)):
        caller.record_path_for_audit(path)
        return False
    if not caller.has_access_below(path) and not caller.has_role(required_actions.EXISTENCE, path):
        caller.require_role(required_actions.STAT, path)
    caller.record_path_for_audit(path)
    return True


def require_listing_access(path: str, prefix: str) -> None:
    """Raise Forbidden if the caller reads through a share that hides the directory's names with this prefix."""
    caller = current_caller()
    if caller.share is not None and not public_shares.allows_listing(caller.share, path, prefix):
        raise Forbidden(f"{path} is not publicly listable: only single files can be read without a token")


def can_list(path: str) -> bool:
    """Return False if the caller reads through a share that hides the directory's names."""
    caller = current_caller()
    return caller.share is None or public_shares.allows_listing(caller.share, path)


def require_visible_entry(reader: Reader, path: str) -> None:
    """Raise NotFound if the caller reads through a share that hides the entry. A directory that cannot be listed looks
    like a missing path, so that its name cannot be confirmed by guessing."""
    share = current_caller().share
    if share is None or public_shares.is_unrestricted(share):
        return
    if public_shares.stands_for_version(share):  # ``require_valid_credentials`` checks the entry itself
        return
    with suppress(NotADirectory):
        if (found := reader.run_query(stat_path, path)) is not None:
            if (public_shares.allows_listing if found.is_directory else public_shares.allows_reading)(share, path):
                return
            if path == share.path:
                require_listing_access(path, "")
    raise NotFound(f"{path} does not exist")


def readable_roots(needed: Need = "reader") -> list[str]:
    """Return the topmost paths at which the current caller has ``needed``. None of them is inside another."""
    caller = current_caller()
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
    caller = current_caller()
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
    found = reader.run_query(load_snapshots)
    if has_role("reader", paths.ROOT):
        return found
    tops = readable_roots("list-versions")
    past = VisiblePast(reader, "list-versions")

    def has_visible_data(top: str, revision: StoreRevision) -> bool:
        return _path_may_have_existed(reader, top, revision) and past.includes_revision(top, revision)

    return [
        one
        for one in found
        if not (one.name.startswith(HOLD_PREFIX) and one.expires_at_ms is not None)
        and any(has_visible_data(top, StoreRevision(one.revision)) for top in tops)
    ]


def visible_leases(now_ms: int, reader: Reader) -> list[Lease]:
    return [one for one in reader.run_query(list_leases, now_ms) if has_role(("list", "lock"), one.name)]


def revocable_shares(token: str | None, now_ms: int, reader: Reader) -> list[Share]:
    """Return the shares that the current caller may revoke; with ``token``, only that token's shares."""
    with reader.transaction():
        found = reader.run_query(read_shares, now_ms)
        if token is not None:
            created = {share.id for share in reader.run_query(read_shares_of_token, token)}
            found = [share for share in found if share.id in created]
    found.sort(key=lambda share: (share.path, share.created_ms))  # the ids of imported shares are in no order
    return [share for share in found if has_role("publish", share.path)]


def revocable_tokens(reader: Reader) -> list[Token]:
    """Return the tokens, users and service accounts that the current caller may revoke."""
    owner = current_caller().record
    return [
        token
        for token in reader.run_query(read_tokens)
        if all(has_role(role, path) for role, path, _ in permissions_to_manage(token))
        or may_revoke_as_owner(owner, token)
    ]


def _path_may_have_existed(reader: Reader, path: str, revision: StoreRevision) -> bool:
    try:
        return reader.run_query(stat_path, path, revision) is not None
    except Pruned:
        return True


class AccessControl:
    """``tokens_version`` returns a number that changes after each commit that may have changed a token."""

    def __init__(self, context: ServiceContext, list_thread: ListThread, tokens_version: Callable[[], int]) -> None:
        self._reader, self._consensus, self._clock = context.reader, context.consensus, context.clock
        self._list_thread = list_thread
        self._rates = RateLimiter(limits.TOKENS_MAX)
        self._holds = context.holds
        self.token_uses: dict[int, int] = {}  # token id → time of its last use; see ``TokenUseTracker``
        # cache of tokens by digest, valid while ``tokens_version`` returns ``_cached_version``; it is not filled
        # inside a read transaction, whose state may be older than that version
        self._tokens: dict[bytes, Token] = {}
        self._expiries_ms: dict[int, float] = {}  # likewise, by token id; they include the parents of dependent keys
        self._tokens_version, self._cached_version = tokens_version, 0

    def acting_as(
        self, caller: Caller, *, counted: bool = True, allowance: Allowance = "requests"
    ) -> AbstractContextManager[None]:
        """Run the ``with`` block as the caller. If ``counted``, apply the caller's rate limit (TooManyRequests)."""
        self.note_use(caller)
        if counted and not caller.is_trusted:
            self._count_request(caller, allowance)
        return CallerScope(caller)

    def _count_request(self, caller: Caller, allowance: Allowance) -> None:
        for name, per_s in caller.rate_limits():
            self._rates.take((name, per_s, allowance), name, per_s, self._clock.monotonic())

    def take_free_renewal(self, caller: Caller, hold: commands.ReadHold) -> bool:
        """Return True if a request for a hold is exempt from the caller's rate limit, which would otherwise bound the
        number of its open files. The hold must exist: here, or in the state if its node has failed."""
        if not caller.has_role("get-versions", hold.path):
            return False
        is_recorded = False
        with suppress(NotCached):
            is_recorded = if_cached(self._reader.run_query, find_held_version, hold.path, hold.revision) is not None
        return self._holds.take_free_renewal(caller.name, hold, is_recorded=is_recorded)

    def note_use(self, caller: Caller) -> None:
        if caller.token:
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
            lambda: self._share_if_valid(self._reader.run_query(read_share, digest=digest)),
            timeout_s,
            "this share link",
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
        admission = await self._find_public_access(read)
        if caller is not None and caller.has_access_below(path):
            if admission is not None and not public_shares.allows_listing(admission.share, path):
                return caller  # the share would hide the directories that lead to the caller's own paths
        elif admission is None:
            # The share may be new, so catch up before the request is rejected.
            try:
                await self._consensus.barrier(timeout_s=min(timeout_s, TOKEN_ASK_S_MAX))
            except RaftfsError:
                if needs_quorum:
                    raise
            admission = await self._find_public_access(read)
        if admission is None:
            return caller
        share, denials = admission
        # Denials were checked only for the path of the request.
        is_whole_share = public_shares.is_unrestricted(share) and not denials
        role = "list" if public_shares.stands_for_bucket_acl(share) else "reader"
        grant = Grant(role, share.path if is_whole_share else path)
        if caller is None:
            return Caller("everybody", [grant], share=share, public_read=read, denials=denials)
        grants = [*caller.grants, grant]
        return msgspec.structs.replace(caller, grants=grants, share=share, public_read=read, denials=denials)

    async def _find_public_access(self, read: public_shares.PublicRead) -> public_shares.Admission | None:
        now_ms = self._consensus.clocks.time_ms()
        if read.lists_root and self._reader.run_query(read_public_shares, read.path, now_ms):
            return await self._list_thread.call(lambda reader: public_shares.find_public_access(reader, read, now_ms))
        return await when_cached(public_shares.find_public_access, self._reader, read, now_ms)

    async def acting_as_anonymous(
        self, read: public_shares.PublicRead, timeout_s: float
    ) -> AbstractContextManager[None]:
        """Return a context manager that allows only public reads. Raise Forbidden if the path is not public."""
        found = await self.caller_with_public_access(read, None, timeout_s, needs_quorum=True)
        if found is None:
            raise Forbidden(f"{read.path} is not publicly readable")
        requester = current_caller()
        if not requester.is_trusted:
            found.touched = requester.touched
        return self.acting_as(found)

    async def anonymous_writer(self, bucket: str, timeout_s: float) -> Caller:
        """Return the caller for a client without credentials. Raise Forbidden unless the bucket at this path has a
        policy in effect that allows writes. Also raises Unavailable and DeadlineExceeded."""
        await self._consensus.barrier(timeout_s=timeout_s)
        for share in self._reader.run_query(read_public_shares, bucket, self._consensus.clocks.time_ms()):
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
        return share if share is not None and self._reader.run_query(is_share_valid, share, now_ms) else None

    @property
    def member_ids(self) -> frozenset[str]:
        return self._consensus.configuration.ids

    async def require_valid_caller(self, timeout_s: float) -> None:
        """Raise Unauthorized unless the current caller's token or membership is valid after a read barrier. For
        requests that neither pass ``ReadGate`` nor propose a command. Also raises Unavailable and DeadlineExceeded."""
        # The barrier first, so that every acknowledged revocation is in the state that is checked.
        await self._consensus.barrier(timeout_s=timeout_s)
        await self.require_root_still_public()
        await when_cached(self.require_valid_credentials, self._reader)
        current_caller().confirm()

    async def require_root_still_public(self) -> None:
        """Raise Unauthorized if the caller lists the root through a public share that a bucket now suspends."""
        caller = current_caller()
        if caller.public_read is not None and caller.public_read.lists_root:
            await self._list_thread.call(lambda reader: self.require_valid_credentials(reader, caller))

    async def _find_or_retry_after_barrier[T](
        self, find: Callable[[], T | None], timeout_s: float, what: str
    ) -> T | None:
        """Return the result of ``find``. If it is None, apply all committed entries and try once more. Raise
        Unavailable, with ``what`` in the message, if the read barrier fails."""
        # A hit needs no barrier here, because reads and commands check the credentials again.
        if (found := await when_cached(find)) is not None:
            return found
        try:
            await self._consensus.barrier(timeout_s=min(timeout_s, TOKEN_ASK_S_MAX))
        except RaftfsError as error:
            raise Unavailable(
                f"this node does not recognize {what}, and cannot check with the leader whether it was just created: "
                f"{error.detail}",
                outcome="not_applied",
                retry_after_s=1.0,
            ) from None
        return await when_cached(find)

    def _find_valid_token(self, digest: bytes | None, name: str | None) -> Token | None:
        found = self._reader.run_query(find_token, name=name) if digest is None else self._cached_token(digest)
        # A name identifies only a certificate, never a secret token.
        if found is None or (digest is None and found.digest is not None):
            return None
        if found.expires_at_ms is not None and found.expires_at_ms <= self._consensus.clocks.time_ms():
            return None
        if found.has_changing_grants and self._cached_expiry_ms(found.id) <= self._consensus.clocks.time_ms():
            return None
        return found

    def _cached_expiry_ms(self, token: int) -> float:
        """A query for each request would make each small write wait for the deferred commit of the previous one."""
        self._drop_outdated_tokens()
        expiry_ms = self._expiries_ms.get(token)
        if expiry_ms is None:
            expiry_ms = self._reader.run_query(load_expiry_ms, token)
            if not self._reader.in_transaction:
                self._expiries_ms[token] = expiry_ms
        return expiry_ms

    def _drop_outdated_tokens(self) -> None:
        version = self._tokens_version()
        if version != self._cached_version or max(len(self._tokens), len(self._expiries_ms)) >= _TOKENS_CACHED_MAX:
            self._tokens = {}
            self._expiries_ms = {}
            self._cached_version = version

    def _cached_token(self, digest: bytes) -> Token | None:
        self._drop_outdated_tokens()
        found = self._tokens.get(digest) or self._reader.run_query(find_token, digest=digest)
        if found is not None and not self._reader.in_transaction:
            self._tokens[digest] = found
        return found

    def require_valid_credentials(self, reader: Reader, caller: Caller | None = None) -> None:
        """Raise Unauthorized if the caller's token, share or membership is no longer valid in the state of ``reader``.
        ``caller`` defaults to the current caller; a watch passes the caller that opened it. On the event loop, this
        leaves the buckets of a public root to ``require_root_still_public``."""
        caller = caller or current_caller()
        if caller.token and not reader.run_query(is_token_valid, caller.token, self._consensus.clocks.time_ms()):
            raise Unauthorized(_REVOKED)
        if caller.record is not None and caller.record.has_changing_grants:
            _require_unchanged(caller.record, reader.run_query(load_token, caller.token))
        if caller.member and caller.member not in self.member_ids:
            raise Unauthorized(f"{caller.member} is no longer a member")
        if (share := caller.share) is None:
            return
        now_ms = self._consensus.clocks.time_ms()
        if caller.public_read is None:
            if not reader.run_query(is_share_valid, share, now_ms):
                raise Unauthorized(f"the share of {share.path} was revoked, or has expired")
            return
        read = caller.public_read
        if read.lists_root and reader is self._reader:
            read = read._replace(listing_prefix=None)
        denials = public_shares.find_denials(reader, read, now_ms)
        if not public_shares.is_still_public(reader, share, denials, read, now_ms):
            raise Unauthorized(f"{read.path} is not publicly readable")
        if read.listing_prefix is not None and denials and denials != caller.denials:
            detail = "the bucket policy changed during the request: try again"  # it decides which metadata is listed
            raise Unavailable(detail, outcome="not_applied", retry_after_s=0.0)

    def authorize(self, command: Command) -> Command:
        """Raise Forbidden unless the current caller may execute the command. Return the form of it that was authorized
        (see ``ignored_acls``); only that may be proposed."""
        caller = current_caller()
        if caller.is_trusted:
            return command
        self._refresh_grants(caller)
        if caller.assumed_digest is not None and caller.assumed_digest != caller.grants_digest():
            raise Forbidden("the key's permissions changed during the request: try again", outcome="not_applied")
        command = without_ignored_acls(command, caller, self._reader)
        CommandAuthorizer(caller, self._reader, self._consensus.clocks.time_ms).authorize(command)
        return command

    async def require_visible_revisions(self, needed: Need, wanted: Sequence[tuple[str, int]]) -> None:
        """Raise NotFound if a path belonged to an earlier owner at its revision. Call it after the read barrier."""
        with suppress(NotCached, OverBudget):
            if_cached(VisiblePast(self._reader, needed).require_revisions_briefly, wanted)
            return

        def require_all(reader: Reader) -> None:
            with reader.transaction():
                past = VisiblePast(reader, needed)
                for path, revision in wanted:
                    past.require_revision(path, revision)

        await self._list_thread.call_repeatable(require_all)

    def may_name_hidden_past(self, command: Command) -> bool:
        return names_the_past(command) and not current_caller().has_role("writer", paths.ROOT)

    async def authorize_past(self, command: Command) -> None:
        """Like ``authorize``, and raise NotFound if the command names the past of an earlier owner of its path."""
        await when_cached(self.authorize, command)
        await self._list_thread.call_repeatable(partial(require_own_past, command, current_caller()))

    async def authorize_side_effects(self, command: Command) -> None:
        """Raise Forbidden if the command would lift a quota, shorten a history or revoke further keys, and the current
        caller may not. The result holds only within the command's turn; see ``command_order``."""
        caller = current_caller()
        if isinstance(command, commands.TokenRevoke):
            if command.descendants and not caller.has_role("admin", paths.ROOT):
                await self._list_thread.call(partial(authorize_descendants, caller, command.name))
            return
        if not caller.is_trusted:
            await require_quotas_stay(command, caller, self._reader, self._list_thread)
        now_ms = self._consensus.clocks.time_ms()

        def check_history(reader: Reader) -> None:
            with reader.transaction():
                require_history_stays(command, caller, reader, now_ms)

        if not isinstance(command, commands.Transaction):
            await when_cached(check_history, self._reader)
            return
        with suppress(NotCached):
            if_cached(check_history, self._reader)
            return
        await self._list_thread.call(check_history)  # ``when_cached`` would repeat all operations for each missing page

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
            caller.is_confirmed = False

    def lease_time_ms(self) -> int:
        """Return the time for lease expiry: the later of the time in the replicated state and the cluster time."""
        return max(self._reader.clock_ms(), self._consensus.clocks.time_ms())

    def s3_secret(self, name: str) -> str | None:
        """Return the secret of the named S3 key; None if the key does not exist or has expired."""
        with self._reader.transaction():
            token = self._reader.run_query(find_token, name=name)
            is_valid = token is not None and self._reader.run_query(
                is_token_valid, token.id, self._consensus.clocks.time_ms()
            )
            return self._reader.run_query(read_s3_secret, name) if is_valid else None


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
