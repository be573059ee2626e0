"""Public access in a restore. Only a complete restore of a cluster brings it back.

A cluster that is in use may have ended it since the backup. So any other restore publishes nothing, and lists what the
backup had public.
"""

import shlex
from collections.abc import Container, Iterable, Sequence
from contextlib import suppress

from raftfs.client.threads import run_in_thread
from raftfs.common import paths
from raftfs.copying.backup.archive.manifest import EntryLine
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.tree_comparison import Root
from raftfs.copying.portable.configuration import ignores_public_acls
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.denials import denies_reads, has_only_denials, only_denials
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import Forbidden
from raftfs.models.bucket_policy import with_bucket_name
from raftfs.models.configuration import Configuration, PublicShareRecord


def describe_exposure(target: str, wanted: Configuration, cluster: Configuration) -> list[str]:
    """Describe the cluster's public shares that would publish more at and below ``target`` than ``wanted`` does."""
    known = wanted.public_shares or []
    if ignores_public_acls(wanted) and not ignores_public_acls(cluster):
        known = [one for one in known if not one.suspended]
    allowed = {_access(one) for one in known if one.version is None}
    return [
        f"the {_noun(share)} of {share.path} would publish restored files: remove it with "
        f"`raftfs share delete {share.share_name}`"
        for share in cluster.public_shares or ()
        if share.path == paths.ROOT or paths.is_inside(share.path, target)
        if _access(share) not in allowed and not has_only_denials(share)
    ]


def select_denials(configuration: Configuration, bucket_paths: Container[str]) -> Configuration:
    """Return the policies of these buckets with only their ``Deny`` statements, which must precede the files' ACLs."""
    policies = [one for one in configuration.public_shares or () if one.path in bucket_paths and denies_reads(one)]
    return Configuration(public_shares=list(map(only_denials, policies)))


async def describe_left_private(job: RestoreJob, roots: Sequence[Root], snapshot_revision: int | None) -> list[str]:
    """Return a note for each share and policy that applied to the ``roots``, and one for their ACLs."""
    contents = job.contents
    cluster = Configuration()
    with suppress(Forbidden):  # restoring files needs no permission outside their paths
        cluster = await read_configuration(job.client, Omissions(), ["public_shares"])
    present = {_access(one) for one in cluster.public_shares or ()}
    notes = []
    for share in contents.configuration.public_shares or ():
        for root in roots:
            if paths.is_inside(share.path, root.top) or paths.is_inside(root.top, share.path):
                moved = _relocate(share, root)
                is_in_force = _access(moved) in present and (moved is not share or root.target == root.top)
                if not is_in_force:
                    notes.append(_describe_share(share, moved, root))
    acls = await run_in_thread(_find_acls, contents.entries(snapshot_revision), roots)
    return [*notes, *acls.lines("left private: ")]


def _relocate(share: PublicShareRecord, root: Root) -> PublicShareRecord:
    """A share above the root stays as it is."""
    path = root.relocate(share.path)
    if path is None:
        return share
    policy = share.policy and with_bucket_name(share.policy, share.path[1:], path[1:])
    return share.model_copy(update={"path": path, "policy": share.policy if path == share.path else policy})


def _describe_share(share: PublicShareRecord, moved: PublicShareRecord, root: Root) -> str:
    if moved is share:
        return f"left private: {root.target}, to which the {_noun(share)} of {share.path} applied"
    if moved.policy is not None:
        return f"left private: {moved.path}, which had this bucket policy: {moved.policy}"
    command = ["raftfs", "share", "create", moved.path, "--public"]
    if not moved.listing:
        command.append("--no-listing")
    return f"left private: {moved.path}, which had a public share; `{shlex.join(command)}` publishes it"


def _find_acls(entries: Iterable[EntryLine], roots: Sequence[Root]) -> Omissions:
    found = Omissions()
    for line in entries:
        for root in roots:
            if line.public and (path := root.relocate(line.path)):
                found.add("path", "the backup has the ACL public-read there", path)
    return found


def _access(share: PublicShareRecord) -> tuple[str, str | None, bool]:
    return share.path, share.policy, share.listing


def _noun(share: PublicShareRecord) -> str:
    return "public share" if share.policy is None else "bucket policy"
