"""No operation reveals or changes anything outside the prefix to which a key is limited."""

from typing import Any

from tests.interfaces.s3.auth.all_operations import SECRET, call_all_operations
from tests.interfaces.s3.conftest import Endpoint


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
    scoped = endpoint.client(name, fs.admin.tokens.create(name, [f"writer:/{bucket}/mine"], s3=True))
    successes = set()
    for key in ("mine/k", "mine", "other/k", "other/", "other"):
        for operation, status, text in call_all_operations(scoped, bucket, key, upload):
            assert SECRET not in text, (operation, key)
            successes |= {operation} if status == 200 else set()
    assert {"ListBuckets", "ListObjectsV2", "PutObject"} <= successes
    assert fs.stat(f"/{bucket}/other/k") == before
    s3.abort_multipart_upload(Bucket=bucket, Key=f"other/{SECRET}", UploadId=upload)
