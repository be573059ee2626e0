"""The configuration of a bucket, which is a top-level directory (docs/design/buckets.md).

The state machine stores it in the record of the bucket's directory, under reserved keys. It thus follows the directory
through renames and restores. The encoding in this module is part of the data format.
"""

from bisect import bisect_left
from collections.abc import Collection, Mapping
from typing import Any, Final, Literal, NamedTuple

import msgspec

NULL_ID: Final = "null"
"""The version ID of what was written while versioning was not enabled. A key has at most one such version."""
NO_ALIAS: Final = 2**63
"""Added to the revision in a version ID, so that the revision in decimal does not name that version too."""

VERSIONING_KEY: Final = "s3:versioning"
TOGGLES_KEY: Final = "s3:versioned"
EXPENDABLE_KEY: Final = "s3:expendable-history"
SETTING_KEYS: Final[Mapping[str, str]] = {
    "versioning": VERSIONING_KEY,
    "cors": "s3:cors",
    "tags": "s3:tags",
    "notifications": "s3:notification",
    "ownership": "s3:ownership",
    "public_access_block": "s3:public-access-block",
    "expendable_history": EXPENDABLE_KEY,
}
"""Maps each field of ``BucketConfiguration`` to its key."""
RESERVED_KEYS: Final = frozenset({TOGGLES_KEY, *SETTING_KEYS.values()})
S3_KEYS: Final = RESERVED_KEYS - {EXPENDABLE_KEY}
"""The reserved keys of the settings that S3 has too."""
CREATION_MARK: Final[Mapping[str, str]] = {"s3:bucket": "created"}
"""The metadata of a directory that was created as a bucket, which a failback looks for. It is not a reserved key."""
LISTING_MARK: Final[Mapping[str, str]] = {"s3:bucket-acl": "public-read"}
"""The metadata that makes the public flag of a bucket's directory S3's bucket ACL; see ``has_listing_acl``."""

_NOTHING_BLOCKED: Final = "off"
_REVISION_DIGITS_MAX: Final = 18

VersioningStatus = Literal["Enabled", "Suspended"]
ObjectOwnership = Literal["BucketOwnerPreferred", "ObjectWriter", "BucketOwnerEnforced"]


class CorsRule(msgspec.Struct, frozen=True, kw_only=True):
    """S3's ``CORSRule``. The stored form has every field."""

    id: str | None = None
    origins: list[str]
    methods: list[str]
    headers: list[str] = []
    exposed: list[str] = []
    max_age_s: int | None = None


class NotificationRule(msgspec.Struct, frozen=True, omit_defaults=True):
    """A rule that sends ``events`` to the receiver ``arn``. The ``kind``, "Queue" or "Topic", only affects its XML."""

    id: str
    kind: str
    arn: str
    events: list[str]
    prefix: str = ""
    suffix: str = ""


class PublicAccessBlock(msgspec.Struct, frozen=True):
    """S3's ``PublicAccessBlockConfiguration``."""

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False


class BucketConfiguration(msgspec.Struct, frozen=True):
    """The settings of a bucket. None means that a setting is not configured."""

    versioning: VersioningStatus | None = None
    cors: list[CorsRule] | None = None
    tags: dict[str, str] | None = None
    notifications: list[NotificationRule] | None = None
    ownership: ObjectOwnership | None = None
    public_access_block: PublicAccessBlock | None = None
    # UNSET is not encoded, so a request that is retried across an upgrade keeps its fingerprint.
    expendable_history: bool | msgspec.UnsetType | None = msgspec.UNSET


class MalformedSetting(ValueError):
    """A reserved key has an invalid value. Before data format 6, any client could write these keys."""

    def __init__(self, name: str) -> None:
        super().__init__(
            f"the bucket's setting {name} (metadata key {SETTING_KEYS[name]}) is malformed: set it again with "
            "`raftfs bucket set` or an S3 client"
        )
        self.name = name


class Versioning(NamedTuple):
    """A bucket's versioning ``status``, and the revisions after which it was alternately enabled and suspended.
    ``copied_until``: the data without stored IDs up to this revision was replicated from another cluster."""

    status: VersioningStatus | None = None
    toggles: tuple[int, ...] = ()
    copied_until: int = 0

    def version_id(self, stored: str, revision: int) -> str:
        """Return the ID of the data written at ``revision``; "" if versioning was never configured. ``stored``: its
        stored ID, if it has one. The others have the IDs that releases before data format 6 gave them."""
        if self.status is None:
            return ""
        if stored:
            return stored
        if revision <= self.copied_until and not self.predates(revision):
            # The toggles are revisions of the source, which has also used this number as the ID of another version.
            return f"{revision + NO_ALIAS:016x}".ljust(32, "0")
        was_enabled = bisect_left(self.toggles, revision) % 2 == 1
        return str(revision) if was_enabled else NULL_ID

    def marker_id(self, stored: str, revision: int) -> str:
        """Like ``version_id``, for a deletion. One that predates versioning is no delete marker, and has no ID."""
        if not stored and self.predates(revision):
            return ""
        return self.version_id(stored, revision)

    def predates(self, revision: int) -> bool:
        """Return True if versioning had not yet been configured at this revision."""
        return bisect_left(self.toggles, revision) == 0

    def switched(self, status: VersioningStatus, revision: int) -> Versioning:
        """Return the versioning that has ``status`` for all revisions after ``revision``."""
        if status == self.status:
            return self
        toggles = (*self.toggles, revision)
        if (len(toggles) % 2 == 1) != (status == "Enabled"):
            toggles = (*toggles, revision)
        return Versioning(status, toggles)

    def encode(self) -> dict[str, str | None]:
        return {VERSIONING_KEY: self.status, TOGGLES_KEY: " ".join(map(str, self.toggles))}


def bucket_of(path: str) -> str | None:
    """Return the path of the bucket that contains a normalized path. None for the root and its own entries."""
    end = path.find("/", 1)
    return None if end < 0 else path[:end]


def has_listing_acl(path: str, is_public: bool, metadata: Mapping[str, str]) -> bool:
    """Return True if a directory has S3's bucket ACL ``public-read``, which lets anyone list the keys. The public flag
    alone reveals no names."""
    return is_public and is_bucket_path(path) and LISTING_MARK.items() <= metadata.items()


def is_bucket_path(path: str) -> bool:
    """Return True if a directory at this normalized path is a bucket."""
    return len(path) > 1 and bucket_of(path) is None


def prefix_of_alias(version_id: str) -> str | None:
    """Return the start of the generated ID for which a decimal ID is the alias; None if it cannot be an alias."""
    if not (version_id.isascii() and version_id.isdigit() and len(version_id) <= 18):
        return None
    return f"{int(version_id):016x}"


def names_version(requested: str, version_id: str) -> bool:
    """Return True if ``requested`` is the ID ``version_id`` or its alias."""
    if requested == version_id:
        return True
    return len(version_id) == 32 and version_id[:16] == prefix_of_alias(requested)


def decode_versioning(metadata: Mapping[str, str]) -> Versioning:
    """Return the versioning in the metadata of a bucket's directory. Raises MalformedSetting."""
    status = decode_setting(metadata, "versioning")
    if status is None:
        return Versioning()
    toggles = metadata.get(TOGGLES_KEY, "0").split()
    if not toggles or not all(map(_is_revision, toggles)):
        raise MalformedSetting("versioning")
    return Versioning(status, tuple(map(int, toggles)))


def _is_revision(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= _REVISION_DIGITS_MAX


def decode_configuration(metadata: Mapping[str, str]) -> BucketConfiguration:
    """Return the configuration in the metadata of a bucket's directory. Raises MalformedSetting."""
    names = [name for name, key in SETTING_KEYS.items() if key in metadata]
    return BucketConfiguration(**{name: decode_setting(metadata, name) for name in names})


def decode_setting(metadata: Mapping[str, str], name: str) -> Any:
    """Return one field of the configuration, even if others are malformed. Raises MalformedSetting."""
    text = metadata.get(SETTING_KEYS[name])
    if not text:
        return None
    try:
        match name:
            case "versioning":
                return msgspec.convert(text, VersioningStatus)
            case "ownership":
                return msgspec.convert(text, ObjectOwnership)
            case "cors":
                return msgspec.json.decode(text, type=list[CorsRule])
            case "tags":
                return msgspec.json.decode(text, type=dict[str, str])
            case "notifications":
                return msgspec.json.decode(text, type=list[NotificationRule])
            case "expendable_history":
                return msgspec.json.decode(text, type=bool)
            case _:
                return _decode_access_block(text)
    except msgspec.MsgspecError, RecursionError:
        raise MalformedSetting(name) from None


def _decode_access_block(text: str) -> PublicAccessBlock:
    enabled = set(text.split()) - {_NOTHING_BLOCKED}
    if not enabled.issubset(PublicAccessBlock.__struct_fields__):
        raise MalformedSetting("public_access_block")
    return PublicAccessBlock(**dict.fromkeys(enabled, True))


def encode_settings(values: BucketConfiguration, names: Collection[str]) -> dict[str, str | None]:
    """Return the changes of the reserved keys that give the settings ``names`` their ``values``. Versioning needs
    ``Versioning.encode`` instead."""
    return {SETTING_KEYS[name]: _encode_setting(getattr(values, name)) for name in names}


def _encode_setting(value: object) -> str | None:
    if value is None or value is msgspec.UNSET:
        return None
    if isinstance(value, str):
        return value
    if isinstance(value, PublicAccessBlock):
        enabled = [name for name in value.__struct_fields__ if getattr(value, name)]
        return " ".join(enabled) or _NOTHING_BLOCKED
    return msgspec.json.encode(value).decode()


def is_history_expendable(metadata: Mapping[str, str]) -> bool:
    """Return True if a bucket's ordinary history may be pruned early. With versioning, S3 clients rely on it."""
    return metadata.get(EXPENDABLE_KEY) == "true" and VERSIONING_KEY not in metadata


def reserved_part(metadata: Mapping[str, str], keys: Collection[str] = RESERVED_KEYS) -> dict[str, str]:
    return {key: value for key, value in metadata.items() if key in keys}


def without_reserved_keys(metadata: Mapping[str, str], keys: Collection[str] = RESERVED_KEYS) -> dict[str, str]:
    return {key: value for key, value in metadata.items() if key not in keys}
