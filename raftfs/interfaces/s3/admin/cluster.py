"""``mc admin info``, ``mc quota``, and the usage that ``mc stat`` shows for a bucket."""

from typing import Annotated, Any

import msgspec

from raftfs import errors
from raftfs.common.http import Response, json_response
from raftfs.interfaces.s3.admin.call import AdminCall
from raftfs.interfaces.s3.call import bucket_path
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.models import ClusterStatus, Member, Quota

_Bytes = Annotated[int, msgspec.Meta(ge=0)]


class _BucketQuota(msgspec.Struct):
    """``quota`` is the older name of ``size``. Zero means no limit."""

    size: _Bytes = 0
    quota: _Bytes = 0
    quotatype: str = ""
    rate: int = 0
    requests: int = 0


async def describe_cluster(call: AdminCall) -> Response:
    """Scripts use this to wait until the server is ready, so it fails without a quorum."""
    buckets = await call.store.buckets.list()
    status = await call.store.admin.cluster.status()
    info = {
        "mode": "online",
        "region": call.region,
        "deploymentID": status.identity or status.cluster_id,
        "buckets": {"count": len(buckets)},
        "objects": {"count": sum(bucket.quota.files for bucket in buckets)},
        "usage": {"size": sum(bucket.quota.bytes for bucket in buckets)},
        "servers": [_server_json(status, member) for member in status.members],
    }
    return json_response(info)


def _server_json(status: ClusterStatus, member: Member) -> dict[str, Any]:
    fields = {"endpoint": member.url.partition("://")[2], "state": "online" if member.reachable else "offline"}
    if status.node is not None and status.node.id == member.id:  # a node knows only its own release
        fields["version"] = f"raftfs {status.node.version}"
    return fields


async def describe_usage(call: AdminCall) -> Response:
    """mc ignores an error here, and then reports every bucket as empty."""
    buckets = await call.store.buckets.list()
    by_bucket = {bucket.name: {"size": bucket.quota.bytes, "objectsCount": bucket.quota.files} for bucket in buckets}
    usage = {
        "bucketsCount": len(buckets),
        "objectsCount": sum(bucket.quota.files for bucket in buckets),
        "objectsTotalSize": sum(bucket.quota.bytes for bucket in buckets),
        "bucketsUsageInfo": by_bucket,
    }
    return json_response(usage)


async def get_quota(call: AdminCall) -> Response:
    size = (await _read_quota(call)).bytes_max
    if size is None:
        return json_response({"quota": 0, "size": 0})
    return json_response({"quota": size, "size": size, "quotatype": "hard"})


async def set_quota(call: AdminCall) -> Response:
    """Set the limit on bytes, and keep the limit on files, which MinIO does not have."""
    body = await call.read_json(_BucketQuota)
    if body.rate or body.requests or body.quotatype not in ("", "hard"):
        raise S3Error("NotImplemented", "Only a hard quota on the size of a bucket is supported")
    current = await _read_quota(call)
    await call.store.admin.quotas.set(
        current.path, files_max=current.files_max, bytes_max=body.size or body.quota or None
    )
    return Response()


async def _read_quota(call: AdminCall) -> Quota:
    try:
        return await call.store.admin.quotas.show(bucket_path(call.parameter("bucket")))
    except errors.NotFound, errors.NotADirectory:
        raise S3Error("NoSuchBucket") from None
