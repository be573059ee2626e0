"""Restores a whole backup into an empty cluster, or selected paths into a running one. ``restoring`` has the steps."""

import shlex
from collections.abc import Sequence
from contextlib import closing
from typing import Final

from msgspec.structs import replace

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.client.argument_types import local_path
from raftfs.client.format_check import require_served_format
from raftfs.client.options import StrPath
from raftfs.client.progress import ProgressCallback
from raftfs.client.threads import open_in_thread, run_in_thread
from raftfs.common import buckets, paths
from raftfs.copying.backup.archive.contents import BackupContents
from raftfs.copying.backup.archive.sealed_secrets import unseal
from raftfs.copying.backup.archive.store import Source
from raftfs.copying.backup.arguments import check_client, check_source
from raftfs.copying.backup.gaps import WITHOUT_HISTORY, WITHOUT_SECRETS
from raftfs.copying.backup.restoring.bucket_scope import BucketScope
from raftfs.copying.backup.restoring.cluster_scope import ClusterScope
from raftfs.copying.backup.restoring.configuration_restore import omit_secrets, restore_configuration
from raftfs.copying.backup.restoring.file_restore import FileRestore
from raftfs.copying.backup.restoring.job import Existing, RestoreJob
from raftfs.copying.backup.restoring.public_access import describe_left_private
from raftfs.copying.backup.result import Restored
from raftfs.copying.backup.tree_comparison import Root
from raftfs.copying.portable import permissions
from raftfs.copying.portable.configuration import NOUNS
from raftfs.copying.portable.omissions import OMISSION_EXAMPLES_MAX, Omission
from raftfs.errors import Forbidden, InvalidRequest, NotFound, StorageFull
from raftfs.models.configuration import ADMIN_SECTIONS

_ENCRYPTED: Final = "they are encrypted; add them with --only-secrets --identity FILE, or pass --no-secrets"
_SECRET_KINDS: Final = frozenset(NOUNS[section] for section in ADMIN_SECTIONS)
_HISTORY_KINDS: Final = frozenset({"version", NOUNS["snapshots"]})


async def restore(
    client: AsyncClient,
    source: Source,
    *,
    name: str | None = None,
    identity: StrPath | None = None,
    secrets: bool = True,
    object_lock: bool = True,
    history: bool = True,
    report: ProgressCallback | None = None,
    concurrency: int = limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT,
) -> Restored:
    """Restore a whole backup into an empty cluster, then verify every file against the backup. Lifecycle rules are
    paused until ``fs.admin.lifecycle.resume`` is called. Requires ``admin:/``.

    - ``name``: the backup to restore. The default is the newest.
    - ``identity``: a file with the private key that decrypts the tokens, S3 keys and share links.
    - ``secrets``: False leaves those out.
    - ``object_lock``: restore the object lock of directories, the retention and legal hold of each version, and the
      locks of snapshots. A retention in compliance mode cannot be undone.
    - ``history``: restore noncurrent versions, delete markers and snapshots.
    - ``report``: a progress callback, called with ``raftfs.client.Progress``.
    - ``concurrency``: the number of large files, or batches of small ones, written in parallel.

    A cluster that contains only part of the backup counts as empty, so an interrupted restore can be resumed. Raises
    Conflict if the cluster has other files or another client writes to it during the restore, NotFound, InvalidRequest
    if the identity does not fit, CorruptData if the backup is corrupt (after all intact files are restored), and any
    error from writing to the cluster.

    Raises Incomplete, after everything else is restored, if the backup is incomplete, if it has secrets and there is no
    ``identity``, or if the cluster rejects a part of the configuration.
    """
    check_client(client)
    check_source(source)
    identity = None if identity is None else local_path("identity", identity)
    if identity is not None and not secrets:
        raise InvalidRequest("a restore without secrets takes no identity")
    with closing(await open_in_thread(BackupContents, source, name)) as contents:
        job = RestoreJob(client, contents, object_lock, history, report, concurrency)
        decrypted = None
        if identity is not None and contents.secrets is not None:
            decrypted = await run_in_thread(unseal, contents.secrets, identity, job.omissions)
        else:
            omit_secrets(contents, _ENCRYPTED if secrets else WITHOUT_SECRETS, job.omissions)
        await require_served_format(client)
        if not await permissions.is_admin(client):
            raise Forbidden(
                "restoring a whole backup requires admin:/. `--path /` restores only the current files",
                outcome="not_applied",
            )
        scope = ClusterScope(job, decrypted)
        await scope.inspect_cluster()
        try:
            await scope.run()
        except StorageFull as error:
            error.detail += ". Once the cluster has space, repeat the restore to resume it"
            raise
        scope.raise_if_anything_failed()
        return job.finish(_find_gaps(job, secrets=secrets))


def _find_gaps(job: RestoreJob, *, secrets: bool) -> list[Omission]:
    """Return what the backup lacks. It does not count against a restore that was asked to leave it out."""
    gaps = []
    for gap in job.contents.omissions:
        if gap.what in _SECRET_KINDS and not secrets:
            gap = replace(gap, reason=WITHOUT_SECRETS)
        elif gap.what in _HISTORY_KINDS and not job.history:
            gap = replace(gap, reason=WITHOUT_HISTORY)
        gaps.append(gap)
    return gaps


async def restore_secrets(
    client: AsyncClient, source: Source, identity: StrPath, *, name: str | None = None
) -> tuple[str, ...]:
    """Add a backup's tokens, S3 keys, share links and bindings to a cluster, which can be in use, and return notes on
    what was added and left out. Those that the cluster has under the same name stay. Requires ``admin:/``.
    Raises NotFound if the backup has no secrets, InvalidRequest if the identity does not fit, and Incomplete if the
    cluster rejects any."""
    check_client(client)
    check_source(source)
    identity = local_path("identity", identity)
    with closing(await open_in_thread(BackupContents, source, name)) as contents:
        if contents.secrets is None:
            raise NotFound(f"backup {contents.info.name} has no secrets, because it was created without a recipient")
        job = RestoreJob(client, contents)
        secrets = await run_in_thread(unseal, contents.secrets, identity, job.omissions)
    await require_served_format(client)
    if not await permissions.is_admin(client):
        raise Forbidden("restoring secrets requires admin:/", outcome="not_applied")
    await restore_configuration(job, secrets)
    return job.finish().notes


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
        job = RestoreJob(client, contents, object_lock, history, report, concurrency, existing)
        job.notes += await describe_left_private(job, roots, tree)
        complete: dict[Root, BucketScope] = {}
        for root in roots if is_admin and tree is None else ():
            scope = BucketScope(job, root)
            if await scope.inspect_cluster():
                complete[root] = scope

        async def restore_buckets() -> None:
            for scope in complete.values():
                await scope.run()

        if others := [root for root in roots if root not in complete]:
            files = FileRestore(job, others, tree, is_admin=is_admin)
            await files.run(before_writing=restore_buckets)
            if files.omissions:
                job.notes += dict.fromkeys(_advise_complete_restore(root, tree, is_admin=is_admin) for root in others)
        else:
            await restore_buckets()
        for scope in complete.values():
            scope.raise_if_anything_failed()
        gaps = _find_gaps(job, secrets=False)
        return job.finish([gap for gap in gaps if any(_may_concern(gap, root.top) for root in complete)])


def _may_concern(gap: Omission, bucket: str) -> bool:
    """An omission names only its first few paths."""
    if gap.what in _SECRET_KINDS or gap.what == NOUNS["snapshots"]:
        return False
    words = [word for example in gap.examples for word in (example, example.rpartition(" of ")[2])]
    return len(gap.examples) == OMISSION_EXAMPLES_MAX or any(paths.is_inside(word, bucket) for word in words)


def _advise_complete_restore(root: Root, snapshot_revision: int | None, *, is_admin: bool) -> str:
    """Say why only the current files were restored, and how to get the rest."""
    bucket = root.top if buckets.is_bucket_path(root.top) else buckets.bucket_of(root.top)
    if not is_admin:
        reason = "a complete restore requires admin:/"
    elif snapshot_revision is not None:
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


def _find_snapshot(contents: BackupContents, name: str) -> int:
    revisions = {one.name: one.revision for one in contents.snapshot_records()}
    if name not in revisions:
        newest = ", ".join(list(revisions)[-limits.BACKUP_LINES_MAX :]) or "none"
        raise NotFound(f"backup {contents.info.name} has no snapshot {name!r}; its newest snapshots: {newest}")
    return revisions[name]
