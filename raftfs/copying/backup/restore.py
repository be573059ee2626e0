"""Restores a whole backup into an empty cluster, or selected paths into a running one.

A *complete* restore brings back everything with its original IDs and times: a whole backup (``ClusterRestore``), or a
bucket that the cluster lacks (``BucketRestore``). Other paths, and these where that is not possible, are written as new
versions (``FileRestore``).
"""

import logging
import shlex
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.argument_types import local_path
from raftfs.client.format_check import require_served_format
from raftfs.client.options import StrPath
from raftfs.client.progress import ProgressCallback
from raftfs.client.threads import open_in_thread, run_in_thread
from raftfs.common import buckets, paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.sealed_secrets import unseal
from raftfs.copying.backup.archive.store import Source
from raftfs.copying.backup.arguments import check_client, check_source
from raftfs.copying.backup.restoring.bucket_restore import BucketOptions, BucketRestore
from raftfs.copying.backup.restoring.cluster_restore import ClusterOptions, ClusterRestore
from raftfs.copying.backup.restoring.configuration_restore import omit_secrets, omit_sections, restore_access
from raftfs.copying.backup.restoring.file_restore import Existing
from raftfs.copying.backup.restoring.path_restore import ONLY_COMPLETE, PathOptions, PathRestore
from raftfs.copying.backup.restoring.public_access import describe_left_private
from raftfs.copying.backup.result import Restored
from raftfs.copying.backup.tree_comparison import Root
from raftfs.copying.portable import permissions
from raftfs.copying.portable.configuration import NOUNS, select_paths
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import Conflict, Forbidden, InvalidRequest, NotFound, StorageFull
from raftfs.models.configuration import Section

log = logging.getLogger(__name__)

_NEEDS_ADMIN: Final = "that requires admin:/"
_SECRETS_NEED_ADMIN: Final = "restoring secrets requires admin:/"
_IN_USE: Final = "that requires an empty cluster, and this one has been in use"
_CLUSTER_SECTIONS: Final[tuple[Section, ...]] = ("settings", "cors_origins", "bindings", "access_policies", "snapshots")
_NOT_IN_BUCKETS: Final = frozenset(NOUNS[section] for section in (*_CLUSTER_SECTIONS, "tokens"))


async def restore(
    client: AsyncClient,
    source: Source,
    *,
    name: str | None = None,
    identity: StrPath | None = None,
    object_lock: bool = True,
    history: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore a whole backup into an empty cluster, then verify every file against the backup. Lifecycle rules are
    paused until ``fs.admin.lifecycle.resume`` is called. Without ``admin:/``, only the current files and the settings
    of their directories are restored, the rules are disabled instead, and ``identity`` is rejected.

    - ``name``: the backup to restore. The default is the newest.
    - ``identity``: a file with the private key that decrypts the tokens, S3 keys and share links.
    - ``object_lock``: restore the object lock of directories, the retention and legal hold of each version, and the
      locks of snapshots. A retention in compliance mode cannot be undone.
    - ``history``: restore noncurrent versions, delete markers and snapshots.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of large files, or batches of small ones, written in parallel.

    A cluster that contains only part of the backup counts as empty, so an interrupted restore can be resumed. Raises
    Conflict if the cluster has other files or another client writes to it during the restore, NotFound, InvalidRequest
    if the identity does not fit, CorruptData if the backup is corrupt (after all intact files are restored), and any
    error from writing to the cluster.
    """
    check_client(client)
    check_source(source)
    identity = None if identity is None else local_path("identity", identity)
    with closing(await open_in_thread(BackupContents, source, name)) as contents:
        omissions = Omissions()
        secrets = None
        if identity is not None and contents.secrets is not None:
            secrets = await run_in_thread(unseal, contents.secrets, identity, omissions)
        options = ClusterOptions(object_lock, history, secrets, concurrency)
        try:
            return await _restore_everything(client, contents, omissions, options, report)
        except StorageFull as error:
            error.detail += ". Once the cluster has space, repeat the restore to resume it"
            raise


async def _restore_everything(
    client: AsyncClient,
    contents: BackupContents,
    omissions: Omissions,
    options: ClusterOptions,
    report: ProgressCallback | None,
) -> Restored:
    info = contents.info
    await require_served_format(client)
    is_admin = await permissions.is_admin(client)
    if options.secrets is not None and not is_admin:
        raise Forbidden(_SECRETS_NEED_ADMIN, outcome="not_applied")
    complete = ClusterRestore(client, contents, omissions, options)
    if is_admin and await complete.inspect_cluster():
        if options.secrets is None:
            omit_secrets(contents, "they are encrypted; add them with --only-secrets --identity FILE", omissions)
        revision = await complete.run(report)
        return Restored(
            backup=info,
            revision=revision,
            written=info.files + info.directories - complete.same,
            same=complete.same,
            skipped=0,
            size=info.size,
            notes=(*contents.describe_gaps(), *omissions.lines("not restored: "), *complete.notes),
            versions=complete.versions,
            snapshots=complete.snapshots,
        )
    reason = _IN_USE if is_admin else _NEEDS_ADMIN
    if options.secrets is not None:
        raise Conflict(
            "the cluster is not empty: it has files or versions that no complete restore has written. Use a new "
            "cluster, or pass --only-secrets. Nothing was written",
            outcome="not_applied",
        )
    if contents.header.format > 1:
        log.warning("warning: restoring only the current files, not old versions, snapshots or credentials: %s", reason)
    omit_sections(contents.configuration, (*_CLUSTER_SECTIONS, "quotas"), reason, omissions)
    omit_secrets(contents, reason, omissions)
    omissions.add("old version", reason, count=info.versions)
    fallback = PathOptions("refuse", options.object_lock, options.concurrency, is_full=True, is_admin=is_admin)
    roots = [Root(paths.ROOT, paths.ROOT)]
    done = await PathRestore(client, contents, roots, omissions, fallback).run(report)
    return replace(done, notes=(*await describe_left_private(client, contents, roots, None), *done.notes))


async def restore_secrets(
    client: AsyncClient, source: Source, identity: StrPath, *, name: str | None = None
) -> tuple[str, ...]:
    """Add a backup's tokens, S3 keys, share links and bindings to a cluster, which can be in use, and return notes on
    what was added and left out. Those that the cluster has under the same name stay. Requires ``admin:/``.
    Raises NotFound if the backup has no secrets, and InvalidRequest if the identity does not fit."""
    check_client(client)
    check_source(source)
    identity = local_path("identity", identity)
    with closing(await open_in_thread(BackupContents, source, name)) as contents:
        if contents.secrets is None:
            raise NotFound(f"backup {contents.info.name} has no secrets, because it was created without a recipient")
        omissions = Omissions()
        secrets = await run_in_thread(unseal, contents.secrets, identity, omissions)
    await require_served_format(client)
    if not await permissions.is_admin(client):
        raise Forbidden(_SECRETS_NEED_ADMIN, outcome="not_applied")
    notes = await restore_access(client, secrets, omissions)
    return (*omissions.lines("not restored: "), *notes)


async def restore_paths(
    client: AsyncClient,
    source: Source,
    tops: Sequence[str],
    *,
    to: str | None = None,
    existing: Existing = "refuse",
    name: str | None = None,
    snapshot: str | None = None,
    object_lock: bool | None = None,
    history: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore selected files and directories to their original paths, or a single one to the path ``to``.

    A bucket (a top-level directory) that the cluster lacks is restored completely, also under another name: with its
    versions, their IDs, times and locks, and its settings, quotas and paused lifecycle rules. That requires
    ``admin:/``, and no ``snapshot``. It raises Conflict before the first write if the cluster's own configuration would
    publish or delete the restored data. Of all other paths, the current files are restored as new versions.

    Nothing is published: the notes list the public shares, bucket policies and ACLs that the backup has there.

    - ``existing``: how to handle an existing file that differs from the backup. "refuse" raises AlreadyExists before
      anything is written, "skip" keeps the file, and "replace" overwrites it.
    - ``snapshot``: restore the files as they were in this snapshot of the backup.
    - ``object_lock``: as for ``restore``. It is on by default only for a complete bucket whose original is not in the
      cluster. A directory keeps the lifecycle rules and the default retention that it already has, and they apply to
      the restored files.

    The other arguments are the same as for ``restore``. Files that are not in the backup are never deleted. A file
    where the backup has a directory, or vice versa, always raises AlreadyExists. A file that changes during the restore
    is not overwritten, and raises Conflict. Also raises NotFound if the backup does not contain a path, InvalidRequest,
    and the errors of ``restore``.
    """
    check_client(client)
    check_source(source)
    tops = [paths.normalize(top) for top in tops]
    if not tops or (to is not None and len(tops) != 1):
        raise InvalidRequest("specify the paths to restore; a different target can be given only for a single path")
    for number, top in enumerate(tops):
        if any(paths.is_inside(top, other) for other in tops[:number] + tops[number + 1 :]):
            raise InvalidRequest(f"{top} is specified twice, either directly or through a parent directory")
    roots = [Root(top, top if to is None else paths.normalize(to)) for top in tops]
    with closing(await open_in_thread(BackupContents, source, name)) as contents:
        await require_served_format(client)
        is_admin = await permissions.is_admin(client)
        tree = None if snapshot is None else _find_snapshot(contents, snapshot)
        omissions = Omissions()
        complete: dict[Root, BucketRestore] = {}
        if is_admin and tree is None:
            bucket_options = BucketOptions(existing, object_lock, history, concurrency)
            for root in roots:
                bucket = BucketRestore(client, contents, root, omissions, bucket_options)
                if await bucket.inspect_cluster():
                    complete[root] = bucket

        async def restore_buckets() -> None:
            for bucket in complete.values():
                await bucket.run(report)

        if others := [root for root in roots if root not in complete]:
            options = PathOptions(
                existing,
                object_lock,
                concurrency,
                is_admin=is_admin,
                snapshot_revision=tree,
                before_writing=restore_buckets,
            )
            done = await _restore_current_files(client, contents, others, options, report)
        else:
            await restore_buckets()
            done = Restored(contents.info, StoreRevision(0), written=0, same=0, skipped=0, size=0)
        done = _add_buckets(done, list(complete.values()), contents, omissions)
        return replace(done, notes=(*await describe_left_private(client, contents, roots, tree), *done.notes))


async def _restore_current_files(
    client: AsyncClient,
    contents: BackupContents,
    roots: list[Root],
    options: PathOptions,
    report: ProgressCallback | None,
) -> Restored:
    omissions = Omissions()
    selected = select_paths(contents.configuration, [root.top for root in roots], Omissions())
    omit_sections(selected, ["quotas"], ONLY_COMPLETE, omissions)
    done = await PathRestore(client, contents, roots, omissions, options).run(report)
    if not omissions:
        return done
    advice = dict.fromkeys(_advise_complete_restore(root, options) for root in roots)
    return replace(done, notes=(*done.notes, *advice))


def _advise_complete_restore(root: Root, options: PathOptions) -> str:
    """Say why only the current files were restored, and how to get the rest."""
    bucket = root.top if buckets.is_bucket_path(root.top) else buckets.bucket_of(root.top)
    if not options.is_admin:
        reason = "a complete restore requires admin:/"
    elif options.snapshot_revision is not None:
        reason = "a snapshot has only the files of its time"
    elif root.top == bucket and buckets.is_bucket_path(root.target):
        reason = f"{root.target} exists, so only its current files were restored"
    else:
        reason = "only a whole bucket is restored completely"
    words = shlex.join(["--path", bucket or "/BUCKET", "--to", "/NEW-NAME"])
    return (
        f"{reason}. To get all versions, IDs and settings, restore with `{words}`, or delete the bucket and restore it "
        "under its own name. `raftfs backup cat` reads a single old version"
    )


def _add_buckets(
    done: Restored, complete: list[BucketRestore], contents: BackupContents, omissions: Omissions
) -> Restored:
    """Add the results of the complete buckets to that of the other paths, or raise the error of one."""
    if not complete:
        return done
    for bucket in complete:
        bucket.raise_if_anything_failed()
    notes = [*contents.describe_gaps(ignored=_NOT_IN_BUCKETS), *omissions.lines("not restored: ")]
    notes += [note for bucket in complete for note in bucket.notes]
    return replace(
        done,
        revision=max(done.revision, *(bucket.revision for bucket in complete)),
        written=done.written + sum(bucket.written for bucket in complete),
        same=done.same + sum(bucket.same for bucket in complete),
        skipped=done.skipped + sum(bucket.skipped for bucket in complete),
        size=done.size + sum(bucket.size for bucket in complete),
        notes=(*notes, *done.notes),
        versions=sum(bucket.versions for bucket in complete),
    )


def _find_snapshot(contents: BackupContents, name: str) -> int:
    revisions = {one.name: one.revision for one in contents.snapshot_records()}
    if name not in revisions:
        newest = ", ".join(list(revisions)[-limits.BACKUP_LINES_MAX :]) or "none"
        raise NotFound(f"backup {contents.info.name} has no snapshot {name!r}; its newest snapshots: {newest}")
    return revisions[name]
