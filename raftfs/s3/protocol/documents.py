"""The schemas of XML request bodies: the elements that raftfs supports or rejects."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftfs.s3.protocol import checksums
from raftfs.s3.protocol.xml import TEXT, UNSUPPORTED, Elements

_TAGS: Final[Elements] = {"Tag*": {"Key": TEXT, "Value": TEXT}}
_PERSON: Final[Elements] = {"ID": TEXT, "DisplayName": TEXT}
_NOTIFIED: Final[Elements] = {
    "Id": TEXT, "Event*": TEXT, "Filter": {"S3Key": {"FilterRule*": {"Name": TEXT, "Value": TEXT}}},
}  # fmt: skip
DOCUMENTS: Final[Mapping[str, Elements]] = {
    "AccelerateConfiguration": {"Status": TEXT},
    "AccessControlPolicy": {
        "Owner": _PERSON, "AccessControlList": {"Grant*": {
            "Grantee": {**_PERSON, "EmailAddress": TEXT, "URI": TEXT}, "Permission": TEXT,
        }},
    },
    "BucketLoggingStatus": {"LoggingEnabled": UNSUPPORTED},
    "CORSConfiguration": {"CORSRule*": {
        "ID": TEXT, "AllowedHeader*": TEXT, "AllowedMethod*": TEXT, "AllowedOrigin*": TEXT, "ExposeHeader*": TEXT,
        "MaxAgeSeconds": TEXT,
    }},
    "CompleteMultipartUpload": {"Part*": {
        "ETag": TEXT, "PartNumber": TEXT, **{checksums.element(name): TEXT for name in checksums.ALGORITHMS},
        "ChecksumXXHASH3": UNSUPPORTED, "ChecksumXXHASH64": UNSUPPORTED, "ChecksumXXHASH128": UNSUPPORTED,
    }},
    "CreateBucketConfiguration": {
        "LocationConstraint": TEXT, "Tags": _TAGS, "Bucket": UNSUPPORTED, "Location": UNSUPPORTED,
    },
    "Delete": {"Quiet": TEXT, "Object*": {
        "ETag": TEXT, "Key": TEXT, "LastModifiedTime": TEXT, "Size": TEXT, "VersionId": TEXT,
    }},
    "NotificationConfiguration": {
        "QueueConfiguration*": {**_NOTIFIED, "Queue": TEXT}, "TopicConfiguration*": {**_NOTIFIED, "Topic": TEXT},
        "CloudFunctionConfiguration": UNSUPPORTED, "LambdaFunctionConfiguration": UNSUPPORTED,
        "EventBridgeConfiguration": UNSUPPORTED,
    },
    "OwnershipControls": {"Rule": {"ObjectOwnership": TEXT}},
    "RequestPaymentConfiguration": {"Payer": TEXT},
    "Tagging": {"TagSet": _TAGS},
    "VersioningConfiguration": {"MfaDelete": TEXT, "Status": TEXT},
}  # fmt: skip
"""Root element → its child elements in the S3 API model. Unlisted elements are ignored."""
