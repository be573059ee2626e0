"""The operations on buckets, which are the top-level directories."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Final

from raftfs import errors, limits, paths
from raftfs.client.api.transactions import Transaction
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry
from raftfs.s3 import bucket_settings, cors
from raftfs.s3.call import OWNER_ELEMENT, PUBLIC, Call, answer
from raftfs.s3.notify import rules as notifications
from raftfs.s3.operations import public_access
from raftfs.s3.operations.listing import from_token, to_token
from raftfs.s3.operations.objects import read_tags, tag_set, tags_in
from raftfs.s3.operations.version_listing import has_versions
from raftfs.s3.protocol.errors import S3Error, from_store, not_implemented
from raftfs.s3.protocol.xml import from_ms

_NAME: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]|\.(?!\.)){1,61}[a-z0-9]")
_ADDRESS: Final = re.compile(r"[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+")
_SHOWN: Final = re.compile(r"[A-Za-z0-9._-]{1,255}")
_BUCKETS_MAX: Final = 10_000
_TAGS_MAX: Final = limits.S3_BUCKET_TAGS_MAX
_OWNERSHIPS: Final = ("BucketOwnerPreferred", "ObjectWriter", public_access.ENFORCED)
"""The object ownership settings, starting with the default. The last one disables ACLs."""


async def list_buckets(call: Call) -> Response:
    query = call.request.query
    limit, prefix, token = query.number("max-buckets", _BUCKETS_MAX, _BUCKETS_MAX), query.text("prefix"), None
    after = "" if query.get("continuation-token") is None else from_token(query.text("continuation-token"))
    region = call.settings.region
    in_region = query.get("bucket-region") in (None, region)
    found = [each for each in await _buckets(call) if in_region and each.name.startswith(prefix) and each.name > after]
    if len(found) > limit:
        found = found[:limit]
        token = to_token(found[-1].name) if found else None
    return answer("ListAllMyBucketsResult", {
        "Owner": OWNER_ELEMENT,
        "Buckets": {"Bucket": [
            {"Name": each.name, "CreationDate": from_ms(each.created_ms), "BucketRegion": region} for each in found
        ]},
        "ContinuationToken": token, "Prefix": prefix or None,
    })  # fmt: skip


async def _buckets(call: Call) -> list[Entry]:
    """Return the buckets that the client may read at least in part."""
    return [each async for each in call.store.list("/") if each.type == "directory" and _SHOWN.fullmatch(each.name)]


async def create_bucket(call: Call) -> Response:
    """Create a bucket. As on AWS, creating a bucket that the client already owns succeeds only in us-east-1."""
    if _NAME.fullmatch(call.bucket) is None or _ADDRESS.fullmatch(call.bucket):
        raise S3Error("InvalidBucketName", BucketName=call.bucket)
    ownership = _check_ownership(call.request.header("x-amz-object-ownership"))
    if (ownership, call.request.header("x-amz-acl")) == (public_access.ENFORCED, PUBLIC):
        raise S3Error("InvalidBucketAclWithObjectOwnership")
    tags = dict[str, str]()
    if call.request.body.size != 0:  # any region in the document is ignored
        document = await call.document("CreateBucketConfiguration")
        if (found := document.first("Tags")) is not None:
            tags = tags_in(found, _TAGS_MAX)
    kept = {bucket_settings.TAGS: json.dumps(tags, ensure_ascii=False)} if tags else {}
    kept |= {bucket_settings.OWNERSHIP: ownership} if ownership else {}
    make = Transaction()
    make.mkdir(call.bucket_path)
    if kept:
        make.set_metadata(call.bucket_path, kept)
    try:
        await call.store.commit(make)
    except (errors.AlreadyExists, errors.PreconditionFailed):
        entry = await call.store.stat(call.bucket_path)
        if entry.type != "directory":
            raise S3Error("BucketAlreadyExists", BucketName=call.bucket) from None
        if call.settings.region != "us-east-1" or (kept and kept.items() - entry.metadata.items()):
            raise S3Error("BucketAlreadyOwnedByYou", BucketName=call.bucket) from None
    else:
        await public_access.forget(call, call.bucket_path)  # left by an earlier directory of this name
        call.buckets.forget(call.bucket_path)
    if call.request.header("x-amz-acl") == PUBLIC:
        await public_access.publish(call, call.bucket_path)
    return Response(headers={"Location": f"/{call.bucket}"})


def _check_ownership(said: str) -> str:
    """Return ``ownership`` if it is empty or supported; otherwise raise NotImplemented."""
    if said not in ("", *_OWNERSHIPS):
        raise not_implemented(f"the object ownership {said}")
    return said


async def delete_bucket(call: Call) -> Response:
    try:
        if (await call.settings_of(call.bucket_path)).versioning and await has_versions(call):
            raise S3Error(
                "BucketNotEmpty", "The bucket you tried to delete is not empty. You must delete all versions in the "
                "bucket.", BucketName=call.bucket,
            )  # fmt: skip
        await call.store.rmdir(call.bucket_path)
    except errors.DirectoryNotEmpty:
        raise S3Error("BucketNotEmpty", BucketName=call.bucket) from None
    except (errors.NotFound, errors.NotADirectory):
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    await public_access.forget(call, call.bucket_path)
    call.buckets.forget(call.bucket_path)
    return Response(status=204)


async def _stat(call: Call) -> Entry:
    try:
        entry = await call.store.stat(call.bucket_path)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    except RaftfsError as error:
        raise from_store(error) from None
    if entry.type != "directory":
        raise S3Error("NoSuchBucket", BucketName=call.bucket)
    return entry


async def head_bucket(call: Call) -> Response:
    await _stat(call)
    return Response(headers={"x-amz-bucket-region": call.settings.region})


async def get_location(call: Call) -> Response:
    await _stat(call)
    region = call.settings.region
    return answer("LocationConstraint", None if region == "us-east-1" else region)


async def get_versioning(call: Call) -> Response:
    status = (await _stat(call)).metadata.get(bucket_settings.VERSIONING)
    return answer("VersioningConfiguration", {"Status": status})


async def put_versioning(call: Call) -> Response:
    document = await call.document("VersioningConfiguration")
    if document.stripped_text("MfaDelete") not in (None, "Disabled"):
        raise not_implemented("MFA delete")
    status = document.stripped_text("Status")
    if status not in ("Enabled", "Suspended"):
        raise S3Error("MalformedXML", "Status must be Enabled or Suspended")
    entry = await _stat(call)
    present = bucket_settings.settings_of(entry.metadata)
    if status == present.versioning:
        return Response()
    # The change applies to all revisions after the current one.
    now = (await call.store.keys_page(call.bucket_path, limit=1)).revision
    switches = [*present.switches, *([now, now] if (status, present.versioning) == ("Suspended", "") else [now])]
    changes = {bucket_settings.VERSIONING: status, bucket_settings.SWITCHES: " ".join(map(str, switches))}
    return await _set(call, changes, 200, if_match=entry.revision)


async def _set(call: Call, metadata: Mapping[str, str | None], status: int, *, if_match: int | None = None) -> Response:
    """Update the bucket's metadata and respond with ``status``."""
    await _stat(call)
    try:
        await call.store.set_metadata(call.bucket_path, metadata, if_match=if_match)
    except errors.PreconditionFailed:
        raise S3Error("OperationAborted") from None
    except RaftfsError as error:
        raise from_store(error) from None
    call.buckets.forget(call.bucket_path)
    return Response(status=status)


async def get_cors(call: Call) -> Response:
    text = (await _stat(call)).metadata.get(bucket_settings.CORS)
    if text is None:
        raise S3Error("NoSuchCORSConfiguration", BucketName=call.bucket)
    return answer("CORSConfiguration", {"CORSRule": cors.elements(cors.load(text))})


async def put_cors(call: Call) -> Response:
    rules = cors.parse(await call.document("CORSConfiguration"))
    return await _set(call, {bucket_settings.CORS: cors.dump(rules)}, 200)


async def delete_cors(call: Call) -> Response:
    return await _set(call, {bucket_settings.CORS: None}, 204)


async def get_notification(call: Call) -> Response:
    text = (await _stat(call)).metadata.get(bucket_settings.NOTIFICATION, "")
    return answer("NotificationConfiguration", notifications.elements(notifications.load(text)))


async def put_notification(call: Call) -> Response:
    rules = notifications.parse(await call.document("NotificationConfiguration"), call.receivers)
    await _stat(call)
    # Store the position before the rules, so that no later change is missed, however late a gateway gets the lease.
    for name, position in call.receivers.items():
        if any(rule.receiver == name for rule in rules):
            await position.open()
    return await _set(call, {bucket_settings.NOTIFICATION: notifications.dump(rules) if rules else None}, 200)


async def get_tagging(call: Call) -> Response:
    text = (await _stat(call)).metadata.get(bucket_settings.TAGS)
    if text is None:
        raise S3Error("NoSuchTagSet", BucketName=call.bucket)
    return answer("Tagging", tag_set(json.loads(text)))


async def put_tagging(call: Call) -> Response:
    tags = read_tags(await call.document("Tagging"), _TAGS_MAX)
    return await _set(call, {bucket_settings.TAGS: json.dumps(tags, ensure_ascii=False)}, 204)


async def delete_tagging(call: Call) -> Response:
    return await _set(call, {bucket_settings.TAGS: None}, 204)


async def get_ownership(call: Call) -> Response:
    said = (await _stat(call)).metadata.get(bucket_settings.OWNERSHIP, _OWNERSHIPS[0])
    return answer("OwnershipControls", {"Rule": {"ObjectOwnership": said}})


async def put_ownership(call: Call) -> Response:
    """Set the object ownership. All objects have the same owner, so this only enables or disables ACLs."""
    rule = (await call.document("OwnershipControls")).first("Rule")
    said = _check_ownership("none" if rule is None else rule.required_text("ObjectOwnership").strip())
    await _stat(call)
    if said == public_access.ENFORCED:
        if await public_access.is_open(call, call.bucket_path):
            raise S3Error("InvalidBucketAclWithObjectOwnership")
        for each in await call.store.shares():
            if each.type == "public" and paths.is_inside(each.path, call.bucket_path):
                await public_access.forget(call, each.path)
    return await _set(call, {bucket_settings.OWNERSHIP: said}, 200)
