"""Compares the versions of a key with their copies, reading all data on both sides."""

from blake3 import blake3

from raftfs import errors
from raftfs.client.http.body import SeekableBody
from raftfs.copying.migration.comparison import different_attributes, match_key, version_name
from raftfs.copying.migration.directories import plan_directory_key
from raftfs.copying.migration.listing import ListedVersion
from raftfs.copying.migration.objects import VERSION_ERRORS, ObjectReader
from raftfs.copying.migration.pairing import KeyPair
from raftfs.copying.migration.report import MISSING_IN_TARGET, NOT_IN_SOURCE, ImportRun
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.portable.version_export import read_version
from raftfs.copying.portable.versions import StoredVersion, VersionRecord


class KeyVerifier:
    def __init__(self, run: ImportRun, bucket: SourceBucket, reader: ObjectReader) -> None:
        self._run = run
        self._bucket = bucket
        self._reader = reader

    async def process(self, pair: KeyPair) -> None:
        name = f"{self._bucket.name}/{pair.key}"
        if pair.key.endswith("/"):
            if await plan_directory_key(self._run, self._reader, pair) is not None:
                self._run.add_difference("key", name, "it is missing in raftfs, or its attributes differ")
            return
        match = match_key(pair, self._reader, is_versioned=self._bucket.is_versioned)
        for one in match.surplus:
            self._run.add_difference("version", version_name(one.record), NOT_IN_SOURCE)
        if not match.surplus and not match.is_in_order:
            self._run.add_difference("key", name, "its versions have another order in raftfs")
        for version, record, copy in zip(pair.listed, match.records, match.copies, strict=True):
            if copy is not None:
                reason = await self._compare(version, record, copy)
            elif match.replaced:
                reason = "raftfs has it with another time, size or ETag"
            else:
                reason = MISSING_IN_TARGET
            if reason is not None:
                self._run.add_difference("version", version_name(record), reason)

    async def _compare(self, version: ListedVersion, record: VersionRecord, copy: StoredVersion) -> str | None:
        """Return how the copy differs, if it does."""
        is_data_equal = True
        if not version.is_marker:
            try:
                content = await self._reader.read(version, record)
                digest = await _hash(content.data)
            except VERSION_ERRORS as error:
                return error.detail
            record = self._reader.with_skipped_acl(content.record or record, is_copy_public=copy.record.public)
            try:
                is_data_equal = await _hash(await read_version(self._run.target, copy)) == digest
            except (errors.NotFound, errors.Pruned, errors.CorruptData, errors.ChunkUnavailable) as error:
                return f"raftfs cannot read it ({error.code})"
        names = different_attributes(record, copy.record, with_locks=self._bucket.has_locks)
        if not is_data_equal:
            names.append("data")
        return f"it differs in raftfs: {'; '.join(names)}" if names else None


async def _hash(data: bytes | SeekableBody) -> bytes:
    hasher = blake3()
    if isinstance(data, bytes):
        hasher.update(data)
    else:
        async for piece in data.chunks():
            hasher.update(piece)
    return hasher.digest()
