"""The schemas of XML request bodies: the elements that raftfs supports or rejects."""

from collections.abc import Mapping
from typing import Final

from raftfs.interfaces.s3.protocol import checksums
from raftfs.interfaces.s3.protocol.xml import CLOSED, TEXT, UNSUPPORTED, Schema

_TAG_SET_SCHEMA: Final[Schema] = {"Tag*": {"Key": TEXT, "Value": TEXT}}
_USER_SCHEMA: Final[Schema] = {"ID": TEXT, "DisplayName": TEXT}
_NOTIFICATION_SCHEMA: Final[Schema] = {
    "Id": TEXT,
    "Event*": TEXT,
    "Filter": {"S3Key": {"FilterRule*": {"Name": TEXT, "Value": TEXT}}},
}
_LIFECYCLE_FILTER_SCHEMA: Final[Schema] = {
    **CLOSED,
    **_TAG_SET_SCHEMA,
    "Prefix": TEXT,
    "ObjectSizeGreaterThan": TEXT,
    "ObjectSizeLessThan": TEXT,
}
_NONCURRENT_SCHEMA: Final[Schema] = {**CLOSED, "NoncurrentDays": TEXT, "NewerNoncurrentVersions": TEXT}
SCHEMAS: Final[Mapping[str, Schema]] = {
    "AccelerateConfiguration": {"Status": TEXT},
    "AccessControlPolicy": {
        "Owner": _USER_SCHEMA, "AccessControlList": {"Grant*": {
            "Grantee": {**_USER_SCHEMA, "EmailAddress": TEXT, "URI": TEXT}, "Permission": TEXT,
        }},
    },
    "BucketLoggingStatus": {"LoggingEnabled": UNSUPPORTED},
    "CORSConfiguration": {"CORSRule*": {
        "ID": TEXT, "AllowedHeader*": TEXT, "AllowedMethod*": TEXT, "AllowedOrigin*": TEXT, "ExposeHeader*": TEXT,
        "MaxAgeSeconds": TEXT,
    }},
    "CompleteMultipartUpload": {"Part*": {
        "ETag": TEXT, "PartNumber": TEXT, **{checksums.xml_element_name(name): TEXT for name in checksums.ALGORITHMS},
        "ChecksumXXHASH3": UNSUPPORTED, "ChecksumXXHASH64": UNSUPPORTED, "ChecksumXXHASH128": UNSUPPORTED,
    }},
    "CreateBucketConfiguration": {
        "LocationConstraint": TEXT, "Tags": _TAG_SET_SCHEMA, "Bucket": UNSUPPORTED, "Location": UNSUPPORTED,
    },
    "Delete": {"Quiet": TEXT, "Object*": {
        "ETag": TEXT, "Key": TEXT, "LastModifiedTime": TEXT, "Size": TEXT, "VersionId": TEXT,
    }},
    "LegalHold": {"Status": TEXT},
    "LifecycleConfiguration": {"Rule*": {
        **CLOSED, "ID": TEXT, "Status": TEXT, "Prefix": TEXT,
        "Filter": {**_LIFECYCLE_FILTER_SCHEMA, "And": _LIFECYCLE_FILTER_SCHEMA},
        "Expiration": {**CLOSED, "Date": TEXT, "Days": TEXT, "ExpiredObjectDeleteMarker": TEXT},
        "NoncurrentVersionExpiration": _NONCURRENT_SCHEMA,
        "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": TEXT},
        "Transition*": {"Date": TEXT, "Days": TEXT, "StorageClass": TEXT},
        "NoncurrentVersionTransition*": {**_NONCURRENT_SCHEMA, "StorageClass": TEXT},
    }},
    "NotificationConfiguration": {
        "QueueConfiguration*": {**_NOTIFICATION_SCHEMA, "Queue": TEXT},
        "TopicConfiguration*": {**_NOTIFICATION_SCHEMA, "Topic": TEXT}, "CloudFunctionConfiguration": UNSUPPORTED,
        "LambdaFunctionConfiguration": UNSUPPORTED, "EventBridgeConfiguration": UNSUPPORTED,
    },
    "ObjectLockConfiguration": {"ObjectLockEnabled": TEXT, "Rule": {
        "DefaultRetention": {"Mode": TEXT, "Days": TEXT, "Years": TEXT, "DefaultEventHold": UNSUPPORTED},
    }},
    "OwnershipControls": {"Rule": {"ObjectOwnership": TEXT}},
    "PublicAccessBlockConfiguration": {
        "BlockPublicAcls": TEXT, "IgnorePublicAcls": TEXT, "BlockPublicPolicy": TEXT, "RestrictPublicBuckets": TEXT,
    },
    "RequestPaymentConfiguration": {"Payer": TEXT},
    "Retention": {"Mode": TEXT, "RetainUntilDate": TEXT, "EventHold": UNSUPPORTED, "EventHoldDuration": UNSUPPORTED},
    "ServerSideEncryptionConfiguration": {"Rule": {
        "ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": TEXT, "KMSMasterKeyID": TEXT}, "BucketKeyEnabled": TEXT,
        "BlockedEncryptionTypes": {"EncryptionType*": TEXT},
    }},
    "Tagging": {"TagSet": _TAG_SET_SCHEMA},
    "VersioningConfiguration": {
        "MfaDelete": TEXT, "Status": TEXT, "ExcludeFolders": TEXT, "ExcludedPrefixes*": {"Prefix": TEXT},
    },
}  # fmt: skip
"""Root element → its child elements in the S3 API model. Unlisted elements are ignored."""
