"""Applies the desired state to nodes of releases up to 0.4.1."""

from collections.abc import Awaitable, Callable
from typing import Any

from raftfs.client import AsyncClient
from raftfs.common import buckets
from raftfs.compatibility.formats import Since
from raftfs.errors import InvalidRequest, UpgradeUnfinished
from raftfs.models.buckets import BucketSettings


async def create_bucket_or_directory(client: AsyncClient, path: str, create: Callable[[], Awaitable[None]]) -> None:
    """Create a bucket. Up to release 0.4.1, a new one has no default settings, so a plain directory is enough."""
    try:
        await create()
    except UpgradeUnfinished, InvalidRequest:
        if ((await client.admin.cluster.status()).format or 0) >= Since.EXPENDABLE_HISTORY:
            raise
        await client.mkdir(path, parents=True)


async def set_bucket_setting(client: AsyncClient, path: str, name: str, value: Any) -> None:
    """Change one setting of a bucket, by a metadata write on nodes up to release 0.2.1, which have no bucket routes."""
    try:
        await client.buckets.set(path, **{name: value})
    except UpgradeUnfinished:
        if name not in ("versioning", "cors"):
            raise
        entry = await client.stat(path)
        if name == "cors":
            changes = buckets.encode_settings(BucketSettings(cors=value).to_configuration(), [name])
        else:
            changes = _decode_versioning(entry.metadata).switched(value, await client.revision()).encode()
        await client.set_metadata(path, changes, if_match=entry.revision)


async def rotate_or_replace(
    client: AsyncClient, key: str, secret: str, accounts: str, replace: Callable[[], Awaitable[object]]
) -> None:
    """Change a key's secret. Up to release 0.3.0, it can only be replaced, which revokes its service ``accounts``."""
    try:
        await client.admin.tokens.rotate(key, secret)
    except UpgradeUnfinished:
        if accounts:
            raise UpgradeUnfinished(
                f"the secret was not changed, because that would revoke the key's service accounts ({accounts})"
                f" before data format {Since.KEY_ROTATION}: finish the upgrade, or delete them first",
                outcome="not_applied",
            ) from None
        await replace()


def _decode_versioning(metadata: dict[str, str]) -> buckets.Versioning:
    try:
        return buckets.decode_versioning(metadata)
    except buckets.MalformedSetting as error:
        raise InvalidRequest(str(error)) from None
