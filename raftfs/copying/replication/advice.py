"""Builds the errors with which replication rejects a request. Each message suggests commands that resolve the problem,
ready to run apart from credentials. ``tests/copying/replication/test_advice.py`` runs all of them."""

import shlex
from collections.abc import Sequence
from typing import NamedTuple, Self

from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.common.disk.space import FULL_DISK_ADVICE
from raftfs.errors import Conflict, Diverged, StorageFull, Unavailable
from raftfs.models.replication import FailedPath, FollowStatus, Marker


def _endpoints_argument(cluster: AsyncClient | str) -> str:
    return cluster if isinstance(cluster, str) else ",".join(cluster.options.endpoints)


def _format_command(*words: str) -> str:
    return f"`{shlex.join(('raftfs', *words))}`"


class FollowArgs(NamedTuple):
    """The arguments of ``raftfs replicate``: the addresses of the source and the target, and the replicated paths."""

    source: str
    target: str
    roots: Sequence[str]

    @classmethod
    def from_clients(cls, source: AsyncClient, target: AsyncClient | str, roots: Sequence[str] = (paths.ROOT,)) -> Self:
        """Build the arguments from clients. ``target`` may also be the URL of a bucket."""
        return cls(_endpoints_argument(source), _endpoints_argument(target), roots)

    @property
    def is_target_a_bucket(self) -> bool:
        return self.target.lower().startswith("s3://")

    @property
    def swapped_roles(self) -> FollowArgs:
        return FollowArgs(self.target, self.source, self.roots)

    def command(self, verb: str, *words: str) -> str:
        return _format_command("replicate", verb, "--from", self.source, "--to", self.target, *words)

    def once_command(self, *options: str, roots: Sequence[str] | None = None) -> str:
        """Return a command with ``--once``, since the given ``options`` do not suit a long-running service."""
        return self.command("run", *options, "--once", *(roots or self.roots))

    def failback_command(self, *options: str) -> str:
        return self.command("failback", *options, "--once")

    def promote_command(self) -> str:
        return _format_command("replicate", "promote", "--to", self.target)

    def reseed_hint(self) -> str:
        retention = (
            "the old files survive only if the bucket has versioning enabled"
            if self.is_target_a_bucket
            else "a snapshot keeps the old files"
        )
        return f"{self.once_command('--reseed')} replaces the target's files with the source's ({retention})"


def _describe_cluster(cluster_id: str, identity: str | None) -> str:
    return cluster_id if identity is None else f"{cluster_id} (identity {identity[:8]})"


def same_cluster_id_error(cluster_id: str) -> Conflict:
    return Conflict(
        f"the source and the target have the same cluster id, {cluster_id}: --from and --to must be two clusters "
        "with different cluster_id settings"
    )


def wrong_direction_error(request: FollowArgs, source: FollowStatus, marker: Marker) -> Conflict:
    return Conflict(
        f"the cluster {source.cluster_id} is a standby of {marker.source}: swap --from and --to, as in "
        f"{request.swapped_roles.once_command(roots=marker.paths)}"
    )


def both_are_standbys_error(request: FollowArgs, marker: Marker) -> Conflict:
    return Conflict(
        "each cluster is the standby of the other, which can happen after a rollback. Promote the one with the "
        f"newer files. If that is the target, run {request.promote_command()} and then "
        f"{request.swapped_roles.once_command(roots=marker.paths)}"
    )


def switchover_unfinished_error(request: FollowArgs, source: FollowStatus) -> Unavailable:
    return Unavailable(
        f"the cluster {source.cluster_id} is not promoted yet. If the switchover was interrupted, finish it with "
        f"{request.swapped_roles.command('promote')}"
    )


def target_not_empty_error(request: FollowArgs, path: str, *, was_source: bool = False) -> Conflict:
    back = (
        "If the target used to be the source, fail back, which merges or preserves its changes: "
        f"{request.failback_command()}. "
    )
    return Conflict(
        f"the target already contains {path}, which replication would destroy: move it away first. "
        f"{back * was_source}Alternatively, {request.reseed_hint()}"
    )


def bucket_not_empty_error(request: FollowArgs, key: str) -> Conflict:
    has_prefix = "/" in request.target[len("s3://") :]
    elsewhere = request._replace(target=request.target + ("-2" if has_prefix else "/copy"))
    return Conflict(
        f"the bucket already contains {key}, which replication would destroy: move it away with an S3 client, or "
        f"use another prefix, as in {elsewhere.once_command()}"
    )


def bucket_inside_source_error(path: str) -> Conflict:
    return Conflict(
        f"the source contains {path}, so the bucket is stored inside the paths that would be replicated to it: "
        "use a bucket outside this cluster"
    )


def source_mismatch_error(request: FollowArgs, marker: Marker, source: FollowStatus) -> Conflict:
    if marker.source != source.cluster_id:
        what = f"the target replicates from the cluster {marker.source}, not from {source.cluster_id}"
    elif marker.source_identity is not None:
        what = (
            f"the target replicates from the cluster {_describe_cluster(marker.source, marker.source_identity)}, but "
            "the source is a different cluster with the same name, "
            f"{_describe_cluster(source.cluster_id, source.identity)}"
        )
    else:
        what = (
            "the source has neither the last change nor any of the files that the target replicated from "
            f"{marker.source}, so it appears to be a different cluster with the same name"
        )
    back = (
        ""
        if request.is_target_a_bucket
        else f"If the source was restored from a backup, keep the target's files with {request.promote_command()} "
        f"and then {request.swapped_roles.failback_command()}. "
    )
    return Conflict(f"{what}. Check --from. {back}To replicate from this source instead, {request.reseed_hint()}")


def paths_mismatch_error(request: FollowArgs, marker: Marker) -> Conflict:
    return Conflict(
        f"the target replicates {', '.join(marker.paths)}, not {', '.join(request.roots)}: continue with "
        f"{request.once_command(roots=marker.paths)}, or change the paths with {request.once_command('--change-paths')}"
    )


def source_lost_changes_error(request: FollowArgs, marker: Marker) -> Diverged:
    keep = (
        "Copy the objects that you need out of the bucket"
        if request.is_target_a_bucket
        else f"Keep them with {request.promote_command()} and then {request.swapped_roles.failback_command()}"
    )
    return Diverged(
        "the source has lost changes that the target already replicated (up to revision "
        f"{marker.bookmark.revision}), probably in a recovery or a rollback. {keep}, or discard them with "
        f"{request.once_command('--compare', roots=marker.paths)}"
    )


def target_promoted_error(request: FollowArgs) -> Conflict:
    back = (
        "To keep the changes of both clusters, make the source its standby with "
        f"{request.swapped_roles.failback_command()}. "
    )
    return Conflict(
        f"the target was promoted, and no longer replicates. {back * (not request.is_target_a_bucket)}To restart "
        f"replication, {request.reseed_hint()}"
    )


def files_skipped_error(request: FollowArgs, failures: Sequence[FailedPath]) -> Conflict:
    return Conflict(
        f"the target would be missing files that replication skipped, starting with {failures[0].path}: "
        f"{failures[0].reason}. {request.command('status')} lists them. Fix them at the source and repeat this "
        f"command, or stop the source's clients and promote the target without these files: {request.promote_command()}"
    )


def failback_unfinished_error(request: FollowArgs) -> Conflict:
    return Conflict(
        f"the target's own changes are not merged yet: finish the failback first with {request.failback_command()}"
    )


def source_not_promoted_error(request: FollowArgs, source: FollowStatus) -> Conflict:
    return Conflict(
        f"the cluster {source.cluster_id} is not promoted: a failback begins with "
        f"{request.swapped_roles.promote_command()}"
    )


def never_a_standby_error(request: FollowArgs, source: FollowStatus, target: FollowStatus) -> Conflict:
    what = f"the cluster {source.cluster_id} was not a standby of {target.cluster_id}"
    if target.marker is not None and target.marker.is_promoted:
        return Conflict(
            f"{what}: --from must be the cluster that was promoted, as in {request.swapped_roles.failback_command()}"
        )
    roots = None if target.marker is None else target.marker.paths
    return Conflict(f"{what}, so there is nothing to fail back: replicate with {request.once_command(roots=roots)}")


def not_the_former_source_error(
    request: FollowArgs, source: FollowStatus, marker: Marker, target: FollowStatus
) -> Conflict:
    return Conflict(
        f"the cluster {source.cluster_id} was a standby of {_describe_cluster(marker.source, marker.source_identity)}, "
        f"and {_describe_cluster(target.cluster_id, target.identity)} is neither that cluster nor a restored copy of "
        f"it. Check the addresses. To merge its files into {source.cluster_id} and make it the standby anyway, run "
        f"{request.failback_command('--force')}"
    )


def standby_of_other_source_error(request: FollowArgs, target: FollowStatus, marker: Marker) -> Conflict:
    return Conflict(
        f"the cluster {target.cluster_id} is a standby of {marker.source}: promote it first with "
        f"{request.promote_command()}"
    )


def target_promoted_later_error(request: FollowArgs, source: FollowStatus, target: FollowStatus) -> Conflict:
    return Conflict(
        f"the cluster {target.cluster_id} was promoted after {source.cluster_id}: swap --from and --to, as in "
        f"{request.swapped_roles.failback_command()}"
    )


def _without_advice(error: StorageFull) -> str:
    """The node's own advice has a command without an endpoint, which would show another cluster."""
    return error.detail.removesuffix(f". {FULL_DISK_ADVICE}")


def _capacity_hint(target: str) -> str:
    return f"{_format_command('cluster', 'capacity', '--endpoint', target)} shows how to free space on it"


def target_full_error(request: FollowArgs, error: StorageFull) -> StorageFull:
    return StorageFull(
        f"the target is full ({_without_advice(error)}). {_capacity_hint(request.target)}, and "
        f"{request.once_command('--delete-before')} applies the source's deletions first"
    )


def too_full_to_promote_error(target: AsyncClient, snapshot: str | None, error: StorageFull) -> StorageFull:
    url = _endpoints_argument(target)
    delete = f"{_format_command('snapshot', 'delete', snapshot or '', '--endpoint', url)} releases the change, and "
    return StorageFull(
        f"the target is too full to undo an unfinished change ({_without_advice(error)}). "
        f"{delete * bool(snapshot)}{_capacity_hint(url)}. Then repeat "
        f"{_format_command('replicate', 'promote', '--to', url)}"
    )
