"""Calls every S3 operation with one key."""

from collections.abc import Iterator
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError

from raftfs.interfaces.s3.operations.table import BY_NAME
from tests.interfaces.s3.protocol.service_model import MODEL

SECRET = "planted"
UNSUPPORTED_SETTINGS = ("GetBucketLogging",)
OPERATION_NAMES = sorted(BY_NAME.keys() & set(MODEL.operation_names) | set(UNSUPPORTED_SETTINGS))
DOCUMENTS: dict[str, Any] = {
    "AccelerateConfiguration": {},
    "BucketLoggingStatus": {},
    "NotificationConfiguration": {},
    "CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]},
    "LifecycleConfiguration": {"Rules": [{"Status": "Enabled", "Prefix": "", "Expiration": {"Days": 1}}]},
    "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": "0"}]},
    "ObjectAttributes": ["ETag"],
    "OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]},
    "Tagging": {"TagSet": []},
    "RequestPaymentConfiguration": {"Payer": "BucketOwner"},
    "VersioningConfiguration": {"Status": "Enabled"},
    "Policy": '{"Statement": []}',
    "PublicAccessBlockConfiguration": {},
    "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"},
    "Retention": {},
    "LegalHold": {"Status": "OFF"},
    "ServerSideEncryptionConfiguration": {"Rules": []},
}


def call_all_operations(s3: Any, bucket: str, key: str, upload: str) -> Iterator[tuple[str, int, str]]:
    """Call every operation, and yield its name with the status and text of its response."""
    responses: list[Any] = []
    s3.meta.events.register("after-call.s3", lambda http_response, **_: responses.append(http_response))
    values = {
        **DOCUMENTS,
        "Bucket": bucket,
        "Key": key,
        "UploadId": upload,
        "PartNumber": 1,
        "CopySource": {"Bucket": bucket, "Key": key},
        "Delete": {"Objects": [{"Key": key}]},
    }
    for name in OPERATION_NAMES:
        shape = MODEL.operation_model(name).input_shape
        arguments = {member: values[member] for member in {*shape.required_members, *DOCUMENTS} & set(shape.members)}
        if name in ("PutObject", "CopyObject", "CreateMultipartUpload"):
            del arguments["Tagging"]  # these operations take it as a header
        for extra in ({}, {"Prefix": key}, {"Delimiter": "/"}, {"MaxKeys": 0}, {"BucketRegion": "elsewhere"}):
            if extra.keys() <= shape.members.keys():
                try:
                    body = getattr(s3, xform_name(name))(**arguments, **extra).get("Body")
                except ClientError:
                    body = None
                text = (responses[-1].content if body is None else body.read()).decode()
                yield name, responses[-1].status_code, f"{responses[-1].headers}{text}"
