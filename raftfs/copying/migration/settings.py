"""Reads the configuration of a bucket at the source, with the gateway's parsers, and reports what raftfs lacks."""

import json
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Any, Final
from xml.etree import ElementTree

import msgspec
from pydantic import ValidationError

from raftfs import limits
from raftfs.common.buckets import PublicAccessBlock
from raftfs.copying.migration import acls, policy
from raftfs.copying.migration.listing import malformed_response
from raftfs.copying.migration.report import ImportRun
from raftfs.copying.migration.source import SourceError
from raftfs.interfaces.s3 import cors
from raftfs.interfaces.s3.notify import rules as notifications
from raftfs.interfaces.s3.operations.objects import parse_tagging
from raftfs.interfaces.s3.operations.settings.object_lock import parse_default_retention
from raftfs.interfaces.s3.operations.settings.public_access_block import parse_block
from raftfs.interfaces.s3.protocol import lifecycle, xml
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models.bucket_policy import MalformedPolicy, UnsupportedPolicy, parse_new_policy
from raftfs.models.buckets import RECEIVER_ARN_PATTERN, BucketSettings
from raftfs.models.lifecycle import LifecycleRule

OPTIONAL_SETTINGS: Final = (
    "acl",
    "cors",
    "encryption",
    "lifecycle",
    "logging",
    "notifications",
    "object-lock",
    "ownership",
    "policy",
    "public-access-block",
    "quota",
    "replication",
    "tags",
    "versioning-options",
    "website",
)
"""The settings that an import can skip."""
NOT_ENCRYPTED: Final = (
    "raftfs does not encrypt objects: encrypt its disks, declare that with `raftfs cluster settings "
    "encrypted_storage=1`, then pass --skip encryption"
)

_RESTRICTIONS: Final = ("public-access-block", "ownership")
_UNSUPPORTED: Final = {
    "replication": ("Rule", "raftfs replicates whole clusters with `raftfs replicate`"),
    "website": (None, "raftfs does not serve buckets as websites"),
    "logging": ("LoggingEnabled", "raftfs does not write access logs into buckets"),
}
"""Subresource → the element that shows that it is in use, and why it is left out."""


@dataclass
class SourceBucket:
    """A bucket of the source. ``settings`` has, by name, the part of each setting that raftfs can represent, as a JSON
    value. None means that it is not configured. A setting that is skipped or unreadable is missing."""

    name: str
    created_ms: int | None
    settings: dict[str, Any] = field(default_factory=dict)
    honors_acls: bool = False
    """Whether the ACLs of objects can make them public."""
    may_deny_reads: bool = False
    """Whether its policy may override those ACLs."""
    is_policy_suspended: bool = False
    """Whether it has ``RestrictPublicBuckets``."""

    @property
    def path(self) -> str:
        return f"/{self.name}"

    @property
    def is_versioned(self) -> bool:
        return self.settings["versioning"] is not None

    @property
    def has_locks(self) -> bool:
        return self.settings.get("object-lock") is not None


async def read_bucket(run: ImportRun, name: str, created_ms: int | None) -> SourceBucket | None:
    """Return None, after reporting why, if the bucket is encrypted, or may have unknown versions or locks."""
    reader = _SettingsReader(run, SourceBucket(name, created_ms))
    return reader.bucket if await reader.read_all() else None


class _SettingsReader:
    def __init__(self, run: ImportRun, bucket: SourceBucket) -> None:
        self._run = run
        self.bucket = bucket

    async def read_all(self) -> bool:
        for name, read in (("versioning", self._read_versioning), ("object-lock", self._read_object_lock)):
            if not await self._read_setting(name, read):
                self._run.add_difference("bucket", self.bucket.name, f"it is skipped, as its {name} setting is unknown")
                return False
        if await self._is_in_use("encryption", None):
            self._report("encryption", f"the bucket is skipped, because {NOT_ENCRYPTED}")
            return False
        await self._read_setting("cors", self._read_cors)
        await self._read_setting("tags", self._read_tags)
        await self._read_setting("lifecycle", self._read_lifecycle)
        await self._read_setting("notifications", self._read_notifications)
        if self._run.source.is_minio:
            await self._read_setting("quota", self._read_minio_quota)
        await self._read_access()
        for name, (element, reason) in _UNSUPPORTED.items():
            if await self._is_in_use(name, element):
                self._report(name, reason)
        return True

    async def _read_setting(self, name: str, read: Callable[[], Awaitable[Any]]) -> bool:
        """Return False if it failed. The target then keeps the value that it has."""
        if self._skips(name) and name not in _RESTRICTIONS:
            return True
        try:
            self.bucket.settings[name] = await read()
        except SourceError as error:
            self._report_unreadable(name, error)
        except S3Error as error:
            self._report(name, f"raftfs cannot represent it: {error.message}")
        except ValidationError as error:
            self._report(name, f"raftfs cannot represent it: {error.errors()[0]['msg']}")
        return name in self.bucket.settings

    def _skips(self, name: str) -> bool:
        return self._run.skips(self.bucket.name, name)

    def _report(self, name: str, reason: str) -> None:
        if not self._skips(name):
            self._run.add_difference("setting", f"{self.bucket.name} ({name})", reason)

    def _report_unreadable(self, name: str, error: SourceError) -> None:
        if error.is_denied:
            self._report(name, "the source's access key has no permission to read it")
        else:
            self._report(name, f"the source cannot return it ({error})")

    async def _fetch(self, subresource: str) -> bytes | None:
        """Return None if the setting is not configured, or if the source does not have that feature."""
        if self._run.source.is_minio and subresource in ("acl", "publicAccessBlock", "ownershipControls"):
            return None
        try:
            body = (await self._run.source.request("GET", self.bucket.path, {subresource: ""})).body
        except SourceError as error:
            if error.is_not_implemented or _means_not_configured(error, subresource):
                return None
            raise
        is_ignored = b"<ListBucketResult" in body[:200]  # some stores ignore parameters that they do not know
        return None if is_ignored or not body.strip() else body

    async def _fetch_document(self, subresource: str, root: str) -> xml.Element | None:
        body = await self._fetch(subresource)
        return None if body is None else xml.parse(body, root, SCHEMAS[root])

    async def _fetch_tree(self, subresource: str) -> ElementTree.Element:
        """Return the document with all its elements, which is empty if the setting is not configured."""
        try:
            return ElementTree.fromstring(await self._fetch(subresource) or b"<None/>")
        except ElementTree.ParseError:
            raise malformed_response("it is not XML") from None

    async def _read_versioning(self) -> str | None:
        document = xml.Element(await self._fetch_tree("versioning"))
        if document.find("ExcludedPrefixes") is not None or document.stripped_text("ExcludeFolders") == "true":
            self._report("versioning-options", "raftfs cannot exclude prefixes from versioning")
        if document.stripped_text("MfaDelete") == "Enabled":
            self._report("versioning-options", "raftfs does not support MFA delete")
        status = document.stripped_text("Status")
        if status not in (None, "", "Off", "Enabled", "Suspended"):
            raise malformed_response(f"{status!r} is not a status of versioning")
        return status if status in ("Enabled", "Suspended") else None

    async def _read_object_lock(self) -> dict[str, Any] | None:
        document = await self._fetch_document("object-lock", "ObjectLockConfiguration")
        if document is None or document.stripped_text("ObjectLockEnabled") != "Enabled":
            return None
        rule = document.find("Rule")
        mode, period = (None, {}) if rule is None else parse_default_retention(rule)
        return {"mode": mode, "days": period.get("Days"), "years": period.get("Years")}

    async def _read_cors(self) -> Any:
        document = await self._fetch_document("cors", "CORSConfiguration")
        return None if document is None else msgspec.to_builtins(cors.parse_rules(document))

    async def _read_tags(self) -> dict[str, str] | None:
        document = await self._fetch_document("tagging", "Tagging")
        return None if document is None else parse_tagging(document, limits.S3_BUCKET_TAGS_MAX) or None

    async def _read_lifecycle(self) -> list[dict[str, Any]] | None:
        """Parse each rule by itself. Without a rule, or without its transitions, nothing is deleted sooner."""
        rules = []
        for number, element in enumerate((await self._fetch_tree("lifecycle")).findall("{*}Rule"), 1):
            if not element.findtext("{*}ID"):  # a random ID would differ in each run
                for empty in element.findall("{*}ID"):
                    element.remove(empty)
                ElementTree.SubElement(element, "ID").text = f"rule-{number}"
            label = f"the rule {element.findtext('{*}ID')}"
            transitions = [child for child in element if child.tag.endswith("Transition")]
            if transitions:
                self._report("lifecycle", f"the transitions of {label} are left out: raftfs has one storage class")
            for transition in transitions:
                element.remove(transition)
            try:
                (rule,) = lifecycle.parse_rules(_as_document("LifecycleConfiguration", element), [], lifecycle.DAY_S)
            except S3Error as error:
                self._report("lifecycle", f"{label} is left out: {error.message}")
                continue
            if not self.bucket.is_versioned and self._exceeds_history(rule):
                reason = "the bucket has no versioning, and the cluster's history is shorter"
                self._report("lifecycle", f"the expiry of noncurrent versions in {label} is left out: {reason}")
                rule = rule.model_copy(update={"noncurrent_s": None, "noncurrent_keep": 0})
                if rule.expire_s is rule.expire_at_ms is rule.abort_uploads_s is None:
                    continue
            rules.append(rule.model_dump())
        return rules or None

    def _exceeds_history(self, rule: LifecycleRule) -> bool:
        """The cluster would reject such a rule, and all others of the bucket with it."""
        history = self._run.target_settings
        return (rule.noncurrent_s or 0) > history.history_age_s or rule.noncurrent_keep > history.history_versions

    async def _read_notifications(self) -> Any:
        rules = []
        for number, element in enumerate(await self._fetch_tree("notification"), 1):
            rule_id = element.findtext("{*}Id")
            arn = element.findtext("{*}Queue") or element.findtext("{*}Topic") or ""
            receiver = RECEIVER_ARN_PATTERN.fullmatch(arn)
            if receiver is None:
                self._report(
                    "notifications", f"the rule for {arn or 'a service'} is left out: raftfs has only webhooks"
                )
                continue
            try:
                (rule,) = notifications.parse_rules(_as_document("NotificationConfiguration", element), [receiver[1]])
            except S3Error as error:
                self._report("notifications", f"the rule for {arn} is left out: {error.message}")
                continue
            rule = msgspec.structs.replace(rule, id=rule_id or f"rule-{number}")
            rules.append(msgspec.structs.asdict(rule))
            flags = f"--notify {receiver[1]}=URL --notify-format {receiver[1]}=minio"
            self._run.add_note(f"At the cutover, start the S3 gateways with {flags}.")
        BucketSettings.model_validate({"notifications": rules})
        return rules or None

    async def _read_minio_quota(self) -> int | None:
        try:
            query = {"bucket": self.bucket.name}
            response = await self._run.source.request("GET", "/minio/admin/v3/get-bucket-quota", query)
        except SourceError as error:
            if error.code == "XMinioAdminNoSuchQuotaConfiguration":
                return None
            raise
        try:
            quota = json.loads(response.body)
            return int(quota.get("size") or quota.get("quota") or 0) or None
        except ValueError, TypeError, AttributeError:
            raise malformed_response("it is not a quota") from None

    async def _read_access(self) -> None:
        """Read what grants public access, and what restricts it. A restriction is read even if it is skipped, because
        it still limits the grants. If one is unknown, nothing is granted."""
        settings = self.bucket.settings
        is_known = await self._read_setting("public-access-block", self._read_access_block)
        is_known &= await self._read_setting("ownership", self._read_ownership)
        if not self._skips("acl"):
            settings["acl"] = None  # earlier releases imported it as a public share, which must end
        if is_known:
            await self._read_grants()
        else:
            for name in ("policy", "acl"):
                self._report(name, "it is left out, because the restrictions of public access are unknown")
        for name in filter(self._skips, _RESTRICTIONS):
            settings.pop(name, None)

    async def _read_grants(self) -> None:
        bucket = self.bucket
        block = PublicAccessBlock(**(bucket.settings["public-access-block"] or {}))
        bucket.is_policy_suspended = block.restrict_public_buckets
        await self._read_setting("policy", self._read_policy)
        acl = await self._read_acl()
        if acl is None:
            return
        if not acl.has_owner:
            block = msgspec.structs.replace(block, ignore_public_acls=True)
            bucket.settings["public-access-block"] = msgspec.structs.asdict(block)
        if self._skips("acl") or block.ignore_public_acls or bucket.settings["ownership"] == "BucketOwnerEnforced":
            return
        bucket.honors_acls = True
        bucket.may_deny_reads = await self._may_deny_reads()
        if acl.is_public:
            self._report("acl", acls.BUCKET_ACL)
        if acl.has_other_grants:
            self._report("acl", acls.OTHER_GRANTS)

    async def _may_deny_reads(self) -> bool:
        """This needs the source's whole policy, even if that is skipped or only a part of it is imported."""
        try:
            document = await self._fetch("policy")
        except SourceError:
            return True
        return document is not None and policy.may_deny_reads(document)

    async def _read_acl(self) -> acls.Acl | None:
        """Return an ACL without an owner if the source ignores ACLs, and None if that is unknown."""
        try:
            body = await self._fetch("acl")
            return acls.Acl() if body is None else acls.parse_acl(body)
        except SourceError as error:
            self._report_unreadable("acl", error)
        except S3Error as error:
            self._report("acl", f"raftfs cannot represent it: {error.message}")
        return None

    async def _read_access_block(self) -> Any:
        document = await self._fetch_document("publicAccessBlock", "PublicAccessBlockConfiguration")
        return None if document is None else msgspec.structs.asdict(parse_block(document))

    async def _read_ownership(self) -> str | None:
        document = await self._fetch_document("ownershipControls", "OwnershipControls")
        rule = None if document is None else document.find("Rule")
        if rule is None:
            return None
        ownership = rule.stripped_text("ObjectOwnership") or None  # SeaweedFS sends an empty one if it is not set
        BucketSettings.model_validate({"ownership": ownership})
        return ownership

    async def _read_policy(self) -> str | None:
        body = await self._fetch("policy")
        if body is None:
            return None
        document = body.decode(errors="replace")
        try:
            access = parse_new_policy(document, self.bucket.name)
        except (MalformedPolicy, UnsupportedPolicy) as error:
            reason = str(error)
        else:
            if not access.writable or self._run.target_settings.allow_anonymous_writes:
                return document
            reason = "its writes need `raftfs cluster settings allow_anonymous_writes=1`"
        part = policy.supported_part(document, self.bucket.name)
        outcome = "it is left out" if part is None else "only its anonymous reads are imported"
        self._report("policy", f"{outcome}: {reason}")
        return part

    async def _is_in_use(self, name: str, element: str | None) -> bool:
        """Return True if a setting that is not skipped has this element, or any if that is None."""
        if self._skips(name):
            return False
        try:
            document = xml.Element(await self._fetch_tree(name))
        except SourceError as error:
            self._report_unreadable(name, error)
            return False
        return any(element in (None, child.name) for child in document.children)


def _means_not_configured(error: SourceError, subresource: str) -> bool:
    if error.status == 204:  # Garage
        return True
    if error.status != 404 or error.code == "NoSuchBucket":
        return False
    # Garage sends no error code for these two. For any other, that may be a proxy which hides a restriction.
    return bool(error.code) or subresource in ("cors", "lifecycle")


def _as_document(root: str, child: ElementTree.Element) -> xml.Element:
    """Return a validated document that has only this child. Raises S3Error."""
    document = ElementTree.Element(root)
    document.append(child)
    return xml.parse(ElementTree.tostring(document), root, SCHEMAS[root])
