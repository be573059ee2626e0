"""Reads the configuration as the commands that would import it. Requires data format 6.

Each function yields the records after the key ``after`` in order, with their keys. It yields None in place of a record
that it has examined and skipped, so that the caller can bound its work.
"""

import sqlite3
from collections import deque
from collections.abc import Iterator
from typing import Final

from raftfs.common import paths
from raftfs.server.state import commands
from raftfs.server.state.access.access_policies import iter_access_policies
from raftfs.server.state.access.ancestors import without_importers
from raftfs.server.state.access.bindings import find_binding, list_bindings
from raftfs.server.state.access.shares import find_share, is_share_active
from raftfs.server.state.access.tokens import EXPORTED_TOKENS, find_s3_secret, load_token, load_token_grants
from raftfs.server.state.commands import (
    ImportBinding,
    ImportHistoryPolicy,
    ImportLifecycle,
    ImportQuota,
    ImportShare,
    ImportSnapshot,
    ImportToken,
    SetBinding,
    SetQuota,
    Stat,
    TokenCreate,
)
from raftfs.server.state.files.quota_list import walk_quota_candidates
from raftfs.server.state.files.quotas import load_quota
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.lifecycle.table import load_lifecycle, load_rule_authors
from raftfs.server.state.object_lock_records import ObjectLockConfiguration
from raftfs.server.state.ownership import load_owner
from raftfs.server.state.public_access import is_share_suspended
from raftfs.server.state.storage.schema import ROOT_INODE
from raftfs.server.state.tables import namespace
from raftfs.server.state.version_tables.history_policies import select_history_policies
from raftfs.server.state.version_tables.locked_versions import load_object_lock_configurations

QUOTA_SEARCH_ENTRIES_MAX: Final = 10_000  # near the root; if quotas remain, an export walks the whole tree

type Export[T] = Iterator[tuple[str, T | None]]


def export_buckets(db: sqlite3.Connection, after: str, now_ms: int) -> Export[Stat]:
    query = "SELECT name, inode FROM dirent WHERE parent = ? AND name > ? ORDER BY name"
    for name, inode in db.execute(query, (ROOT_INODE, after)):
        found = namespace.current_version(db, inode)
        yield name, namespace.to_stat(f"/{name}", found) if found.is_directory else None


def export_object_locks(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ObjectLockConfiguration]:
    for one in sorted(load_object_lock_configurations(db), key=lambda one: one.path):
        if one.path > after:
            yield one.path, one


def export_history_policies(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportHistoryPolicy]:
    for stored in select_history_policies(db, "path > :after ORDER BY path", after=after):
        yield stored.path, ImportHistoryPolicy(stored.path, stored.policy, stored.ended_ms)


def export_rules(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportLifecycle]:
    for (path,) in db.execute("SELECT path FROM lifecycle WHERE path > ? ORDER BY path", (after,)):
        if (found := load_lifecycle(db, path)) is None:
            yield path, None
        else:
            yield path, ImportLifecycle(path, found.rules, load_rule_authors(db, path), found.is_paused)


def export_bindings(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportBinding]:
    for one in list_bindings(db):
        if one.name > after:
            binding = SetBinding(
                one.name, one.provider, one.claim, one.value, one.grants, replace=True, conditions=one.conditions
            )
            yield one.name, ImportBinding(binding, one.created_ms, without_importers(one.lineage))


def export_access_policies(db: sqlite3.Connection, after: str, now_ms: int) -> Export[commands.SetAccessPolicy]:
    for policy in iter_access_policies(db, after):
        yield policy.name, commands.SetAccessPolicy(policy)


def export_tokens(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportToken]:
    """Sessions and temporary keys are left out: their clients request new ones."""
    query = f"SELECT name, id, used_ms, bindings FROM token WHERE name > ? AND {EXPORTED_TOKENS} ORDER BY name"
    for name, token_id, used_ms, numbers in db.execute(query, (after,)):
        found = load_token(db, token_id)
        if found is None or (found.expires_at_ms is not None and found.expires_at_ms <= now_ms):
            yield name, None
            continue
        bindings = None
        if found.person is not None:
            stored = [find_binding(db, number=int(number)) for number in numbers.split()]
            bindings = sorted(one.name for one in stored if one is not None)
        token = TokenCreate(
            name,
            [] if found.parent else found.grants,
            found.digest,
            requests_per_s=found.requests_per_s,
            s3_secret=find_s3_secret(db, name),
            is_issuer=found.is_issuer,
        )
        command = ImportToken(
            token,
            created_ms=found.created_ms,
            expires_at_ms=found.expires_at_ms,
            used_ms=used_ms,
            person=found.person or found.creator,
            bindings=bindings,
            lifetime_ms=found.lifetime_ms,
            owner=load_owner(db, "token", token_id, now_ms),
            lineage=without_importers(found.lineage),
            parent=found.parent_name,
            restriction=found.restriction,
            policies=found.policies,
            is_disabled=found.is_disabled,
            details=found.details,
            parent_grants=load_token_grants(db, found.parent) if found.parent else None,
        )
        yield name, command


def export_links(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportShare]:
    return _export_shares(db, "digest IS NOT NULL", after, now_ms)


def export_public_shares(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportShare]:
    return _export_shares(db, "digest IS NULL", after, now_ms)


def _export_shares(db: sqlite3.Connection, condition: str, after: str, now_ms: int) -> Export[ImportShare]:
    for (name,) in db.execute(f"SELECT name FROM share WHERE name > ? AND {condition} ORDER BY name", (after,)):
        share = find_share(db, name=name)
        if share is None or not is_share_active(db, share, now_ms):
            yield name, None
            continue
        file = None if share.revision is None else namespace.find(db, share.path)
        command = ImportShare(
            name=name,
            path=share.path,
            digest=share.digest,
            password=share.password,
            creator=share.creator,
            created_ms=share.created_ms,
            expires_at_ms=share.expires_at_ms,
            version=None if file is None else (file.modified_ms, file.size),
            lists=share.lists,
            policy=share.policy,
            is_suspended=share.digest is None and is_share_suspended(db, share, share.path, lists=True),
            owner=load_owner(db, "share", share.id, now_ms),
            lineage=without_importers(share.lineage),
        )
        yield name, command


def export_snapshots(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportSnapshot]:
    for one in load_snapshots(db):
        has_expired = one.expires_at_ms is not None and one.expires_at_ms <= now_ms
        if one.name > after and not has_expired:
            yield one.name, ImportSnapshot(one, load_owner(db, "snapshot", one.name, now_ms))


def export_quotas(db: sqlite3.Connection, after: str, now_ms: int) -> Export[ImportQuota]:
    candidates: Iterator[tuple[str, bool]]
    if (shallow := _find_shallow_quotas(db)) is None:
        candidates = walk_quota_candidates(db, [paths.ROOT], after)
    else:
        in_order = sorted(shallow, key=lambda path: path.split("/"))
        candidates = ((path, True) for path in in_order if path.split("/") > after.split("/"))
    for path, may_have in candidates:
        quota = load_quota(db, path) if may_have else None
        if quota is None or (quota.files_max, quota.bytes_max) == (None, None):
            yield path, None
            continue
        found = namespace.find(db, path)
        assert found is not None
        owner = load_owner(db, "quota", found.inode, now_ms)
        yield path, ImportQuota(SetQuota(path, quota.files_max, quota.bytes_max), quota.counts_kept, owner)


def _find_shallow_quotas(db: sqlite3.Connection) -> list[str] | None:
    """Return the paths of all quotas if they are near the root, as most are, which saves a walk of the whole tree."""
    missing = {inode for (inode,) in db.execute("SELECT inode FROM quota")}
    found = [paths.ROOT] if ROOT_INODE in missing else []
    missing.discard(ROOT_INODE)
    pending = deque([("", ROOT_INODE)])
    budget = QUOTA_SEARCH_ENTRIES_MAX
    while missing and pending:
        directory, parent = pending.popleft()
        rows = db.execute("SELECT name, inode FROM dirent WHERE parent = ? LIMIT ?", (parent, budget)).fetchall()
        budget -= len(rows)
        if budget == 0:
            return None
        for name, inode in rows:
            pending.append((f"{directory}/{name}", inode))
            if inode in missing:
                missing.remove(inode)
                found.append(f"{directory}/{name}")
    return found


def count_access_records(db: sqlite3.Connection, now_ms: int) -> dict[str, int]:
    """Return the size of each section that only administrators may read."""
    unexpired = "coalesce(expires_at_ms > :now, 1)"
    queries = {
        "bindings": "SELECT count(*) FROM binding",
        "access_policies": "SELECT count(*) FROM access_policy",
        "tokens": f"SELECT count(*) FROM token WHERE {EXPORTED_TOKENS} AND {unexpired}",
        "links": f"SELECT count(*) FROM share WHERE digest IS NOT NULL AND {unexpired}",
    }
    return {section: db.execute(query, {"now": now_ms}).fetchone()[0] for section, query in queries.items()}
