"""Creates a bucket in the cluster and keeps its configuration equal to the source's.

The bucket's metadata has a receipt: a digest of the source's URL, and of each setting as it was last imported. A bucket
without it belongs to someone else, and a setting that differs from it was changed in raftfs. Both are left alone.
"""

import hashlib
import json
from collections.abc import Collection
from contextlib import aclosing
from typing import Any, Final

import msgspec

from raftfs import errors
from raftfs.common import paths
from raftfs.common.buckets import S3_KEYS, SETTING_KEYS, has_listing_acl, without_reserved_keys
from raftfs.copying.migration.policy import canonical_text
from raftfs.copying.migration.report import CHANGED_IN_TARGET, IMPORTER, ImportRun
from raftfs.copying.migration.settings import SourceBucket
from raftfs.copying.portable.configuration import Change, is_part_of_policy
from raftfs.copying.portable.configuration_writer import apply_changes
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.portable.version_export import export_versions
from raftfs.copying.portable.version_writer import VersionWriter
from raftfs.copying.portable.versions import DirectoryRecord
from raftfs.models.buckets import NEW_NAME_RULE, is_new_bucket_name
from raftfs.models.configuration import (
    BucketRecord,
    HistoryPolicyRecord,
    LockRecord,
    PublicShareRecord,
    QuotaRecord,
    RulesRecord,
    Section,
)

_RECEIPT_KEY: Final = "s3:import"
_BUCKET_FIELDS: Final = {field.replace("_", "-"): field for field, key in SETTING_KEYS.items() if key in S3_KEYS}
"""Name of a setting → field of ``BucketRecord``."""

_RESTRICTIONS: Final = ("versioning", "object-lock", "public-access-block", "ownership")
"""The settings that must be in effect before any version is written."""
_BEFORE_OBJECTS: Final = ("cors", "tags", "lifecycle", "quota")
AFTER_OBJECTS: Final = ("notifications",)
"""Written last, so that the receivers get no event for each imported object."""

_BLOCK_MISSING: Final = "it is left out, because raftfs has not imported the RestrictPublicBuckets that suspends it"


class _Receipt(msgspec.Struct):
    source: str
    settings: dict[str, str] = {}


class TargetBucket:
    def __init__(self, run: ImportRun, source: SourceBucket) -> None:
        self._run = run
        self._client = run.target
        self._source = source
        self._path = source.path
        self._receipt = _Receipt(source_digest(run))
        self._may_replace = run.overwrites
        self._exists = False
        self._matching = set[str]()  # the settings that equal the source's by now, or would without a dry run

    async def prepare(self) -> str | None:
        """Claim the bucket, and write or compare what precedes its objects. Return the reason if it is skipped."""
        if (reason := await self._claim()) is not None:
            return reason
        # Outdated grants end before a block is lifted, and a suspended policy follows its block.
        is_policy_late = self._source.is_policy_suspended
        await self.reconcile(["acl"] if is_policy_late else ["acl", "policy"])
        if not await self._check_public_shares():
            return "it is skipped, because raftfs would publish its objects"
        if not await self.reconcile(_RESTRICTIONS):
            return "it is skipped, because its versions depend on a setting that raftfs has rejected"
        await self.reconcile(["policy", *_BEFORE_OBJECTS] if is_policy_late else _BEFORE_OBJECTS)
        return None

    async def _check_public_shares(self) -> bool:
        """Report the public shares that the source lacks. Return False if no object may be copied because of them.
        A suspended one counts too, as the import may lift its block."""
        may_continue = True
        for share in await self._client.shares.list():
            applies = share.path == paths.ROOT or (self._exists and paths.is_inside(share.path, self._path))
            if share.type != "public" or not applies:
                continue
            name = "policy" if share.policy or is_part_of_policy(share.path, share.listing) else "acl"
            if share.policy and await self._is_policy_managed():
                continue
            if name == "acl" and share.path == self._path and name in self._matching:  # a dry run has not revoked it
                continue
            what = "bucket policy" if share.policy else "public share"
            finding = f"the {what} of {share.path} in raftfs can publish objects that are private at the source"
            remedy = f"`raftfs share delete {share.name}` ends that"
            if self._run.skips(self._source.name, name):
                self._run.add_note(f"{self._source.name}: {finding}; {remedy}.")
            else:
                skip = f"--skip {self._source.name}:{name} accepts it"
                self._run.add_difference("bucket", self._source.name, f"{finding}; {remedy}, and {skip}")
                may_continue = False
        return may_continue or self._run.mode == "verify"

    async def _is_policy_managed(self) -> bool:
        """Return True if the bucket's policy has come from the source, or will be replaced by the source's."""
        digest = _digest(await self._client.buckets.show_policy(self._source.name))
        if digest == self._receipt.settings.get("policy"):
            return True
        settings = self._source.settings
        return "policy" in settings and (self._may_replace or digest == _digest(settings["policy"]))

    async def _claim(self) -> str | None:
        """Create the bucket, or check that the import may write to it. Return the reason if it may not."""
        try:
            entry = await self._client.stat(self._path)
        except errors.NotFound:
            return await self._create()
        if entry.type != "directory":
            return "raftfs has a file of that name"
        if has_listing_acl(self._path, entry.public, entry.metadata) and not self._run.skips(self._source.name, "acl"):
            return "it is skipped, because its ACL in raftfs lets anyone list it; remove that, or pass --skip acl"
        self._exists = True
        receipt = _decode_receipt(entry.metadata.get(_RECEIPT_KEY, ""))
        if receipt is not None and receipt.source == self._receipt.source:
            self._receipt = receipt
            return None
        if self._run.mode == "verify":
            return None
        async with aclosing(export_versions(self._client, self._path, all_files=True)) as histories:
            has_objects = await anext(histories, None) is not None
        if has_objects and not self._run.overwrites:
            origin = "were not imported" if receipt is None else "were imported from another URL"
            return f"it exists in raftfs with objects that {origin}; --overwrite imports into it anyway"
        await self._write_directory(entry.created_ms, without_reserved_keys(entry.metadata))
        return None

    async def _create(self) -> str | None:
        if self._run.mode == "verify":
            return "it is missing in raftfs"
        if not is_new_bucket_name(self._source.name):
            return f"the name of a bucket in raftfs must have {NEW_NAME_RULE}"
        self._may_replace = True
        if self._run.mode == "import":
            created = await self._client.buckets.create(self._source.name)
            self._exists = True
            await self._write_directory(created.created_ms, {})
        return None

    async def _write_directory(self, local_created_ms: int, metadata: dict[str, str]) -> None:
        if self._run.mode != "import":
            return
        created_ms = self._source.created_ms or local_created_ms
        metadata = metadata | self._encode_receipt()
        record = DirectoryRecord(
            path=self._path, modified_ms=created_ms, created_ms=created_ms, metadata=metadata, author=IMPORTER
        )
        async with VersionWriter(self._client) as writer:
            await writer.add_directory(record)

    def _encode_receipt(self) -> dict[str, str]:
        return {_RECEIPT_KEY: msgspec.json.encode(self._receipt).decode()}

    async def reconcile(self, names: Collection[str]) -> bool:
        """Write or compare these settings. Return False if the cluster rejected one of them."""
        present = await self._read_settings()
        digests = dict(self._receipt.settings)
        is_complete = True
        for name in filter(self._source.settings.__contains__, names):
            wanted = self._source.settings[name]
            present_digest = _digest(present.get(name))
            lacks_block = self._source.is_policy_suspended and "public-access-block" not in self._matching
            if name == "policy" and wanted is not None and present_digest != _digest(wanted) and lacks_block:
                self._report(name, _BLOCK_MISSING)
                wanted = None
            if present_digest != _digest(wanted):
                if self._run.mode == "verify":
                    self._report(name, "it differs in raftfs")
                    continue
                if not self._may_replace and present_digest != digests.get(name, _digest(None)):
                    self._report(name, f"{CHANGED_IN_TARGET}, and --skip accepts the difference")
                    continue
                if not await self._write_setting(name, wanted, present):
                    is_complete = False
                    continue
            self._matching.add(name)
            if wanted is None:
                digests.pop(name, None)
            else:
                digests[name] = _digest(wanted)
        if self._run.mode == "import" and digests != self._receipt.settings:
            self._receipt.settings = digests
            await self._client.set_metadata(self._path, self._encode_receipt())
        return is_complete

    async def _read_settings(self) -> dict[str, Any]:
        """Return the settings in the form of ``SourceBucket.settings``."""
        if not self._exists:
            return {}
        bucket = await self._client.buckets.show(self._source.name)
        rules = (await self._client.admin.lifecycle.show(self._path)).rules
        fields = bucket.model_dump()
        settings = {name: fields[field] for name, field in _BUCKET_FIELDS.items()}
        if bucket.object_lock is not None:
            settings["object-lock"] = bucket.object_lock.model_dump(exclude={"path"})
        settings["lifecycle"] = [rule.model_dump() for rule in rules] or None
        settings["quota"] = bucket.quota.bytes_max
        settings["quota-of-files"] = bucket.quota.files_max
        settings["policy"] = bucket.policy
        settings["acl"] = "public-read" if bucket.public else None
        settings["history-policy"] = bucket.history_policy
        return settings

    async def _write_setting(self, name: str, wanted: Any, present: dict[str, Any]) -> bool:
        if wanted is None and name in ("versioning", "object-lock"):
            self._report(name, "it is enabled in raftfs, which cannot be undone")
            return True
        if name == "object-lock":
            days = (wanted["days"] or 0) + 365 * (wanted["years"] or 0)
            if reason := self._run.why_not_retained(days):
                self._report(name, reason)
                return False
        if self._run.mode == "dry-run":
            return True
        changed = present | {name: wanted}
        section, old = self._record(name, present)
        _, new = self._record(name, changed)
        changes = [Change(section, (new or old).key, old, new)]
        if name == "versioning" and wanted == "Suspended" and present["history-policy"] is None:
            # Only enabling versioning would set this. It goes first, as a later run skips what is already equal.
            changes.insert(0, Change("history_policies", self._path, None, HistoryPolicyRecord(path=self._path)))
        for change in changes:
            rejected = Omissions()
            await apply_changes(self._client, [change], rejected)
            for omission in rejected:
                self._report(name, omission.reason)
            if rejected:
                return False
        present[name] = wanted
        return True

    def _record(self, name: str, settings: dict[str, Any]) -> tuple[Section, Any]:
        """Return the section and the portable record that hold a setting. The record is None if there is none."""
        if name in _BUCKET_FIELDS:
            fields = {field: settings[setting] for setting, field in _BUCKET_FIELDS.items()}
            return "buckets", BucketRecord(path=self._path, **fields)
        value = settings.get(name)
        match name:
            case "object-lock":
                return "locks", value and LockRecord(path=self._path, **value)
            case "lifecycle":
                # A rule would delete versions that the next run imports again, so rules wait for the cutover.
                return "rules", value and RulesRecord(path=self._path, rules=value, paused=True)
            case "quota":
                quota = QuotaRecord(path=self._path, bytes_max=value, files_max=settings["quota-of-files"])
                return "quotas", None if quota.bytes_max is quota.files_max is None else quota
            case "policy":
                return "public_shares", value and PublicShareRecord(path=self._path, policy=value)
            case _:
                return "public_shares", value and PublicShareRecord(path=self._path)

    def _report(self, name: str, reason: str) -> None:
        self._run.add_difference("setting", f"{self._source.name} ({name})", reason)


async def list_imported_buckets(run: ImportRun) -> list[str]:
    """Return the names of the cluster's buckets that were imported from this source."""
    names = []
    async for entry in run.target.list("/"):
        receipt = _decode_receipt(entry.metadata.get(_RECEIPT_KEY, ""))
        if receipt is not None and receipt.source == source_digest(run):
            names.append(entry.name)
    return names


def source_digest(run: ImportRun) -> str:
    """Return what identifies the source in the cluster's records."""
    return _digest(run.source.url)


def _decode_receipt(text: str) -> _Receipt | None:
    try:
        return msgspec.json.decode(text, type=_Receipt)
    except msgspec.MsgspecError:
        return None


def _digest(value: Any) -> str:
    if isinstance(value, str) and value.lstrip().startswith("{"):  # a policy
        text = canonical_text(json.loads(value))
    else:
        text = json.dumps(value, sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]
