"""Shares: paths that can be read without a token, either through a share link or publicly.

As with a token, only the SHA-256 digest of a link's secret is stored. A share ends with its file or directory
(``share_endings``), and one with a ``revision`` also when the file's contents change. A link also ends with its
credential (``link_endings``). A share expires no later than the token that created it, except that it outlasts the
sign-in on which a session or personal key depends. Expired shares are deleted when the next share is created.

A bucket policy is a single public share, so it is replaced, revoked and expired as a whole, and its document cannot
outlive the access that it describes.
"""

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Any, Final

import msgspec

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.ancestors import decode_lineage
from raftfs.server.state.commands import (
    BucketPolicy,
    Code,
    Result,
    SetBucketPolicy,
    Share,
    ShareCreate,
    ShareRevoke,
    omit_unused_fields,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables import namespace

_ANONYMOUS_WRITES: Final = ("put", "delete", "abort-uploads", "list-parts", "list-uploads")
_policy_decoder: Final = msgspec.msgpack.Decoder(BucketPolicy)


class _PolicyDocument(msgspec.Struct, omit_defaults=True, rename={"statements": "Statement", "version": "Version"}):
    statements: list[dict[str, Any]] | dict[str, Any]
    version: str | None = None


def select_shares(db: sqlite3.Connection, condition: str, values: Any = ()) -> list[Share]:
    """Return the shares that meet an SQL condition, even expired ones."""
    return list(map(_to_share, db.execute(f"SELECT * FROM share WHERE {condition} ORDER BY path, id", values)))


def _to_share(row: tuple[Any, ...]) -> Share:
    lists, policy = row[10:12] or (True, None)  # format 4 lacks these columns
    (lineage,) = row[12:13] or (None,)  # format 5 this one
    (is_of_file,) = row[13:14] or (False,)  # and format 9 this one
    decoded = None if policy is None else _policy_decoder.decode(policy)
    values: tuple[Any, ...] = (*row[:9], bool(lists), decoded, decode_lineage(lineage), bool(is_of_file))
    return Share(*values)


def _encode_policy(policy: BucketPolicy) -> bytes:
    return msgspec.msgpack.encode(omit_unused_fields(policy))


def load_share(db: sqlite3.Connection, share_id: int) -> Share | None:
    """Return the share with this id, if any. It may no longer be active."""
    return next(iter(select_shares(db, "id = ?", (share_id,))), None)


def find_share(db: sqlite3.Connection, *, digest: bytes | None = None, name: str | None = None) -> Share | None:
    """Return the share with this link digest or name, if any. It may no longer be active."""
    column, value = ("digest", digest) if digest is not None else ("name", name)
    return next(iter(select_shares(db, f"{column} = ?", (value,))), None)


def find_public_shares(db: sqlite3.Connection, path: str, now_ms: int) -> list[Share]:
    """Return the active public shares (those without a link) of the normalized path and its ancestors."""
    return [share for one in (path, *paths.ancestors(path)) for share in find_public_shares_of(db, one, now_ms)]


def find_public_shares_of(db: sqlite3.Connection, path: str, now_ms: int) -> list[Share]:
    found = select_shares(db, "digest IS NULL AND path = ?", (path,))
    return [share for share in found if is_share_active(db, share, now_ms)]


def find_public_shares_below(db: sqlite3.Connection, path: str, now_ms: int) -> list[Share]:
    condition = "digest IS NULL AND path > :top || '/' AND path < :top || '0'"  # '0' follows '/'
    found = select_shares(db, condition, {"top": path.rstrip("/")})
    return [share for share in found if is_share_active(db, share, now_ms)]


def find_shares_within(db: sqlite3.Connection, path: str) -> list[Share]:
    """Return all shares at or below a path other than the root."""
    within = "path >= :path AND path < :path || '0' AND (path = :path OR path > :path || '/')"  # '0' follows '/'
    rows = db.execute(
        f"SELECT * FROM share INDEXED BY share_by_path WHERE digest IS NULL AND {within} UNION ALL"
        f" SELECT * FROM share INDEXED BY share_link_by_path WHERE digest IS NOT NULL AND {within}",
        {"path": path},
    )
    return [_to_share(row) for row in rows]


def has_shares_below(db: sqlite3.Connection, directory: str) -> bool:
    below = "path > :top || '/' AND path < :top || '0'"  # '0' follows '/'
    query = (
        f"SELECT 1 FROM share INDEXED BY share_by_path WHERE digest IS NULL AND {below} UNION ALL"
        f" SELECT 1 FROM share INDEXED BY share_link_by_path WHERE digest IS NOT NULL AND {below} LIMIT 1"
    )
    return db.execute(query, {"top": directory.rstrip("/")}).fetchone() is not None


def revoke_shares(db: sqlite3.Connection, ids: Sequence[int]) -> None:
    """End shares together with their creator. A policy keeps its ``Deny`` statements, because their end would publish
    what they hide."""
    keeps_denials = active_format(db) >= Since.DENIED_READS
    for share_id in ids:
        found = select_shares(db, "id = ?", (share_id,)) if keeps_denials else []
        denials = _only_denials(found[0].policy) if found else None
        if denials is None:
            db.execute("DELETE FROM share WHERE id = ?", (share_id,))
        else:
            db.execute("UPDATE share SET lists = 0, policy = ? WHERE id = ?", (_encode_policy(denials), share_id))


def _only_denials(policy: BucketPolicy | None) -> BucketPolicy | None:
    if policy is None:
        return None
    try:
        document = msgspec.json.decode(policy.document, type=_PolicyDocument)
    except msgspec.DecodeError:
        return None  # no node can enforce it either
    statements = document.statements if isinstance(document.statements, list) else [document.statements]
    denials = [statement for statement in statements if statement.get("Effect") == "Deny"]
    if not denials:
        return None
    return BucketPolicy(msgspec.json.encode(_PolicyDocument(denials, document.version)).decode(), [], [])


def delete_shares(db: sqlite3.Connection, shares: Iterable[Share]) -> None:
    db.executemany("DELETE FROM share WHERE id = ?", [(share.id,) for share in shares])


def find_bucket_policy_shares(db: sqlite3.Connection, path: str) -> list[Share]:
    """Return the shares that end when a bucket's policy is deleted: the public ones at or below its path, even expired
    ones, except the ACLs. Those are the bucket's own share with listing, and the shares of file revisions."""
    condition = (
        "digest IS NULL AND revision IS NULL AND path >= :path AND path < :path || '0'"  # '0' follows '/'
        " AND (path > :path || '/' OR path = :path AND (policy IS NOT NULL OR NOT lists))"
    )
    return select_shares(db, condition, {"path": path})


def list_shares(db: sqlite3.Connection, now_ms: int) -> list[Share]:
    """Return the active shares, and those of files that a directory has replaced, so that they can be revoked."""
    return [share for share in select_shares(db, "TRUE") if not _has_ended(db, share, now_ms)]


def shares_of_token(db: sqlite3.Connection, name: str, version: int) -> list[Share]:
    """Return all shares, even expired ones, created by the current token named ``name``. If no token has that name now,
    return the shares of all former tokens of that name. ``version`` is the active data format."""
    token = db.execute("SELECT id, created_ms FROM token WHERE name = ?", (name,)).fetchone()
    if token is None:
        condition, values = "maker = ? AND maker != ''", [name]
    elif version >= Since.LINEAGE:  # with those of its dependent keys
        owners = "token = ? OR token IN (SELECT id FROM token WHERE parent = ? AND token.kind IS NULL)"
        condition, values = f"id IN (SELECT key FROM owner WHERE kind = 'share' AND ({owners}))", [token[0]] * 2
    elif version >= Since.OWNERS:
        condition, values = "id IN (SELECT key FROM owner WHERE kind = 'share' AND token = ?)", [token[0]]
    else:
        condition, values = "maker = ? AND created_ms >= ?", [name, token[1]]
    return select_shares(db, condition, values)


def _has_ended(db: sqlite3.Connection, share: Share, now_ms: int) -> bool:
    """Return True if the share has expired, or is bound to a file revision whose contents were overwritten."""
    if share.expires_at_ms is not None and share.expires_at_ms <= now_ms:
        return True
    return share.revision is not None and _file_contents_revision(db, share.path) != share.revision


def is_share_active(db: sqlite3.Connection, share: Share, now_ms: int) -> bool:
    """Return False if the share has ended, or a directory has taken the place of its file."""
    if _has_ended(db, share, now_ms):
        return False
    if not share.is_of_file:
        return True
    found = namespace.find(db, share.path)
    return found is None or not found.is_directory


def mark_shares_of_files(db: sqlite3.Connection) -> None:
    """Fill the column ``is_of_file`` of the shares that an earlier format has stored."""
    for share in select_shares(db, "TRUE"):
        _mark_if_of_file(db, share.name, share.path)


def _mark_if_of_file(db: sqlite3.Connection, name: str, path: str) -> None:
    found = namespace.find(db, path)
    if found is not None and not found.is_directory:
        db.execute("UPDATE share SET is_of_file = 1 WHERE name = ?", (name,))


def end_shares_of_bucket(db: sqlite3.Connection, path: str) -> None:
    """Revoke all links, public shares and the policy at or below a bucket's path."""
    condition = "path = :path OR (path > :path || '/' AND path < :path || '0')"  # '0' follows '/'
    db.execute(f"DELETE FROM share WHERE {condition}", {"path": path})


def _file_contents_revision(db: sqlite3.Connection, path: str) -> int | None:
    found = namespace.find(db, path)
    return None if found is None or found.is_directory else namespace.to_stat(path, found).contents_revision


class ShareCommandHandler:
    """Applies the share commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta

    def create(self, context: CommandContext, command: ShareCreate) -> Result:
        rules, now_ms = self._meta.rules, self._meta.clock_ms
        _validate_share_create(command, rules)
        entry = namespace.find(self._db, command.path)
        if entry is None:
            raise Rejected(Code.NOT_FOUND, f"{command.path} does not exist")
        if command.revision not in (None, _file_contents_revision(self._db, command.path)):
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"the current contents of {command.path} are not those of revision {command.revision}",
            )
        conflicting = self._find_conflicting_shares(command)
        for one in conflicting:
            if not is_share_active(self._db, one, now_ms):
                continue
            if _is_same_share(one, command):
                return Result(Code.OK, self._meta.revision)
            if command.digest is not None or one.digest is not None or one.path != command.path or one.policy:
                raise Rejected(Code.ALREADY_EXISTS, f"share {one.name!r} already exists: revoke it first")
            if command.lists and not one.lists and command.revision is None:  # older clients always ask for listing
                raise Rejected(
                    Code.ALREADY_EXISTS, f"{one.path} is public without listing: to allow listing, revoke it first"
                )
        if not conflicting:
            self._free_capacity_or_reject(rules)
        delete_shares(self._db, conflicting)
        self._db.execute("DELETE FROM share WHERE expires_at_ms <= ?", (now_ms,))
        expiry_ms = self._capped_expiry_time_ms(context, command.expires_ms)
        self._db.execute(
            "INSERT INTO share (name, path, digest, password, maker, created_ms, expires_at_ms, revision, inode)"
            " VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (
                command.name,
                command.path,
                command.digest,
                command.password,
                command.creator,
                now_ms,
                expiry_ms,
                command.revision,
                None if command.revision is None else entry.inode,
            ),
        )
        if not command.lists:
            self._db.execute("UPDATE share SET lists = 0 WHERE name = ?", (command.name,))
        if self._meta.format >= Since.ENDING_PUBLIC_ACCESS:
            _mark_if_of_file(self._db, command.name, command.path)
        if command.digest is not None and self._meta.format >= Since.LINKS_END_WITH_TOKEN:
            self._db.execute(
                "UPDATE share SET temporary_key = (SELECT id FROM token WHERE id = ? AND kind = 'temporary')"
                " WHERE name = ?",
                (context.token, command.name),
            )
        return Result(Code.CREATED, self._meta.revision)

    def set_bucket_policy(self, context: CommandContext, command: SetBucketPolicy) -> Result:
        rules, now_ms, policy = self._meta.rules, self._meta.clock_ms, command.policy
        _validate_share_create(ShareCreate(command.name, command.path, creator=command.creator), rules)
        _validate_policy(command.path, policy, rules)
        replaced = find_bucket_policy_shares(self._db, command.path)
        if policy is not None and self._meta.format >= Since.INDEPENDENT_SHARES:
            replaced = [one for one in replaced if one.policy is not None]
        expiry_ms = self._capped_expiry_time_ms(context, None)
        if policy is not None:
            if (entry := namespace.find(self._db, command.path)) is None or not entry.is_directory:
                raise Rejected(Code.NOT_FOUND, f"there is no directory {command.path}")
            if [(one.policy, one.expires_at_ms) for one in replaced] == [(policy, expiry_ms)]:
                return Result(Code.OK, self._meta.revision)
            if find_share(self._db, name=command.name) not in (None, *replaced):
                raise Rejected(Code.ALREADY_EXISTS, f"share {command.name!r} already exists: revoke it first")
            if not replaced:
                self._free_capacity_or_reject(rules)
        delete_shares(self._db, replaced)
        if policy is None:
            return Result(Code.OK, self._meta.revision)
        self._db.execute(
            "INSERT INTO share (name, path, maker, created_ms, expires_at_ms, lists, policy)"
            " VALUES (?, ?, ?, ?, ?, ?, ?)",
            (
                command.name,
                command.path,
                command.creator,
                now_ms,
                expiry_ms,
                bool(policy.listable),
                _encode_policy(policy),
            ),
        )
        return Result(Code.CREATED, self._meta.revision)

    def store(self, share: Share, inode: int | None) -> int:
        """Store another cluster's share in place of the one with its name, and return its id."""
        rules = self._meta.rules
        plain = ShareCreate(
            share.name, share.path, share.digest, share.password, None, share.creator, lists=share.lists
        )
        _validate_share_create(plain, rules)
        if share.policy is not None:
            _validate_policy(share.path, share.policy, rules)
            if (share.digest, share.revision) != (None, None):
                raise Rejected(Code.INVALID, "a policy is neither a link nor limited to a version")
        if self._meta.format >= Since.SHARES_END_WITH_ENTRY and namespace.find(self._db, share.path) is None:
            raise Rejected(Code.PRECONDITION_FAILED, "its file or directory does not exist")
        replaced = select_shares(self._db, "name = ? OR digest = ?", (share.name, share.digest))
        if any(one.digest != share.digest for one in replaced):
            raise Rejected(Code.ALREADY_EXISTS, f"share {share.name!r} already exists: revoke it first")
        if not replaced:
            self._db.execute("DELETE FROM share WHERE expires_at_ms <= ?", (self._meta.clock_ms,))
            self._free_capacity_or_reject(rules)
        delete_shares(self._db, replaced)
        policy = None if share.policy is None else _encode_policy(share.policy)
        share_id = self._db.execute(
            "INSERT INTO share (name, path, digest, password, maker, created_ms, expires_at_ms, revision, inode, lists,"
            " policy) VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
            (
                share.name,
                share.path,
                share.digest,
                share.password,
                share.creator,
                share.created_ms,
                share.expires_at_ms,
                share.revision,
                inode,
                share.lists,
                policy,
            ),
        ).lastrowid
        assert share_id is not None
        if self._meta.format >= Since.ENDING_PUBLIC_ACCESS:
            _mark_if_of_file(self._db, share.name, share.path)
        return share_id

    def revoke(self, _context: CommandContext, command: ShareRevoke) -> Result:
        if self._db.execute("DELETE FROM share WHERE name = ?", (command.name,)).rowcount == 0:
            raise Rejected(Code.NOT_FOUND, f"there is no share {command.name!r}")
        return Result(Code.OK, self._meta.revision)

    def _capped_expiry_time_ms(self, context: CommandContext, expires_ms: int | None) -> int | None:
        ends = [] if expires_ms is None else [self._meta.clock_ms + expires_ms]
        if self._meta.format >= Since.OWNERS:
            rows = self._db.execute(
                "SELECT CASE WHEN kind IN ('session', 'key') THEN created_ms + lifetime_ms ELSE expires_at_ms END"
                " FROM token WHERE id = ?",
                (context.token,),
            )
            ends += [end for (end,) in rows if end is not None]
        return min(ends, default=None)

    def _find_conflicting_shares(self, command: ShareCreate) -> list[Share]:
        """Return the shares with the new share's name or link or, if it is public, the public share of its path."""
        found = select_shares(
            self._db,
            "name = :name OR digest = :digest OR (:digest IS NULL AND digest IS NULL AND path = :path)",
            {"name": command.name, "digest": command.digest, "path": command.path},
        )
        return sorted((one for one in found if not one.policy or one.name == command.name), key=lambda one: one.id)

    def _free_capacity_or_reject(self, rules: Rules) -> None:
        """If the limit on shares is reached, delete the inactive shares, or reject the command if all are active."""
        if self._db.execute("SELECT count(*) FROM share").fetchone()[0] < rules.shares_max:
            return
        inactive = "expires_at_ms <= ? OR (inode IS NOT NULL AND inode NOT IN (SELECT inode FROM version))"
        if self._db.execute(f"DELETE FROM share WHERE {inactive}", (self._meta.clock_ms,)).rowcount == 0:
            raise Rejected(
                Code.INVALID,
                f"the limit of {rules.shares_max} shares has been reached: revoke some, or share a directory instead "
                "of its files",
            )


def _validate_share_create(command: ShareCreate, rules: Rules) -> None:
    if not rules.plain_name.fullmatch(command.name):
        raise Rejected(Code.INVALID, f"{command.name!r} is not a valid share name")
    check_path(command.path, rules)
    for what, data in (("digest", command.digest), ("password hash", command.password)):
        if data is not None and len(data) != rules.digest_bytes:
            raise Rejected(Code.INVALID, f"a {what} must have {rules.digest_bytes} bytes, not {len(data)}")
    if command.password is not None and command.digest is None:
        raise Rejected(Code.INVALID, "only a share link can have a password")
    if not command.lists and command.digest is not None:
        raise Rejected(Code.INVALID, "only a public share can be without listing")
    if command.expires_ms is not None:
        check_range("expires_ms", command.expires_ms, 1, rules.clock_ms_max)
    if command.revision is not None:
        check_range("revision", command.revision, 0, INTEGER_MAX)
    check_range("length of the creator's name", len(command.creator.encode()), 0, rules.lease_holder_bytes_max)


def _validate_policy(path: str, policy: BucketPolicy | None, rules: Rules) -> None:
    if path == paths.ROOT:
        raise Rejected(Code.INVALID, "the root directory cannot have a policy")
    if policy is not None:
        for texts in ([policy.document], policy.readable, policy.listable):
            check_range("size of the policy", len(",".join(texts).encode()), 0, rules.policy_bytes_max)
        pairs_max = len(_ANONYMOUS_WRITES) * rules.token_grants_max
        check_range("number of writable patterns", len(policy.writable), 0, pairs_max)
        for action, pattern in policy.writable:
            check_range("size of a pattern", len(pattern.encode()), 0, rules.policy_bytes_max)
            if action not in _ANONYMOUS_WRITES:
                raise Rejected(Code.INVALID, f"a policy cannot allow the action {action!r}")


def _is_same_share(existing: Share, command: ShareCreate) -> bool:
    """Return True if the command would create the same share. A link's expiry differs on each retry, and is ignored."""
    same = (existing.name, existing.path, existing.digest, existing.password, existing.revision, existing.lists) == (
        command.name,
        command.path,
        command.digest,
        command.password,
        command.revision,
        command.lists,
    )
    if command.digest is None:
        return same and command.expires_ms is None and existing.expires_at_ms is None and existing.policy is None
    return same and (command.expires_ms is None) == (existing.expires_at_ms is None)
