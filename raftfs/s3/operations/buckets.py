"""The operations on buckets, which are the top-level directories."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Final

from raftfs import errors, limits, paths
from raftfs.buckets import VERSIONING_KEY
from raftfs.client.api.transactions import Transaction
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry
from raftfs.revisions import FileRevision
from raftfs.s3 import bucket_settings, cors
from raftfs.s3.call import OWNER_ELEMENT, PUBLIC_READ, S3Call, xml_response
from raftfs.s3.notify import rules as notifications
from raftfs.s3.operations import policies, public_access
from raftfs.s3.operations.listing import decode_token, encode_continuation_token
from raftfs.s3.operations.objects import parse_tag_set, parse_tagging, tag_set_xml
from raftfs.s3.operations.version_listing import bucket_has_versions
from raftfs.s3.protocol import lock_headers
from raftfs.s3.protocol.errors import S3Error, not_implemented_error, to_s3_error
from raftfs.s3.protocol.request import is_bucket_name
from raftfs.s3.protocol.xml import time_from_ms

_NEW_NAME_PATTERN: Final = re.compile(r"[a-z0-9](?:[a-z0-9-]|\.(?!\.)){1,61}[a-z0-9]")
_IPV4_PATTERN: Final = re.compile(r"[0-9]+\.[0-9]+\.[0-9]+\.[0-9]+")
_BUCKETS_MAX: Final = 10_000
_OWNERSHIP_MODES: Final = ("BucketOwnerPreferred", "ObjectWriter", public_access.OWNER_ENFORCED)
"""The object ownership settings, starting with the default. The last one disables ACLs."""


async def list_buckets(call: S3Call) -> Response:
    query = call.request.query
    limit, prefix, token = query.get_int("max-buckets", _BUCKETS_MAX, _BUCKETS_MAX), query.get_text("prefix"), None
    after = "" if query.get("continuation-token") is None else decode_token(query.get_text("continuation-token"))
    region = call.settings.region
    in_region = query.get("bucket-region") in (None, region)
    found = [
        each
        for each in await _visible_buckets(call)
        if in_region and each.name.startswith(prefix) and each.name > after
    ]
    if len(found) > limit:
        found = found[:limit]
        token = encode_continuation_token(found[-1].name) if found else None
    return xml_response("ListAllMyBucketsResult", {
        "Owner": OWNER_ELEMENT,
        "Buckets": {"Bucket": [
            {"Name": each.name, "CreationDate": time_from_ms(each.created_ms), "BucketRegion": region} for each in found
        ]},
        "ContinuationToken": token, "Prefix": prefix or None,
    })  # fmt: skip


async def _visible_buckets(call: S3Call) -> list[Entry]:
    """Return the buckets that the client may read at least in part."""
    return [each async for each in call.store.list("/") if each.type == "directory" and is_bucket_name(each.name)]


async def create_bucket(call: S3Call) -> Response:
    """Create a bucket. As on AWS, creating a bucket that the client already owns succeeds only in us-east-1."""
    if _NEW_NAME_PATTERN.fullmatch(call.bucket) is None or _IPV4_PATTERN.fullmatch(call.bucket):
        raise S3Error("InvalidBucketName", BucketName=call.bucket)
    ownership = _validate_object_ownership(call.request.header("x-amz-object-ownership"))
    if (ownership, call.request.header("x-amz-acl")) == (public_access.OWNER_ENFORCED, PUBLIC_READ):
        raise S3Error("InvalidBucketAclWithObjectOwnership")
    tags = dict[str, str]()
    if call.request.body.size != 0:  # any region in the document is ignored
        document = await call.read_xml_body("CreateBucketConfiguration")
        if (found := document.find("Tags")) is not None:
            tags = parse_tag_set(found, limits.S3_BUCKET_TAGS_MAX)
    metadata = {bucket_settings.TAGS_KEY: json.dumps(tags, ensure_ascii=False)} if tags else {}
    metadata |= {bucket_settings.OWNERSHIP_KEY: ownership} if ownership else {}
    changes, wants_lock = Transaction(), lock_headers.wants_bucket_lock(call.request)
    changes.mkdir(call.bucket_path)
    if metadata:
        changes.set_metadata(call.bucket_path, metadata)
    if wants_lock:
        changes.set_object_lock_config(call.bucket_path)  # also enables versioning
    # First, or a failure in between would leave a bucket with the public access of an earlier one of this name.
    if not await call.store.exists(call.bucket_path):
        await policies.remove_public_access(call)
    try:
        await call.store.commit(changes)
    except (errors.AlreadyExists, errors.PreconditionFailed):
        entry = await call.store.stat(call.bucket_path)
        if entry.type != "directory":
            raise S3Error("BucketAlreadyExists", BucketName=call.bucket) from None
        if wants_lock and await call.store.object_lock_config(call.bucket_path) is None:
            raise S3Error(
                "BucketAlreadyOwnedByYou", "The bucket exists without object lock. Enable versioning for it, then use "
                "PutObjectLockConfiguration", BucketName=call.bucket,
            ) from None  # fmt: skip
        if call.settings.region != "us-east-1" or (metadata and metadata.items() - entry.metadata.items()):
            raise S3Error("BucketAlreadyOwnedByYou", BucketName=call.bucket) from None
    else:
        call.bucket_cache.invalidate(call.bucket_path)
    if call.request.header("x-amz-acl") == PUBLIC_READ:
        await public_access.make_bucket_public(call)
    return Response(headers={"Location": f"/{call.bucket}"})


def _validate_object_ownership(ownership: str) -> str:
    """Return ``ownership`` if it is empty or supported; otherwise raise NotImplemented."""
    if ownership not in ("", *_OWNERSHIP_MODES):
        raise not_implemented_error(f"the object ownership {ownership}")
    return ownership


async def delete_bucket(call: S3Call) -> Response:
    settings = await call.current_bucket_settings_for(call.bucket_path)
    try:
        if settings.versioning and await bucket_has_versions(call, settings):
            raise S3Error(
                "BucketNotEmpty", "The bucket you tried to delete is not empty. You must delete all versions in the "
                "bucket.", BucketName=call.bucket,
            )  # fmt: skip
        await call.store.rmdir(call.bucket_path)
    except errors.ObjectLocked as error:
        raise S3Error("BucketNotEmpty", error.detail, BucketName=call.bucket) from None
    except errors.DirectoryNotEmpty:
        raise S3Error("BucketNotEmpty", BucketName=call.bucket) from None
    except (errors.NotFound, errors.NotADirectory):
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    await policies.remove_public_access(call)
    call.bucket_cache.invalidate(call.bucket_path)
    return Response(status=204)


async def stat_bucket(call: S3Call) -> Entry:
    try:
        entry = await call.store.stat(call.bucket_path)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    except RaftfsError as error:
        raise to_s3_error(error) from None
    if entry.type != "directory":
        raise S3Error("NoSuchBucket", BucketName=call.bucket)
    return entry


async def head_bucket(call: S3Call) -> Response:
    await stat_bucket(call)
    return Response(headers={"x-amz-bucket-region": call.settings.region})


async def get_bucket_location(call: S3Call) -> Response:
    await stat_bucket(call)
    return location_response(call.settings.region)


def location_response(region: str) -> Response:
    return xml_response("LocationConstraint", None if region == "us-east-1" else region)


async def get_versioning(call: S3Call) -> Response:
    status = (await stat_bucket(call)).metadata.get(VERSIONING_KEY)
    return xml_response("VersioningConfiguration", {"Status": status})


async def put_versioning(call: S3Call) -> Response:
    document = await call.read_xml_body("VersioningConfiguration")
    if document.stripped_text("MfaDelete") not in (None, "Disabled"):
        raise not_implemented_error("MFA delete")
    status = document.stripped_text("Status")
    if status not in ("Enabled", "Suspended"):
        raise S3Error("MalformedXML", "Status must be Enabled or Suspended")
    entry = await stat_bucket(call)
    current = bucket_settings.settings_from_metadata(entry.metadata)
    if status == current.versioning:
        return Response()
    now = (await call.store.list_keys_page(call.bucket_path, limit=1)).revision
    return await _set_metadata_and_respond(call, current.versioning_changes(status, now), 200, if_match=entry.revision)


async def _set_metadata_and_respond(
    call: S3Call, metadata: Mapping[str, str | None], status: int, *, if_match: FileRevision | None = None
) -> Response:
    await stat_bucket(call)
    try:
        await call.store.set_metadata(call.bucket_path, metadata, if_match=if_match)
    except errors.PreconditionFailed:
        raise S3Error("OperationAborted") from None
    except errors.ObjectLocked:
        raise S3Error("InvalidBucketState", "Versioning cannot be suspended in a bucket with object lock") from None
    except RaftfsError as error:
        raise to_s3_error(error) from None
    call.bucket_cache.invalidate(call.bucket_path)
    return Response(status=status)


async def get_cors(call: S3Call) -> Response:
    text = (await stat_bucket(call)).metadata.get(bucket_settings.CORS_KEY)
    if text is None:
        raise S3Error("NoSuchCORSConfiguration", BucketName=call.bucket)
    return xml_response("CORSConfiguration", {"CORSRule": cors.rules_to_xml(cors.rules_from_json(text))})


async def put_cors(call: S3Call) -> Response:
    rules = cors.parse_rules(await call.read_xml_body("CORSConfiguration"))
    return await _set_metadata_and_respond(call, {bucket_settings.CORS_KEY: cors.to_json(rules)}, 200)


async def delete_cors(call: S3Call) -> Response:
    return await _set_metadata_and_respond(call, {bucket_settings.CORS_KEY: None}, 204)


async def get_notification_config(call: S3Call) -> Response:
    text = (await stat_bucket(call)).metadata.get(bucket_settings.NOTIFICATION_KEY, "")
    return xml_response("NotificationConfiguration", notifications.rules_to_xml(notifications.rules_from_json(text)))


async def put_notification_config(call: S3Call) -> Response:
    rules = notifications.parse_rules(await call.read_xml_body("NotificationConfiguration"), call.receivers)
    await stat_bucket(call)
    # Store the position before the rules, so that no later change is missed, however late a gateway gets the lease.
    for name, position in call.receivers.items():
        if any(rule.receiver == name for rule in rules):
            await position.load_or_create()
    return await _set_metadata_and_respond(
        call, {bucket_settings.NOTIFICATION_KEY: notifications.to_json(rules) if rules else None}, 200
    )


async def get_tagging(call: S3Call) -> Response:
    text = (await stat_bucket(call)).metadata.get(bucket_settings.TAGS_KEY)
    if text is None:
        raise S3Error("NoSuchTagSet", BucketName=call.bucket)
    return xml_response("Tagging", tag_set_xml(json.loads(text)))


async def put_tagging(call: S3Call) -> Response:
    tags = parse_tagging(await call.read_xml_body("Tagging"), limits.S3_BUCKET_TAGS_MAX)
    return await _set_metadata_and_respond(call, {bucket_settings.TAGS_KEY: json.dumps(tags, ensure_ascii=False)}, 204)


async def delete_tagging(call: S3Call) -> Response:
    return await _set_metadata_and_respond(call, {bucket_settings.TAGS_KEY: None}, 204)


async def get_ownership_controls(call: S3Call) -> Response:
    ownership = (await stat_bucket(call)).metadata.get(bucket_settings.OWNERSHIP_KEY, _OWNERSHIP_MODES[0])
    return xml_response("OwnershipControls", {"Rule": {"ObjectOwnership": ownership}})


async def put_ownership_controls(call: S3Call) -> Response:
    """Set the object ownership. All objects have the same owner, so this only enables or disables ACLs."""
    rule = (await call.read_xml_body("OwnershipControls")).find("Rule")
    ownership = _validate_object_ownership("none" if rule is None else rule.required_text("ObjectOwnership").strip())
    await stat_bucket(call)
    if ownership == public_access.OWNER_ENFORCED:
        if await public_access.is_public_path(call, call.bucket_path):
            raise S3Error("InvalidBucketAclWithObjectOwnership")
        for each in await call.store.shares():
            if (
                each.type == "public"
                and each.listing
                and not each.policy
                and paths.is_inside(each.path, call.bucket_path)
            ):
                await public_access.remove_public_share(call, each.path)
    return await _set_metadata_and_respond(call, {bucket_settings.OWNERSHIP_KEY: ownership}, 200)
