"""Restores the configuration of buckets, before their files, and knows the version IDs that those files had."""

from __future__ import annotations

from contextlib import suppress
from typing import NamedTuple

from raftfs import buckets
from raftfs.backup.manifest import DirectoryLine, FileLine
from raftfs.buckets import MalformedSetting, Versioning
from raftfs.client import AsyncClient, Transaction
from raftfs.client.export_pages import TreeEntry


class _Bucket(NamedTuple):
    """The ``line`` of a directory that is restored as a bucket, and the cluster's directory at that path, if any."""

    line: DirectoryLine
    present: TreeEntry | None


class BucketRestorer:
    """A bucket that exists keeps its configuration. Only a full restore adds the settings that it lacks."""

    def __init__(self, client: AsyncClient, *, is_full: bool) -> None:
        self._client = client
        self._is_full = is_full
        self._buckets: dict[str, _Bucket] = {}
        self._versioning: dict[str, Versioning] = {}  # by bucket, with the revisions of the backed-up cluster
        self.notes: list[str] = []

    def preview(self, path: str, line: DirectoryLine, present: TreeEntry | None) -> None:
        """Take note of a directory that is about to be restored to ``path``."""
        if not buckets.is_bucket_path(path) or not buckets.reserved_part(line.metadata):
            return
        self._buckets[path] = _Bucket(line, present)
        with suppress(MalformedSetting):  # ``restore`` reports it
            self._versioning[path] = buckets.decode_versioning(line.metadata)

    def version_id(self, path: str, line: FileLine) -> str | None:
        """Return the version ID of a file that is restored to ``path``. Backups by older releases do not record it, but
        it was the file's revision then, unless its metadata has changed since its contents."""
        if line.version_id is not None:
            return line.version_id
        versioning = self._versioning.get(buckets.bucket_of(path) or "", Versioning())
        return versioning.version_id("", line.revision) or None

    async def restore(self, *, with_authors: bool) -> None:
        """Create the buckets that have a configuration. ``with_authors``: record the authors from the backup."""
        for path, bucket in self._buckets.items():
            if not (settings := await self._settings_to_add(path, bucket)):
                continue
            tx = Transaction()
            tx.mkdir(path, exist_ok=True)
            tx.set_metadata(path, settings)
            if with_authors:
                tx._attribute_to(bucket.line.author)
            await self._client.commit(tx)
            if not with_authors:  # a transaction ignores the settings if the directory exists already
                await self._client.set_metadata(path, settings)

    async def _settings_to_add(self, path: str, bucket: _Bucket) -> dict[str, str | None]:
        present = {} if bucket.present is None else bucket.present.metadata
        settings: dict[str, str | None] = {}
        for name, key in buckets.SETTING_KEYS.items():
            wanted = bucket.line.metadata.get(key)
            if not wanted or wanted == present.get(key):
                continue
            if key in present or not (self._is_full or bucket.present is None):
                self.notes.append(f"{path} keeps its setting {name}, which differs from the backup's")
                continue
            try:
                value = buckets.decode_setting(bucket.line.metadata, name)
            except MalformedSetting:
                self.notes.append(f"the setting {name} of {path} is not restored, because it is malformed")
                continue
            if name == "versioning":  # the backup's toggles are revisions of another cluster
                settings |= Versioning().switched(value, await self._client.revision()).encode()
            else:
                settings[key] = wanted
        return settings
