"""Upload ``source`` with MinIO's SDK, copy it, download the copy to ``back``, and delete the originals."""

import os
from pathlib import Path

from minio import Minio
from minio.commonconfig import CopySource, Tags
from minio.deleteobjects import DeleteObject

bucket = os.environ["BUCKET"]
client = Minio(
    os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"),
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    secure=False,
)
client.make_bucket(bucket)
tags = Tags(for_object=True)
tags["team"] = "a"
names = [str(file.relative_to("source")) for file in Path("source").rglob("*") if file.is_file()]
for name in names:
    client.fput_object(bucket, name, f"source/{name}", part_size=5 << 20, metadata={"colour": "red"}, tags=tags)
    client.copy_object(bucket, f"copy/{name}", CopySource(bucket, name))
for found in client.list_objects(bucket, "copy/", recursive=True, include_user_meta=True):
    key = found.object_name
    assert client.fget_object(bucket, key, f"back/{key.removeprefix('copy/')}").metadata["x-amz-meta-colour"] == "red"
    assert client.get_object_tags(bucket, key) == tags
assert not list(client.remove_objects(bucket, map(DeleteObject, names)))
