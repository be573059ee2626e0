"""Selects the unsigned requests that a bucket policy allows beyond reading.

The nodes enforce the policy, the cluster's setting and the public access block. The check here adds the distinctions
that only S3 makes, such as between uploading and aborting an upload.
"""

from raftfs.client.gateway_client import GatewayClient
from raftfs.interfaces.s3.protocol.request import FORCE_DELETE, SNOWBALL_EXTRACT, S3Request, is_bucket_name
from raftfs.models.bucket_policy import matches, supported_access


async def is_allowed(gateway_store: GatewayClient, request: S3Request, action: str) -> bool:
    """Return True if the bucket's policy allows everyone this action on the request's key."""
    if not is_bucket_name(request.bucket):
        return False
    if FORCE_DELETE in request.headers or SNOWBALL_EXTRACT in request.headers:  # these reach other keys
        return False
    document = await gateway_store.buckets.show_policy(request.bucket)
    writable = supported_access(document, request.bucket).writable
    patterns = [pattern for allowed, pattern in writable if allowed == action]
    if not request.key:  # the nodes check each key of DeleteObjects
        return bool(patterns)
    return matches(patterns, request.key.removeprefix("/"))
