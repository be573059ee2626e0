"""The actions of IAM policies, and the actions of raftfs to which they correspond.

The names of S3 actions lack their prefix ``s3:`` here.
"""

from collections.abc import Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from typing import Final

from raftfs.common import permissions
from raftfs.models.bucket_policy import UnsupportedPolicy

# Each table maps an action of raftfs to the S3 actions whose operations it enables. A policy must allow all of them.
_OBJECT_ACTIONS: Final[Mapping[str, Sequence[str]]] = {
    "get": ["GetObject"],
    "get-versions": ["GetObjectVersion"],
    "get-attributes": ["GetObjectAttributes", "GetObject"],
    "get-tags": ["GetObjectTagging"],
    "get-retention": ["GetObjectRetention", "GetObjectLegalHold"],
    "put": ["PutObject"],
    "delete": ["DeleteObject"],
    # MinIO requires only DeleteObject. On AWS, leaving out DeleteObjectVersion protects the versions, so it does here.
    "delete-versions": ["DeleteObjectVersion", "DeleteObject"],
    "tag": ["PutObjectTagging"],
    "delete-tags": ["DeleteObjectTagging", "PutObjectTagging"],
    "list-parts": ["ListMultipartUploadParts"],
    "abort-uploads": ["AbortMultipartUpload"],
    "set-retention": ["PutObjectRetention"],
    "set-legal-hold": ["PutObjectLegalHold"],
}
_BUCKET_ACTIONS: Final[Mapping[str, Sequence[str]]] = {
    "list": ["ListBucket"],
    "list-versions": ["ListBucketVersions"],
    "list-uploads": ["ListBucketMultipartUploads"],
    "list-buckets": ["ListAllMyBuckets"],
    "listen": ["ListenBucketNotification", "ListBucket"],
    "get-location": ["GetBucketLocation"],
    "get-versioning": ["GetBucketVersioning"],
    "get-lifecycle": ["GetLifecycleConfiguration"],
    "get-object-lock": ["GetBucketObjectLockConfiguration"],
    "get-policy": ["GetBucketPolicy"],
    "get-settings": [
        "GetBucketCors", "GetBucketLocation", "GetBucketNotification", "GetBucketObjectLockConfiguration",
        "GetBucketPolicy", "GetBucketPolicyStatus", "GetBucketTagging", "GetBucketVersioning",
        "GetEncryptionConfiguration", "GetLifecycleConfiguration", "GetReplicationConfiguration",
    ],
    "publish": ["PutBucketPolicy", "DeleteBucketPolicy"],
    "create-bucket": ["CreateBucket"],
    "delete-bucket": ["DeleteBucket"],
    "set-versioning": ["PutBucketVersioning"],
    "set-lifecycle": ["PutLifecycleConfiguration"],
    "set-notifications": ["PutBucketNotification"],
    "configure": ["PutBucketTagging", "PutBucketCors", "PutEncryptionConfiguration", "PutReplicationConfiguration"],
}  # fmt: skip
_REQUIREMENTS: Final = {**_OBJECT_ACTIONS, **_BUCKET_ACTIONS}
ON_OBJECTS: Final = frozenset(name for names in _OBJECT_ACTIONS.values() for name in names)
ON_BUCKETS: Final = frozenset(name for names in _BUCKET_ACTIONS.values() for name in names)
S3_ACTIONS: Final = ON_OBJECTS | ON_BUCKETS

LISTINGS: Final = frozenset({"ListBucket", "ListBucketVersions"})
ADMINISTRATOR_ONLY: Final = frozenset({"BypassGovernanceRetention", "PutBucketObjectLockConfiguration"})
FORCE_DELETE: Final = "ForceDeleteBucket"

_IMPLIED: Final = {"GetObject": "GetObjectVersion", "GetObjectVersion": "GetObject", "ListBucket": "ListBucketVersions"}
"""S3 action → another one that MinIO allows with it."""
_CHECKED_AS: Final = {
    "DeleteBucketCors": "PutBucketCors",
    "DeleteObjectVersionTagging": "DeleteObjectTagging",
    "GetObjectVersionAttributes": "GetObjectAttributes",
    "GetObjectVersionTagging": "GetObjectTagging",
    "PutObjectVersionTagging": "PutObjectTagging",
}
"""S3 action → the one that its operation needs instead. Allowing it has no effect, and denying it denies the other."""
_WITHOUT_EFFECT: Final = frozenset(
    {
        "DeleteBucketWebsite",
        "GetObjectVersionForReplication",
        "HeadBucket",
        "ListenNotification",
        "ReplicateDelete",
        "ReplicateObject",
        "ReplicateTags",
        "ResetBucketReplicationState",
        "RestoreObject",
    }
)
"""Actions whose operations do not exist in raftfs, or are also allowed by another action."""
_KNOWN: Final = frozenset({*S3_ACTIONS, *ADMINISTRATOR_ONLY, FORCE_DELETE, *_CHECKED_AS, *_WITHOUT_EFFECT})
_DEPENDENT_ON_MINIO: Final = frozenset({"DeleteObjectVersion", "GetObjectAttributes"})
"""The actions that need a second one on MinIO, too."""


def matching(pattern: str) -> set[str]:
    """Return the S3 actions that a name or pattern stands for. Like MinIO, reject one that matches none."""
    escaped = pattern.replace("[", "[[]")  # only * and ? are wildcards
    matches = {name for name in _KNOWN if fnmatchcase(f"s3:{name}", escaped)}
    if not matches:
        raise UnsupportedPolicy(f"the action {pattern!r} is unknown")
    return matches | {_IMPLIED[name] for name in matches if name in _IMPLIED}


def allowed_by(names: frozenset[str]) -> set[str]:
    """Return the actions of raftfs that these S3 actions allow together."""
    if names >= S3_ACTIONS:
        return set(permissions.ACTIONS)
    return {action for action, needed in _REQUIREMENTS.items() if names.issuperset(needed)}


def as_denied(names: Iterable[str]) -> frozenset[str]:
    """Return the S3 actions that a Deny of these must deny."""
    checked = {_CHECKED_AS.get(name, name) for name in names}
    if "ListenNotification" in checked:
        checked.add("ListenBucketNotification")
    return frozenset(checked)


def denied_by(names: frozenset[str]) -> set[str]:
    """Return the actions of raftfs that enable an operation of any of these S3 actions."""
    actions = {action for action, needed in _REQUIREMENTS.items() if not names.isdisjoint(needed)}
    if FORCE_DELETE in names:  # a forced deletion needs every action, and no other S3 operation needs this one
        actions.add("lock")
    return actions


def missing_for(name: str, allowed: frozenset[str]) -> list[str]:
    """Return the fewest S3 actions that must be allowed in addition before ``name`` has an effect."""
    candidates = [sorted(set(needed) - allowed) for needed in _REQUIREMENTS.values() if name in needed]
    return min(candidates, key=len)


def denied_along(names: frozenset[str]) -> list[str]:
    """Return the other S3 actions that stop working if these are denied, although they would work on MinIO."""
    remaining = S3_ACTIONS - names
    return sorted(name for name in remaining - _DEPENDENT_ON_MINIO if missing_for(name, remaining))


def format_names(names: Iterable[str]) -> str:
    return ", ".join(f"s3:{name}" for name in sorted(names))
