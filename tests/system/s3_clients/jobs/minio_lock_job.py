"""Lock a version with MinIO's SDK, fail to delete it, and delete it with a bypass."""

import os
from datetime import UTC, datetime

from minio import Minio
from minio.deleteobjects import DeleteObject
from minio.objectlockconfig import DAYS, ObjectLockConfig
from minio.retention import Retention

bucket, until = os.environ["BUCKET"], datetime(2140, 1, 1, tzinfo=UTC)
client = Minio(
    os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"),
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    secure=False,
)
client.make_bucket(bucket, object_lock=True)
client.fput_object(bucket, "free", "source/a")
assert client.get_object_retention(bucket, "free") is None
client.set_object_lock_config(bucket, ObjectLockConfig("GOVERNANCE", 3, DAYS))
assert client.get_object_lock_config(bucket).duration == 3
written = client.fput_object(
    bucket, "large", "source/x/large", part_size=5 << 20, retention=Retention("GOVERNANCE", until), legal_hold=True
)
assert client.get_object_retention(bucket, "large").retain_until_date == until
assert client.is_object_legal_hold_enabled(bucket, "large")
client.disable_object_legal_hold(bucket, "large")
version = [DeleteObject("large", written.version_id)]
assert [error.code for error in client.remove_objects(bucket, version)] == ["AccessDenied"]
assert not list(client.remove_objects(bucket, version, bypass_governance_mode=True))
