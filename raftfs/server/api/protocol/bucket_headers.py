"""The headers of a write's response that spare the S3 gateway further requests."""

from raftfs.common.protocol.headers import BUCKET_STAMP, VERSION_ID
from raftfs.server.service.bucket_cache import BucketCache


def bucket_headers(buckets: BucketCache, path: str, version_id: str = "") -> dict[str, str]:
    """Return the stamp of the bucket that contains ``path``, and the ID of the new version or delete marker."""
    headers = {}
    if stamp := buckets.state_of(path).stamp:
        headers[BUCKET_STAMP] = stamp
    if version_id:
        headers[VERSION_ID] = version_id
    return headers
