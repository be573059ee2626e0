"""S3's public access block, which limits what public versions and public shares expose (docs/design/security.md).

The functions decide which of them are in effect. ``PublicAccessGuard`` rejects the commands that would add more.
"""

import sqlite3
from typing import get_args

from raftfs.common import buckets, paths
from raftfs.common.buckets import PublicAccessBlock
from raftfs.compatibility.formats import Since
from raftfs.server.state.access import anonymous_writers
from raftfs.server.state.access.bucket_restrictions import Restrictions, decode_restrictions, load_restrictions
from raftfs.server.state.access.shares import find_public_shares
from raftfs.server.state.access.tokens import token_has_role
from raftfs.server.state.commands import (
    Code,
    CommitFile,
    Copy,
    Result,
    SetBucketPolicy,
    SetPublic,
    Share,
    ShareCreate,
    WrappedWrite,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.standby import StandbyState
from raftfs.server.state.files.tree import FileTree
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.rejections import Rejected, check_path
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace


def _cluster_ignores_acls(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM setting WHERE name = 'ignore_public_acls' AND value").fetchone() is not None


def _is_acl(share: Share | ShareCreate) -> bool:
    """Return True if S3 shows a public share as the ACL ``public-read`` of the objects that it covers."""
    has_policy = isinstance(share, Share) and share.policy is not None
    return share.revision is not None or (share.lists and not has_policy)


def _is_part_of_policy(share: Share | ShareCreate) -> bool:
    """Return True if S3 shows a public share in a bucket's policy. One of a subdirectory is also an ACL."""
    if share.revision is not None:
        return False
    return not _is_acl(share) or buckets.bucket_of(share.path) is not None


def _suspends(block: PublicAccessBlock, share: Share) -> bool:
    if block.ignore_public_acls and _is_acl(share):
        return True
    return block.restrict_public_buckets and _is_part_of_policy(share)


def is_share_suspended(
    db: sqlite3.Connection,
    share: Share,
    path: str,
    lists: bool = False,
    *,
    entries_max: int = -1,
    at: int | None = None,
) -> bool:
    """Return True if a public share has no effect at ``path``. ``lists``: the read includes the path's subtree. For the
    root, that examines its entries, or the first ``entries_max``; False must then not be used to allow a read.
    ``at``: the revision of the buckets' settings (None: now)."""
    if _is_acl(share) and _cluster_ignores_acls(db):
        return True
    if path != paths.ROOT or not lists:
        return _suspends(load_restrictions(db, path, at).block, share)
    # A listing or an archive of the root would expose every bucket.
    if at is not None:
        entries = namespace.list_children_at(db, ROOT_INODE, "", entries_max, at)
        return any(_suspends(decode_restrictions(one.metadata).block, share) for _, one in entries if one.is_directory)
    records = db.execute(
        "SELECT v.metadata FROM (SELECT inode FROM dirent WHERE parent = ? ORDER BY name LIMIT ?) d"
        " CROSS JOIN version v ON v.inode = d.inode WHERE v.content IS NULL AND v.metadata IS NOT NULL",
        (ROOT_INODE, entries_max),
    ).fetchall()
    return any(_suspends(decode_restrictions(record).block, share) for (record,) in records)


def are_public_versions_suspended(db: sqlite3.Connection, path: str, at: int | None = None) -> bool:
    """Return True if the public flag of a version at ``path`` has no effect."""
    restrictions = load_restrictions(db, path, at)
    return restrictions.is_owner_enforced or restrictions.block.ignore_public_acls or _cluster_ignores_acls(db)


def are_new_acls_ignored(db: sqlite3.Connection, path: str) -> bool:
    """Return True if a public flag at ``path`` would be accepted, but have no effect."""
    restrictions = load_restrictions(db, path)
    if restrictions.is_owner_enforced or restrictions.block.block_public_acls:
        return False
    return restrictions.block.ignore_public_acls or _cluster_ignores_acls(db)


class PublicAccessGuard:
    """Checks the commands that make something public against the restrictions of its bucket."""

    def __init__(self, tree: FileTree, standby: StandbyState) -> None:
        self._tree = tree
        self._db = tree.db
        self._meta = tree.meta
        self._standby = standby

    def checks(self) -> dict[type, Check]:
        return {
            CommitFile: self._commit_file,
            **dict.fromkeys(get_args(WrappedWrite), self._commit_inner_file),
            Copy: self._copy,
            SetPublic: self._set_public,
            ShareCreate: self._create_share,
            SetBucketPolicy: self._set_policy,
        }

    def _commit_file(self, handler: Handler, context: CommandContext, command: CommitFile) -> Result:
        if command.public or command.private:
            self._check_file(context, command)
        return handler(context, command)

    def _commit_inner_file(self, handler: Handler, context: CommandContext, command: WrappedWrite) -> Result:
        self._check_file(context, command.file)
        return handler(context, command)

    def _copy(self, handler: Handler, context: CommandContext, command: Copy) -> Result:
        if command.public:
            self._check_public_version(context, command.target)
        return handler(context, command)

    def _set_public(self, handler: Handler, context: CommandContext, command: SetPublic) -> Result:
        if command.public:
            self._check_public_version(context, command.path)
        return handler(context, command)

    def _create_share(self, handler: Handler, context: CommandContext, command: ShareCreate) -> Result:
        if command.digest is None and self._meta.format >= Since.PUBLIC_VERSIONS:
            block = self._restrictions(command.path).block
            if block.block_public_acls and _is_acl(command):
                raise _blocked(command.path, "BlockPublicAcls")
            if block.block_public_policy and _is_part_of_policy(command):
                raise _blocked(command.path, "BlockPublicPolicy")
        return handler(context, command)

    def _set_policy(self, handler: Handler, context: CommandContext, command: SetBucketPolicy) -> Result:
        policy = command.policy
        if policy is None or self._meta.format < Since.PUBLIC_VERSIONS or self._may_be_replicator(context):
            return handler(context, command)
        is_public = bool(policy.readable or policy.listable or policy.writable)
        if is_public and self._restrictions(command.path).block.block_public_policy:
            raise _blocked(command.path, "BlockPublicPolicy")
        if policy.writable and not anonymous_writers.are_writes_allowed(self._db):
            raise Rejected(Code.FORBIDDEN, anonymous_writers.NOT_ALLOWED)
        return handler(context, command)

    def _may_be_replicator(self, context: CommandContext) -> bool:
        """A replicator copies a policy after the bucket's configuration, even if the policy is the older of the two."""
        return self._standby.is_read_only and token_has_role(self._db, context.token, "admin", paths.ROOT)

    def _check_file(self, context: CommandContext, file: CommitFile) -> None:
        if file.public:
            self._check_public_version(context, file.path)
        if file.private:
            self._check_not_shared(file.path)

    def _check_public_version(self, context: CommandContext, path: str) -> None:
        if context.is_replicating or context.is_restoring_backup or context.is_importing:
            return  # the version may predate the restrictions
        restrictions = self._restrictions(path)
        if restrictions.block.block_public_acls:
            raise _blocked(path, "BlockPublicAcls")
        if restrictions.is_owner_enforced:
            raise _blocked(path, "the object ownership BucketOwnerEnforced")

    def _check_not_shared(self, path: str) -> None:
        check_path(path, self._meta.rules)
        for share in find_public_shares(self._db, path, self._meta.clock_ms):
            if share.path != path and self._meta.format >= Since.INDEPENDENT_SHARES:
                continue
            ends_with_write = share.revision is not None
            if _is_acl(share) and not ends_with_write and not is_share_suspended(self._db, share, path):
                raise Rejected(
                    Code.PRECONDITION_FAILED, f"{path} cannot be private: first revoke the public share of {share.path}"
                )

    def _restrictions(self, path: str) -> Restrictions:
        check_path(path, self._meta.rules)
        return load_restrictions(self._db, path)


def _blocked(path: str, setting: str) -> Rejected:
    return Rejected(
        Code.FORBIDDEN,
        f"{path} cannot be made public, because its bucket has {setting}: change that with `raftfs bucket set`",
    )
