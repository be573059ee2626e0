"""Set a lifecycle rule with MinIO's SDK, read it back, and write what was read."""

import os

from minio import Minio
from minio.commonconfig import ENABLED, Filter
from minio.lifecycleconfig import Expiration, LifecycleConfig, Rule

bucket = os.environ["BUCKET"]
client = Minio(
    os.environ["AWS_ENDPOINT_URL"].removeprefix("http://"),
    access_key=os.environ["AWS_ACCESS_KEY_ID"],
    secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
    secure=False,
)
client.make_bucket(bucket)
assert client.get_bucket_lifecycle(bucket) is None
rule = Rule(status=ENABLED, rule_id="logs", rule_filter=Filter(prefix="logs/"), expiration=Expiration(days=7))
client.set_bucket_lifecycle(bucket, LifecycleConfig([rule]))
client.set_bucket_lifecycle(bucket, client.get_bucket_lifecycle(bucket))
