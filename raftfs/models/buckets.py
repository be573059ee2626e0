"""The JSON objects of buckets and history policies. The conventions of ``raftfs.models`` apply to them, too."""

import re
from collections.abc import Collection
from typing import Any, Final, Self

import msgspec
from pydantic import ConfigDict, Field, SerializerFunctionWrapHandler, model_serializer, model_validator

from raftfs import limits
from raftfs.common.buckets import SETTING_KEYS, BucketConfiguration, ObjectOwnership, VersioningStatus
from raftfs.common.revisions import FileRevision
from raftfs.models.base import _FileRevision, _Request, _Response
from raftfs.models.object_lock import ObjectLockConfig, ObjectLockConfigRequest
from raftfs.models.quotas import Quota

CORS_METHODS: Final = ("GET", "PUT", "POST", "DELETE", "HEAD")
NOTIFICATION_EVENTS: Final = (
    "s3:ObjectCreated:*",
    "s3:ObjectCreated:Put",
    "s3:ObjectRemoved:*",
    "s3:ObjectRemoved:Delete",
    "s3:ObjectRemoved:DeleteMarkerCreated",
)
BUCKET_EVENTS: Final = ("s3:BucketCreated:*", "s3:BucketRemoved:*")
"""MinIO's events for buckets, which only listeners can get."""
_EVENTS_REPORTED_AS_PUT: Final = (
    "s3:ObjectCreated:Post",
    "s3:ObjectCreated:Copy",
    "s3:ObjectCreated:CompleteMultipartUpload",
)
NOTIFICATION_KINDS: Final = ("Queue", "Topic")
RECEIVER_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
RECEIVER_ARN_PATTERN: Final = re.compile(
    rf"arn:(?:raftfs|minio):(?:sqs|sns):[^:]*:({RECEIVER_NAME_PATTERN.pattern}):webhook"
)
TAG_PATTERN: Final = re.compile(r"[\w\s+\-=._:/@]*")
NEW_NAME_RULE: Final = (
    "3 to 63 lowercase letters, digits, hyphens and single dots that start and end with a letter or digit, and do not "
    "form an IP address"
)

_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9._-]{1,255}")
_NEW_NAME_PATTERN: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]|\.(?!\.)){1,61}[a-z0-9]")
_IPV4_PATTERN: Final = re.compile(r"[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+")


def is_bucket_name(name: str) -> bool:
    """Return True if S3 clients see a top-level directory with this name as a bucket."""
    return _NAME_PATTERN.fullmatch(name) is not None and name not in (".", "..")


def is_new_bucket_name(name: str) -> bool:
    """Return True if a bucket with this name can be created; see ``NEW_NAME_RULE``."""
    return _NEW_NAME_PATTERN.fullmatch(name) is not None and _IPV4_PATTERN.fullmatch(name) is None


def find_unsupported_event(events: Collection[str]) -> str | None:
    """Return one of the ``events`` of a subscription that raftfs cannot report, if there is one."""
    accepted = set(NOTIFICATION_EVENTS)
    if "s3:ObjectCreated:*" in events or "s3:ObjectCreated:Put" in events:
        accepted.update(_EVENTS_REPORTED_AS_PUT)
    # Reads are never reported, but MinIO's clients request these three if their user has chosen no events.
    if "s3:ObjectCreated:*" in events and "s3:ObjectRemoved:*" in events:
        accepted.add("s3:ObjectAccessed:*")
    return next((event for event in events if event not in accepted), None)


class _Setting(_Request):
    """The value of a setting. The struct of the same name in ``raftfs.common.buckets`` is accepted in its place."""

    model_config = ConfigDict(from_attributes=True)


class CorsRule(_Setting):
    """A rule that lets web pages from ``origins`` send requests with ``methods`` to the S3 gateway.

    - ``origins``, ``headers``: the allowed origins and request headers. Each can contain one ``*``.
    - ``methods``: any of GET, PUT, POST, DELETE and HEAD.
    - ``exposed``: the response headers that scripts can read.
    - ``max_age_s``: how long a browser can cache the response to a preflight request.
    """

    id: str | None = None
    origins: list[str]
    methods: list[str]
    headers: list[str] = Field(default_factory=list)
    exposed: list[str] = Field(default_factory=list)
    max_age_s: int | None = None


class NotificationRule(_Setting):
    """A rule that reports ``events``, such as ``s3:ObjectCreated:*``, for the keys with ``prefix`` and ``suffix``.
    ``arn`` is ``arn:raftfs:sqs::NAME:webhook``, where ``NAME`` is a receiver that an S3 gateway defines. ``kind`` is
    "Queue" or "Topic", and only affects how S3 clients see the rule.
    """

    id: str
    kind: str = "Queue"
    arn: str
    events: list[str]
    prefix: str = ""
    suffix: str = ""


class PublicAccessBlock(_Setting):
    """The restrictions on public access to a bucket, as in S3.

    - ``block_public_acls``, ``block_public_policy``: reject new public ACLs, or new public policies.
    - ``ignore_public_acls``, ``restrict_public_buckets``: the existing ACLs, or the policy, grant no access.
    """

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False


class BucketSettings(_Request):
    """Changes of a bucket's settings. An omitted setting stays as it is, and null removes one. ``versioning`` cannot be
    removed once it is set, only suspended. Enabling it gives the bucket an unlimited history policy.
    """

    versioning: VersioningStatus | None = None
    cors: list[CorsRule] | None = Field(default=None, max_length=limits.S3_CORS_RULES_MAX)
    tags: dict[str, str] | None = Field(default=None, max_length=limits.S3_BUCKET_TAGS_MAX)
    notifications: list[NotificationRule] | None = None
    ownership: ObjectOwnership | None = None
    public_access_block: PublicAccessBlock | None = None
    expendable_history: bool | None = None

    @property
    def setting_names(self) -> list[str]:
        """The settings that are set or removed."""
        return [name for name in SETTING_KEYS if name in self.model_fields_set]

    def to_configuration(self) -> BucketConfiguration:
        values = self.model_dump(include=set(self.setting_names))
        for name in ("cors", "notifications"):  # S3 has no empty list of rules
            if values.get(name) == []:
                del values[name]
        return msgspec.convert(values, BucketConfiguration)

    @model_validator(mode="after")
    def _check_settings(self) -> Self:
        for cors_rule in self.cors or ():
            _check_cors_rule(cors_rule)
        for key, value in (self.tags or {}).items():
            _check_tag(key, value)
        _check_notification_rules(self.notifications or [])
        return self

    @model_serializer(mode="wrap")
    def _keep_removals(self, serialize: SerializerFunctionWrapHandler) -> dict[str, Any]:
        """Null and an omitted setting mean different things, even if the caller excludes null values."""
        fields: dict[str, Any] = serialize(self)
        for name in SETTING_KEYS:
            if name in self.model_fields_set:
                fields.setdefault(name, None)
            else:
                fields.pop(name, None)
        return fields


def _check_cors_rule(rule: CorsRule) -> None:
    if not rule.origins or not rule.methods:
        raise ValueError("a CORS rule needs at least one origin and one method")
    for method in rule.methods:
        if method not in CORS_METHODS:
            raise ValueError(f"a CORS rule cannot allow the method {method!r}: use {', '.join(CORS_METHODS)}")
    for pattern in (*rule.origins, *rule.headers):
        if pattern.count("*") > 1:
            raise ValueError(f"{pattern!r} in a CORS rule has more than one wildcard")
    if rule.max_age_s is not None and not 0 <= rule.max_age_s < 2**64:
        raise ValueError(f"max_age_s of a CORS rule is out of range: {rule.max_age_s}")


def _check_tag(key: str, value: str) -> None:
    if not 1 <= len(key) <= 128 or len(value) > 256 or TAG_PATTERN.fullmatch(key + value) is None:
        raise ValueError(
            f"the tag {key!r} is invalid: a key has 1 to 128 characters and a value at most 256, which are letters, "
            "digits, spaces or any of +-=._:/@"
        )


def _check_notification_rules(rules: list[NotificationRule]) -> None:
    if len({rule.id for rule in rules}) < len(rules):
        raise ValueError("several notification rules have the same id")
    for rule in rules:
        if rule.kind not in NOTIFICATION_KINDS:
            raise ValueError(f"the kind of a notification rule must be Queue or Topic, not {rule.kind!r}")
        if RECEIVER_ARN_PATTERN.fullmatch(rule.arn) is None:
            raise ValueError(f"{rule.arn!r} is not the ARN of a receiver: use arn:raftfs:sqs::NAME:webhook")
        if not rule.events or find_unsupported_event(rule.events) is not None:
            raise ValueError(f"the events of a notification rule must be among {', '.join(NOTIFICATION_EVENTS)}")


class BucketPatch(BucketSettings):
    """The body of ``PATCH /v1/buckets/{name}``. An omitted setting stays as it is, and null removes one. ``versioning``
    cannot be removed once it is set, only suspended. Enabling it gives the bucket an unlimited history policy.
    ``if_match`` is the ``revision`` that the bucket must have.
    """

    if_match: _FileRevision | None = None


class BucketRequest(BucketSettings):
    """The body of ``PUT /v1/buckets/{name}``: the settings of a new bucket. ``object_lock`` enables object lock and
    versioning, and requires the admin role for the bucket. Without either, ``expendable_history`` defaults to true.
    """

    object_lock: ObjectLockConfigRequest | None = None


class HistoryPolicy(_Request):
    """How long a directory keeps the versions of its files after they were replaced or deleted: for ``age_s`` seconds,
    and at most ``versions`` of each file. Null means no limit. The cluster's history settings apply as well, so a
    policy can only extend the history.
    """

    age_s: int | None = Field(default=None, ge=0, lt=2**53)
    versions: int | None = Field(default=None, ge=0, le=limits.POLICY_VERSIONS_MAX)


class HistoryPolicyStatus(_Response):
    """The history policy that applies to ``path``, and what is kept there.

    - ``policy``, ``set_on``: the nearest policy at or above the path, and its directory. Null if there is none.
    - ``exists``: false if the path was deleted or renamed. A policy stays at its path, and so do its versions.
    - ``ended_ms``: when the policy's bucket was deleted. Its versions are deleted once the cluster's ``history_age_s``
      has passed since then, unless the bucket is restored.
    - ``kept_files``, ``kept_bytes``: the number and total size of the versions that policies keep below the path.
    """

    path: str
    policy: HistoryPolicy | None
    set_on: str | None
    exists: bool
    ended_ms: int | None
    kept_files: int
    kept_bytes: int


class HistoryPolicyList(_Response):
    """One page of history policies, sorted by path. To get the next page, pass ``next`` as the ``after`` parameter."""

    policies: list[HistoryPolicyStatus]
    next: str | None


class Bucket(_Response):
    """A bucket, which is a top-level directory, with its settings and usage. A setting is null if it is not configured.

    - ``revision``: changes with the settings from ``versioning`` to ``expendable_history``.
    - ``expendable_history``: if true, and without versioning, its ordinary history is pruned when a disk runs low.
    - ``history_bytes``: the data that only that history needs; an estimate in a large store. Null unless a listing
      with ``history_bytes=true`` has measured it in time.
    - ``errors``: a message for each of those settings whose stored value is malformed, by name. Such a setting is
      shown as null, and can be set again.
    - ``history_policy``: the policy that applies to the bucket. Without one, it has only the cluster's history.
    - ``public``: the bucket has a public share that lets anyone list and read it.
    - ``policy``: the JSON text of its S3 bucket policy.
    - ``is_public``: its ACL, its policy or a public share is in effect, so at least some objects can be listed, read or
      written without a token. ``GET /v1/public/{path}`` names them, and also searches the ACLs of single objects.
    - ``quota``: its usage and limits.
    """

    name: str
    created_ms: int
    revision: FileRevision
    versioning: VersioningStatus | None = None
    cors: list[CorsRule] | None = None
    tags: dict[str, str] | None = None
    notifications: list[NotificationRule] | None = None
    ownership: ObjectOwnership | None = None
    public_access_block: PublicAccessBlock | None = None
    expendable_history: bool | None = None
    history_bytes: int | None = None
    errors: dict[str, str] = Field(default_factory=dict)
    history_policy: HistoryPolicy | None = None
    public: bool = False
    policy: str | None = None
    is_public: bool = False
    quota: Quota
    object_lock: ObjectLockConfig | None = None


class BucketList(_Response):
    """One page of buckets, sorted by name. To get the next page, pass ``next`` as the ``cursor`` parameter."""

    buckets: list[Bucket]
    next: str | None


class S3Address(_Response):
    """The keys ``s3_url`` and ``s3_region`` of a node's configuration. Each is null if it is not set. The node does not
    check that a gateway is running there."""

    url: str | None
    region: str | None
