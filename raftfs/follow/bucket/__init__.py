"""A bucket of S3 as the target: each file is an object, which any S3 client can read. This needs ``raftfs[s3]``.

A bucket has no transactions. So its marker is written after the objects, and says that the bucket has all changes up to
its revision, and perhaps some later ones; every change is made in a way that can be repeated."""

from raftfs.follow.bucket.enrollment import verify_bucket
from raftfs.follow.bucket.marker import Record, promote_bucket, read_record
from raftfs.follow.bucket.replicator import follow_to_bucket
from raftfs.follow.bucket.requests import Bucket

__all__ = ["Bucket", "Record", "follow_to_bucket", "promote_bucket", "read_record", "verify_bucket"]
