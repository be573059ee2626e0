"""Pairs each key of the source with its history in the cluster, and reports the keys that cannot be paths."""

from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NamedTuple

from raftfs import errors, limits
from raftfs.common import paths
from raftfs.copying.migration.hidden_keys import add_hidden_keys
from raftfs.copying.migration.listing import ListedVersion, list_keys
from raftfs.copying.migration.report import ImportRun
from raftfs.copying.migration.seaweedfs_listing import SeaweedfsListing
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.portable.version_export import export_versions, read_histories
from raftfs.copying.portable.versions import KeyHistory
from raftfs.interfaces.s3.operations.object_versions import can_exist


class KeyPair(NamedTuple):
    """A key with its versions on both sides, oldest first. ``present`` is empty for a key that ends in a slash."""

    key: str
    listed: list[ListedVersion]
    present: KeyHistory


async def pair_keys(run: ImportRun, bucket: SourceBucket) -> AsyncGenerator[KeyPair]:
    """Join the two listings, which have the same order. Raises SourceError."""
    client = run.target
    root_length = len(bucket.path) + 1
    highest_path = ""
    overdue = set[str]()  # the cluster's paths that the source may still list
    async with (
        aclosing(_list_representable_keys(run, bucket)) as keys,
        aclosing(export_versions(client, bucket.path, all_files=True)) as histories,
    ):
        history = await anext(histories, None)
        async for listed in keys:
            key = listed[0].key
            path = f"{bucket.path}/{key}"
            if key.endswith("/"):
                yield KeyPair(key, listed, KeyHistory(path[:-1], []))
                continue
            if path <= highest_path:  # not every store sorts by bytes
                overdue.discard(path)
                yield KeyPair(key, listed, (await read_histories(client, [path]))[path])
                continue
            highest_path = path
            present = KeyHistory(path, [])
            while history is not None and history.path <= path:
                if history.path == path:
                    present = history
                elif run.source.is_seaweedfs and _is_later_in_tree(history.path, path):
                    overdue.add(history.path)
                else:
                    yield KeyPair(history.path[root_length:], [], history)
                history = await anext(histories, None)
            yield KeyPair(key, listed, present)
        while history is not None:
            yield KeyPair(history.path[root_length:], [], history)
            history = await anext(histories, None)
    for path in sorted(overdue):
        yield KeyPair(path[root_length:], [], (await read_histories(client, [path]))[path])


def _is_later_in_tree(path: str, listed_path: str) -> bool:
    """Return True if SeaweedFS lists a path after one that follows it in byte order, such as a-1 after a/1."""
    return path.split("/") > listed_path.split("/")


def _list_all_keys(run: ImportRun, bucket: SourceBucket) -> AsyncGenerator[list[ListedVersion]]:
    if run.source.is_seaweedfs and bucket.is_versioned:
        return SeaweedfsListing(run.source, bucket.name).list_keys()
    keys = list_keys(run.source, bucket.name, is_versioned=bucket.is_versioned)
    return add_hidden_keys(run, bucket, keys) if run.minio_drives else keys


async def _list_representable_keys(run: ImportRun, bucket: SourceBucket) -> AsyncGenerator[list[ListedVersion]]:
    files = list[str]()  # the existing keys with which the current key begins
    async with aclosing(_list_all_keys(run, bucket)) as keys:
        async for listed in keys:
            run.report.listed += len(listed)
            latest = listed[-1]
            while files and not latest.key.startswith(files[-1]):
                files.pop()
            reason = _why_not_a_path(bucket, latest.key)
            if reason is None and not latest.is_marker and any(latest.key.startswith(f"{one}/") for one in files):
                reason = "another key is one of its parent directories; rename either of them at the source"
            if reason is None and latest.key.endswith("/") and latest.size:
                reason = "a key that ends in / is a directory in raftfs, and cannot have data"
            limit = run.version_id_characters_max
            if any(one.id is not None and (len(one.id) > limit or not can_exist(one.id)) for one in listed):
                reason = f"this cluster limits a version ID to {limit} visible ASCII characters"
            if reason is not None:
                run.add_difference("key", f"{bucket.name}/{latest.key}", reason)
                continue
            if not latest.is_marker and not latest.key.endswith("/"):
                files.append(latest.key)
            yield listed


def _why_not_a_path(bucket: SourceBucket, key: str) -> str | None:
    path = f"{bucket.path}/{key.removesuffix('/')}"
    try:
        if paths.normalize(path) == path:
            return None
    except errors.InvalidPath:
        pass
    return (
        "it is not a path: it has an empty name (as in a//b), the name . or .., or a name of more than "
        f"{limits.COMPONENT_BYTES_MAX} bytes; rename it at the source"
    )
