"""Replication to an S3 bucket, in which each file becomes an object that any S3 client can read. Needs ``raftfs[s3]``.

A bucket has no transactions. Every change is therefore idempotent, and the replication marker is written last: the
bucket has all changes up to the marker's revision, and possibly later ones. Start reading at ``replicator``.
"""

from raftfs.copying.replication.bucket.enrollment import measure_bucket_lag
from raftfs.copying.replication.bucket.marker import MarkerRecord, promote_bucket, read_record
from raftfs.copying.replication.bucket.replicator import follow_to_bucket
from raftfs.copying.replication.bucket.requests import Bucket

__all__ = ["Bucket", "MarkerRecord", "follow_to_bucket", "measure_bucket_lag", "promote_bucket", "read_record"]
