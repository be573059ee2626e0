"""``fs.buckets`` and ``fs.admin.history_policies``."""

import builtins
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TypedDict, Unpack

from raftfs import models
from raftfs.client.api.namespace import Namespace, call
from raftfs.client.http.encoding import named_target, quote_path
from raftfs.client.http.request import Request, json_request
from raftfs.common import buckets as stored
from raftfs.common import paths
from raftfs.common.buckets import ObjectOwnership, VersioningStatus
from raftfs.common.paths import StorePath
from raftfs.common.revisions import FileRevision
from raftfs.errors import Conflict, InvalidRequest, NotFound
from raftfs.models.validation import build_model
lazy from raftfs.client.api.shares import Shares

# A TypedDict evaluates its annotations at once, which would import the models. An alias is evaluated on first use.
type AnyCorsRule = models.buckets.CorsRule | stored.CorsRule
type AnyNotificationRule = models.buckets.NotificationRule | stored.NotificationRule
type AnyPublicAccessBlock = models.buckets.PublicAccessBlock | stored.PublicAccessBlock


class BucketChanges(TypedDict, total=False):
    """The settings of a bucket as keyword arguments. None removes a setting."""

    versioning: VersioningStatus | None
    cors: Sequence[AnyCorsRule] | None
    tags: Mapping[str, str] | None
    notifications: Sequence[AnyNotificationRule] | None
    ownership: ObjectOwnership | None
    public_access_block: AnyPublicAccessBlock | None
    expendable_history: bool | None


class Buckets[C](Namespace[C]):
    """The top-level directories as S3 buckets, with their settings."""

    @call
    async def create(
        self,
        name: str,
        *,
        object_lock: bool = False,
        timeout: float | None = None,
        **settings: Unpack[BucketChanges],
    ) -> models.buckets.Bucket:
        """Atomically create a private bucket with the ``settings`` of ``set``. ``object_lock`` enables object
        lock and versioning, and requires the admin role. Without versioning, ``expendable_history`` defaults to True.
        Raises AlreadyExists, and InvalidRequest for a name that S3 does not allow."""
        lock = models.object_lock.ObjectLockConfigRequest() if object_lock else None
        body = build_model(models.buckets.BucketRequest, object_lock=lock, **settings)
        return await self._write("PUT", _bucket_url(name), body, models.buckets.Bucket, timeout)

    @call
    async def list(
        self, *, history_bytes: bool = False, timeout: float | None = None
    ) -> builtins.list[models.buckets.Bucket]:
        """Return the buckets that you have permission to read, sorted by name. ``history_bytes``: also measure their
        histories, which can take seconds."""
        found = list[models.buckets.Bucket]()
        measures = "true" if history_bytes else None
        cursor = None
        while True:
            page = await self._get(
                "/v1/buckets", models.buckets.BucketList, timeout, cursor=cursor, history_bytes=measures
            )
            found += page.buckets
            if page.next is None:
                return found
            cursor = page.next

    @call
    async def show(self, name: str, *, timeout: float | None = None) -> models.buckets.Bucket:
        """Return the settings and usage of a bucket, which is a top-level directory. Raises NotFound."""
        return await self._get(_bucket_url(name), models.buckets.Bucket, timeout)

    @call
    async def set(
        self,
        name: str,
        *,
        if_match: FileRevision | None = None,
        timeout: float | None = None,
        **settings: Unpack[BucketChanges],
    ) -> models.buckets.Bucket:
        """Atomically change the given settings of a bucket. None removes a setting, and the others stay as they are.

        - ``versioning``: "Enabled" or "Suspended". Enabling it gives the bucket an unlimited history policy.
        - ``cors``, ``notifications``: lists of ``CorsRule`` and ``NotificationRule``.
        - ``tags``: a dictionary that replaces all tags.
        - ``ownership``: "BucketOwnerEnforced" disables ACLs; "BucketOwnerPreferred" and "ObjectWriter" allow them.
        - ``public_access_block``: a ``PublicAccessBlock``.
        - ``expendable_history``: True lets the history of an unversioned bucket be pruned when a disk runs low.
        - ``if_match``: raise PreconditionFailed unless the bucket has this ``revision``.

        The other properties of a bucket have their own calls: ``admin.history_policies.set``, ``shares.create`` with
        ``public=True``, ``make_private``, ``set_policy``, ``admin.quotas.set`` and ``admin.retention.enable``. Raises
        NotFound, and ObjectLocked for suspending versioning under object lock.
        """
        body = build_model(models.buckets.BucketPatch, if_match=if_match, **settings)
        return await self._write("PATCH", _bucket_url(name), body, models.buckets.Bucket, timeout)

    @call
    async def make_private(self, name: str) -> None:
        """End all public access to a bucket: its public shares, its policy, its ACL and the ACLs of its objects. Share
        links stay, and so does a policy that only denies. Raises NotFound, and Conflict if ``/`` keeps it public."""
        shares = Shares(self._client)
        bucket = await self.show(name)
        path = f"/{bucket.name}"
        sources = (await shares._explain(path)).sources
        for source in sources:
            if source.name is not None and source.type != "policy" and source.path != paths.ROOT:
                with suppress(NotFound):  # another client may have deleted it
                    await shares.delete(source.name)
        denies = bucket.policy is not None and models.bucket_policy.denied_reads(bucket.policy, bucket.name) is not None
        if not denies:  # first, because the search for ACLs can take long
            await self.set_policy(bucket.name, None)
        await shares._remove_acls(path)
        # Deleting a Deny exposes what it hides, so that comes last, and only if nothing else could then allow access.
        allows = any(source.type == "policy" for source in sources)
        is_root_shared = any(source.path == paths.ROOT and source.name is not None for source in sources)
        if denies and allows and not is_root_shared:
            await self.set_policy(bucket.name, None)
        if remaining := (await shares._explain(path)).in_effect:
            remaining.sort(key=lambda source: source.path)  # the share of / has to end before a Deny does
            raise Conflict(models.public_access.describe_remaining(path, remaining))

    @call
    async def delete(self, name: str, *, force: bool = False, timeout: float | None = None) -> None:
        """Delete a bucket, and end its public access. Raises DirectoryNotEmpty if it has files or versions, unless
        ``force`` is set. ``trash.restore`` can restore it until the cluster's ``history_age_s`` has passed. Also raises
        NotFound, ObjectLocked."""
        await self._delete(_bucket_url(name), timeout, query={"force": "true"} if force else None)

    @call
    async def show_policy(self, bucket: str) -> str | None:
        """Return the JSON text of a bucket's S3 policy, if it has one."""
        return (await self._get(named_target("policies", bucket), models.bucket_policy.PolicyEntry, None)).document

    @call
    async def set_policy(self, bucket: str, document: str | None) -> None:
        """Replace a bucket's S3 policy atomically. None deletes it, and revokes the public shares in the bucket, except
        one of the whole bucket with listing. Raises NotFound, InvalidRequest."""
        target = named_target("policies", bucket)
        if document is None:
            await self._delete(target, None)
        else:
            await self._send(json_request("PUT", target, models.bucket_policy.PolicyRequest(document=document), None))


class HistoryPolicies[C](Namespace[C]):
    """History policies, which set how long a directory keeps old versions."""

    @call
    async def show(self, path: StorePath, *, timeout: float | None = None) -> models.buckets.HistoryPolicyStatus:
        """Return the history policy that applies to a path, which may be that of a directory above it, and the usage of
        the kept versions below the path. ``policy`` is None if only the cluster's history applies. Raises NotFound."""
        return await self._get(_history_policy_url(path), models.buckets.HistoryPolicyStatus, timeout)

    @call
    async def list(self, *, timeout: float | None = None) -> builtins.list[models.buckets.HistoryPolicyStatus]:
        """Return the history policies of all directories that you have permission to read, sorted by path."""
        found = list[models.buckets.HistoryPolicyStatus]()
        after = ""
        while True:
            page = await self._get("/v1/history-policies", models.buckets.HistoryPolicyList, timeout, after=after)
            found += page.policies
            if page.next is None:
                return found
            after = page.next

    @call
    async def set(
        self, path: StorePath, policy: models.buckets.HistoryPolicy | None, *, timeout: float | None = None
    ) -> models.buckets.HistoryPolicyStatus:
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
        return await self._fetch(request, models.buckets.HistoryPolicyStatus)


def _bucket_url(name: str) -> str:
    """A bucket's path, such as ``/photos``, is accepted in place of its name."""
    bare = name.strip("/")
    if bare in ("", ".", "..") or "/" in bare:
        raise InvalidRequest(f"{name!r} is not the name of a bucket: buckets are the top-level directories")
    return named_target("buckets", bare)


def _history_policy_url(path: StorePath) -> str:
    return f"/v1/history-policies{quote_path(path)}"
