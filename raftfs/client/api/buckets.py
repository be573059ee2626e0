"""The ``AsyncClient`` methods for buckets and history policies."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import TypedDict, Unpack
from urllib.parse import quote

from raftfs import buckets as stored
from raftfs.buckets import ObjectOwnership, VersioningStatus
from raftfs.client.api.base import BaseClientMixin
from raftfs.client.http.encoding import quote_path
from raftfs.client.http.request import Request, json_request
from raftfs.client.http.responses import read_response
from raftfs.compatibility.formats import Since
from raftfs.errors import InvalidRequest, NoSuchRoute, UpgradeUnfinished
from raftfs.models.bucket_policy import PolicyEntry, PolicyRequest
from raftfs.models.buckets import (
    Bucket,
    BucketList,
    BucketPatch,
    BucketRequest,
    CorsRule,
    HistoryPolicy,
    HistoryPolicyList,
    HistoryPolicyStatus,
    NotificationRule,
    PublicAccessBlock,
)
from raftfs.models.object_lock import ObjectLockConfigRequest
from raftfs.models.validation import build_model
from raftfs.paths import StorePath
from raftfs.revisions import FileRevision


class BucketChanges(TypedDict, total=False):
    """The settings of a bucket as keyword arguments. None removes a setting."""

    versioning: VersioningStatus | None
    cors: Sequence[CorsRule | stored.CorsRule] | None
    tags: Mapping[str, str] | None
    notifications: Sequence[NotificationRule | stored.NotificationRule] | None
    ownership: ObjectOwnership | None
    public_access_block: PublicAccessBlock | stored.PublicAccessBlock | None


@contextmanager
def _explaining_older_release() -> Iterator[None]:
    try:
        yield
    except NoSuchRoute:
        detail = "managing buckets and history policies requires a newer release of raftfs on all members and frontends"
        raise UpgradeUnfinished(detail, outcome="not_applied") from None


class BucketMixin(BaseClientMixin):
    async def bucket(self, name: str, *, timeout: float | None = None) -> Bucket:
        """Return the settings and usage of a bucket, which is a top-level directory. Raises NotFound."""
        with _explaining_older_release():
            return await self._fetch_json(Request("GET", _bucket_url(name), timeout_s=timeout), Bucket)

    async def buckets(self, *, timeout: float | None = None) -> list[Bucket]:
        """Return the buckets that you have permission to read, sorted by name."""
        found = list[Bucket]()
        query = dict[str, str]()
        while True:
            with _explaining_older_release():
                page = await self._fetch_json(Request("GET", "/v1/buckets", query=query, timeout_s=timeout), BucketList)
            found += page.buckets
            if page.next is None:
                return found
            query = {"cursor": page.next}

    async def create_bucket(
        self,
        name: str,
        *,
        object_lock: bool = False,
        timeout: float | None = None,
        **settings: Unpack[BucketChanges],
    ) -> Bucket:
        """Atomically create a private bucket with the ``settings`` of ``set_bucket``. ``object_lock`` enables object
        lock and versioning, and requires the admin role. Raises AlreadyExists, and InvalidRequest for a name that S3
        does not allow."""
        lock = ObjectLockConfigRequest() if object_lock else None
        body = build_model(BucketRequest, object_lock=lock, **settings)
        with _explaining_older_release():
            return await self._fetch_json(json_request("PUT", _bucket_url(name), body, timeout), Bucket)

    async def set_bucket(
        self,
        name: str,
        *,
        if_match: FileRevision | None = None,
        timeout: float | None = None,
        **settings: Unpack[BucketChanges],
    ) -> Bucket:
        """Atomically change the given settings of a bucket. None removes a setting, and the others stay as they are.

        - ``versioning``: "Enabled" or "Suspended". Enabling it gives the bucket an unlimited history policy.
        - ``cors``, ``notifications``: lists of ``CorsRule`` and ``NotificationRule``.
        - ``tags``: a dictionary that replaces all tags.
        - ``ownership``: "BucketOwnerEnforced" disables ACLs; "BucketOwnerPreferred" and "ObjectWriter" allow them.
        - ``public_access_block``: a ``PublicAccessBlock``.
        - ``if_match``: raise PreconditionFailed unless the bucket has this ``revision``.

        The other properties of a bucket have their own calls: ``set_history_policy``, ``share`` with ``public=True``,
        ``set_bucket_policy``, ``set_quota`` and ``set_object_lock_config``. Raises NotFound, and ObjectLocked for
        suspending versioning under object lock.
        """
        body = build_model(BucketPatch, if_match=if_match, **settings)
        with _explaining_older_release():
            return await self._fetch_json(json_request("PATCH", _bucket_url(name), body, timeout), Bucket)

    async def delete_bucket(self, name: str, *, force: bool = False, timeout: float | None = None) -> None:
        """Delete a bucket, and end its public access. Raises DirectoryNotEmpty if it has files or versions, unless
        ``force`` is set. ``undelete`` can restore it until the cluster's ``history_age_s`` has passed. Also raises
        NotFound, ObjectLocked."""
        with _explaining_older_release():
            await self._send_delete(_bucket_url(name), timeout, query={"force": "true"} if force else None)

    async def bucket_policy(self, bucket: str) -> str | None:
        """Return the JSON text of a bucket's S3 policy, if it has one."""
        try:
            return (await self._fetch_json(Request("GET", _policy_url(bucket)), PolicyEntry)).document
        except NoSuchRoute:
            await self._require_format_below(Since.POLICIES, "bucket policies", None)
            return None

    async def set_bucket_policy(self, bucket: str, document: str | None) -> None:
        """Replace a bucket's S3 policy atomically; None deletes it. Raises NotFound, InvalidRequest."""
        if document is not None:
            request = json_request("PUT", _policy_url(bucket), PolicyRequest(document=document), None)
            await self._transport.send(request, read_response)
            return
        try:
            await self._send_delete(_policy_url(bucket), None)
        except (NoSuchRoute, UpgradeUnfinished):
            await self._require_format_below(Since.POLICIES, "bucket policies", None)

    async def history_policy(self, path: StorePath, *, timeout: float | None = None) -> HistoryPolicyStatus:
        """Return the history policy that applies to a path, which may be that of a directory above it, and the usage of
        the kept versions below the path. ``policy`` is None if only the cluster's history applies. Raises NotFound."""
        request = Request("GET", _history_policy_url(path), timeout_s=timeout)
        with _explaining_older_release():
            return await self._fetch_json(request, HistoryPolicyStatus)

    async def history_policies(self, *, timeout: float | None = None) -> list[HistoryPolicyStatus]:
        """Return the history policies of all directories that you have permission to read, sorted by path."""
        found = list[HistoryPolicyStatus]()
        after = ""
        while True:
            request = Request("GET", "/v1/history-policies", query={"after": after}, timeout_s=timeout)
            try:
                page = await self._fetch_json(request, HistoryPolicyList)
            except NoSuchRoute:
                await self._require_format_below(Since.KEPT_VERSIONS, "history policies", timeout)
                return []
            found += page.policies
            if page.next is None:
                return found
            after = page.next

    async def set_history_policy(
        self, path: StorePath, policy: HistoryPolicy | None, *, timeout: float | None = None
    ) -> HistoryPolicyStatus:
        """Set the history policy of a directory; None removes it. ``HistoryPolicy()`` keeps all versions. Requires the
        admin role for the directory. Raises NotFound, NotADirectory.

        Lowering or removing a policy permanently deletes the versions that it kept, unless the cluster's history
        retains them.
        """
        url = _history_policy_url(path)
        if policy is None:
            request = Request("DELETE", url, mutation=True, timeout_s=timeout, ok_statuses=frozenset({200}))
        else:
            request = json_request("PUT", url, policy, timeout)
        with _explaining_older_release():
            return await self._fetch_json(request, HistoryPolicyStatus)


def _bucket_url(name: str) -> str:
    """A bucket's path, such as ``/photos``, is accepted in place of its name."""
    bare = name.strip("/")
    if bare in ("", ".", "..") or "/" in bare:
        raise InvalidRequest(f"{name!r} is not the name of a bucket: buckets are the top-level directories")
    return f"/v1/buckets/{quote(bare, safe='')}"


def _policy_url(bucket: str) -> str:
    return f"/v1/policies/{quote(bucket, safe='')}"


def _history_policy_url(path: StorePath) -> str:
    return f"/v1/history-policies{quote_path(path)}"
