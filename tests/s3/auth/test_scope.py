"""No operation reveals or changes anything outside the prefix to which a key is limited."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from botocore import xform_name
from botocore.exceptions import ClientError

from raftfs.interfaces.s3.operations.table import BY_NAME
from tests.s3.conftest import Endpoint
from tests.s3.protocol.test_parameters import MODEL

SECRET = "planted"
UNSUPPORTED_SETTINGS = ("GetBucketLogging",)
OPERATION_NAMES = sorted(BY_NAME.keys() & set(MODEL.operation_names) | set(UNSUPPORTED_SETTINGS))
DOCUMENTS: dict[str, Any] = {
    "AccelerateConfiguration": {}, "BucketLoggingStatus": {}, "NotificationConfiguration": {},
    "CORSConfiguration": {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]},
    "LifecycleConfiguration": {"Rules": [{"Status": "Enabled", "Prefix": "", "Expiration": {"Days": 1}}]},
    "MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": "0"}]}, "ObjectAttributes": ["ETag"],
    "OwnershipControls": {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}, "Tagging": {"TagSet": []},
    "RequestPaymentConfiguration": {"Payer": "BucketOwner"}, "VersioningConfiguration": {"Status": "Enabled"},
    "Policy": '{"Statement": []}', "PublicAccessBlockConfiguration": {},
    "ObjectLockConfiguration": {"ObjectLockEnabled": "Enabled"}, "Retention": {}, "LegalHold": {"Status": "OFF"},
}  # fmt: skip


def call_all_operations(s3: Any, bucket: str, key: str, upload: str) -> Iterator[tuple[str, int, str]]:
    """Call every operation, and yield its name with the status and text of its response."""
    responses: list[Any] = []
    s3.meta.events.register("after-call.s3", lambda http_response, **_: responses.append(http_response))
    values = {
        **DOCUMENTS, "Bucket": bucket, "Key": key, "UploadId": upload, "PartNumber": 1,
        "CopySource": {"Bucket": bucket, "Key": key}, "Delete": {"Objects": [{"Key": key}]},
    }  # fmt: skip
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


def test_responses_reveal_nothing_outside_the_scope_of_a_key(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    fs = endpoint.fs
    s3.create_bucket(Bucket=f"{SECRET}-bucket")
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})
    s3.put_bucket_tagging(Bucket=bucket, Tagging={"TagSet": [{"Key": SECRET, "Value": SECRET}]})
    rules = [{"Status": "Enabled", "Prefix": SECRET, "Expiration": {"Days": 1}}]
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})
    for key in (SECRET, f"other/{SECRET}", f"mine-{SECRET}", f"{SECRET}-deleted", "other/k"):
        s3.put_object(Bucket=bucket, Key=key, Body=SECRET.encode(), Metadata={SECRET: SECRET}, Tagging=f"{SECRET}=1")
    s3.delete_object(Bucket=bucket, Key=f"{SECRET}-deleted")
    upload = s3.create_multipart_upload(Bucket=bucket, Key=f"other/{SECRET}")["UploadId"]
    s3.put_object(Bucket=bucket, Key="mine/k")
    before = fs.stat(f"/{bucket}/other/k")
    name = f"scoped-{bucket}"
    scoped = endpoint.client(name, fs.token_create(name, [f"writer:/{bucket}/mine"], s3=True))
    successes = set()
    for key in ("mine/k", "mine", "other/k", "other/", "other"):
        for operation, status, text in call_all_operations(scoped, bucket, key, upload):
            assert SECRET not in text, (operation, key)
            successes |= {operation} if status == 200 else set()
    assert {"ListBuckets", "ListObjectsV2", "PutObject"} <= successes
    assert fs.stat(f"/{bucket}/other/k") == before
    s3.abort_multipart_upload(Bucket=bucket, Key=f"other/{SECRET}", UploadId=upload)
