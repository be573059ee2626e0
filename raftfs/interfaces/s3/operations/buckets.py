"""The operations on buckets, which are the top-level directories."""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Unpack

from raftfs import errors, limits
from raftfs.client.api.buckets import BucketChanges
from raftfs.client.api.transactions import Transaction
from raftfs.client.api.versions import locate
from raftfs.common import paths, permissions
from raftfs.common.buckets import CREATION_MARK, ObjectOwnership, bucket_of
from raftfs.common.http import Response
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3 import cors
from raftfs.interfaces.s3.bucket_settings import read_setting
from raftfs.interfaces.s3.call import OWNER_ELEMENT, PUBLIC_READ, S3Call, xml_response
from raftfs.interfaces.s3.notify import rules as notifications
from raftfs.interfaces.s3.operations import forced_deletion, public_access
from raftfs.interfaces.s3.operations.listing import decode_token, encode_continuation_token
from raftfs.interfaces.s3.operations.objects import parse_tag_set, parse_tagging, tag_set_xml
from raftfs.interfaces.s3.operations.version_listing import bucket_has_versions
from raftfs.interfaces.s3.protocol import lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error, to_s3_error
from raftfs.interfaces.s3.protocol.request import is_bucket_name
from raftfs.interfaces.s3.protocol.xml import time_from_ms
from raftfs.models import Entry, Grant
from raftfs.models.buckets import is_new_bucket_name
from raftfs.models.transactions import RemoveOperation, TransactionRequest

_BUCKETS_MAX: Final = 10_000
_OWNERSHIP_MODES: Final[tuple[ObjectOwnership, ...]] = ("BucketOwnerPreferred", "ObjectWriter", "BucketOwnerEnforced")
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
    return xml_response(
        "ListAllMyBucketsResult",
        {
            "Owner": OWNER_ELEMENT,
            "Buckets": {
                "Bucket": [
                    {"Name": each.name, "CreationDate": time_from_ms(each.created_ms), "BucketRegion": region}
                    for each in found
                ]
            },
            "ContinuationToken": token,
            "Prefix": prefix or None,
        },
    )


async def _visible_buckets(call: S3Call) -> list[Entry]:
    """Return the buckets that the client may read at least in part."""
    if call.grants is None:
        found = [each async for each in call.store.list(paths.ROOT)]
    else:
        found = await _top_directories_of(call, call.grants)
    return [each for each in found if each.type == "directory" and is_bucket_name(each.name)]


async def _top_directories_of(call: S3Call, grants: Sequence[Grant]) -> list[Entry]:
    """Return the top-level entries that a restricted key may see. As on MinIO, one without any is denied."""
    tops = set[str]()
    wildcards = []
    for grant in grants:
        actions = permissions.actions_of(grant.role)
        top = bucket_of(grant.prefix) or grant.prefix
        if "list-buckets" in actions or (grant.prefix == top and not actions.isdisjoint(("list", "get-location"))):
            tops.add(top)
            if grant.prefix == top and permissions.has_wildcard(grant):
                wildcards.append(top)
    if not tops:
        raise S3Error("AccessDenied", "This request requires one of the actions list-buckets, list and get-location")
    if paths.ROOT in tops:
        wildcards = [paths.ROOT]
    if wildcards:
        entries = call.gateway_store.list(paths.ROOT)
        return [each async for each in entries if each.path in tops or each.path.startswith(tuple(wildcards))]
    found = []
    for top in sorted(tops):
        with suppress(errors.NotFound):
            found.append(await call.gateway_store.stat(top))
    return found


async def create_bucket(call: S3Call) -> Response:
    """Create a bucket. As on AWS, creating a bucket that the client already owns succeeds only in us-east-1."""
    if not is_new_bucket_name(call.bucket):
        raise S3Error("InvalidBucketName", BucketName=call.bucket)
    ownership = _validate_object_ownership(call.request.header("x-amz-object-ownership"))
    if (ownership, call.request.header("x-amz-acl")) == (public_access.OWNER_ENFORCED, PUBLIC_READ):
        raise S3Error("InvalidBucketAclWithObjectOwnership")
    tags = dict[str, str]()
    if call.request.body.size != 0:  # any region in the document is ignored
        document = await call.read_xml_body("CreateBucketConfiguration")
        if (found := document.find("Tags")) is not None:
            tags = parse_tag_set(found, limits.S3_BUCKET_TAGS_MAX)
    settings = BucketChanges()
    if tags:
        settings["tags"] = tags
    if ownership is not None:
        settings["ownership"] = ownership
    wants_lock = lock_headers.wants_bucket_lock(call.request)
    wants_acl = call.request.header("x-amz-acl") == PUBLIC_READ
    try:
        await _create_directory(call, settings, wants_lock=wants_lock, wants_acl=wants_acl)
    except errors.AlreadyExists, errors.PreconditionFailed:
        await _require_same_bucket(call, settings, wants_lock=wants_lock, wants_acl=wants_acl)
    return Response(headers={"Location": f"/{call.bucket}"})


async def _require_same_bucket(call: S3Call, settings: BucketChanges, *, wants_lock: bool, wants_acl: bool) -> None:
    """Raise S3Error unless the existing bucket has what the request asks for. Clients such as rclone send the request
    to make sure that a bucket exists, so it must change nothing."""
    entry = await call.for_lookups().store.stat(call.bucket_path)
    if entry.type != "directory":
        raise S3Error("BucketAlreadyExists", BucketName=call.bucket)
    if wants_lock and await call.store.admin.retention.show(call.bucket_path) is None:
        raise S3Error(
            "BucketAlreadyOwnedByYou",
            "The bucket exists without object lock. Enable versioning for it, then use PutObjectLockConfiguration",
            BucketName=call.bucket,
        )
    if wants_acl and not await public_access.has_own_acl(call, call.bucket_path):
        raise S3Error(
            "BucketAlreadyOwnedByYou",
            "The bucket exists, and its ACL was not changed. To let anyone list it, use PutBucketAcl",
            BucketName=call.bucket,
        )
    differs = any(read_setting(entry.metadata, name) != value for name, value in settings.items())
    if call.settings.region != "us-east-1" or differs:
        raise S3Error("BucketAlreadyOwnedByYou", BucketName=call.bucket)


async def _create_directory(call: S3Call, settings: BucketChanges, *, wants_lock: bool, wants_acl: bool) -> None:
    if not wants_lock:
        settings = {**settings, "expendable_history": True}
    changes = Transaction()
    changes.mkdir(call.bucket_path)
    if settings:
        changes.configure_bucket(call.bucket, **settings)
    changes.set_metadata(call.bucket_path, CREATION_MARK)
    if wants_acl:
        public_access.add_bucket_acl(changes, call.bucket_path)
    if wants_lock:
        changes.set_object_lock_config(call.bucket_path)  # also enables versioning
    await call.store._commit(changes)


def _validate_object_ownership(text: str) -> ObjectOwnership | None:
    """Return the ownership named ``text``, or None for "". Raise NotImplemented if it is not supported."""
    ownership = next((mode for mode in _OWNERSHIP_MODES if mode == text), None)
    if text and ownership is None:
        raise not_implemented_error(f"the object ownership {text}")
    return ownership


async def delete_bucket(call: S3Call) -> Response:
    if forced_deletion.is_forced(call.request):
        return await forced_deletion.delete_bucket(call)
    remove = RemoveOperation(path=call.bucket_path, type="directory")
    try:
        # A key that is written and deleted during the search would leave versions.
        remove.unchanged_since = (await locate(call.for_lookups().store, call.bucket_path)).at
        settings = await call.bucket_settings_for(call.bucket_path)
        if settings.is_versioned and await bucket_has_versions(call.for_lookups(), settings):
            raise S3Error(
                "BucketNotEmpty",
                "The bucket you tried to delete is not empty. You must delete all versions in the bucket.",
                BucketName=call.bucket,
            )
        await call.store._commit(Transaction(TransactionRequest(operations=[remove])))
    except errors.ObjectLocked as error:
        raise S3Error("BucketNotEmpty", errors.without_operation_index(error.detail), BucketName=call.bucket) from None
    except errors.DirectoryNotEmpty:
        raise S3Error("BucketNotEmpty", BucketName=call.bucket) from None
    except errors.NotFound, errors.NotADirectory:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    return Response(status=204)


async def stat_bucket(call: S3Call) -> Entry:
    try:
        entry = await call.for_lookups().store.stat(call.bucket_path)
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


async def _read_setting(call: S3Call, name: str) -> Any:
    return read_setting((await stat_bucket(call)).metadata, name)


async def _configure(call: S3Call, **setting: Unpack[BucketChanges]) -> None:
    """Change one setting of the bucket."""
    await stat_bucket(call)
    try:
        await call.store.buckets.set(call.bucket, **setting)
    except errors.NotFound:
        raise S3Error("NoSuchBucket", BucketName=call.bucket) from None
    except errors.ObjectLocked:
        raise S3Error("InvalidBucketState", "Versioning cannot be suspended in a bucket with object lock") from None


async def get_versioning(call: S3Call) -> Response:
    status = await _read_setting(call, "versioning")
    return xml_response("VersioningConfiguration", {"Status": status})


async def put_versioning(call: S3Call) -> Response:
    document = await call.read_xml_body("VersioningConfiguration")
    if document.stripped_text("MfaDelete") not in (None, "Disabled"):
        raise not_implemented_error("MFA delete")
    if any(each.children for each in document.find_all("ExcludedPrefixes")):
        raise not_implemented_error("MinIO's ExcludedPrefixes")
    if document.stripped_text("ExcludeFolders") not in (None, "", "false"):
        raise not_implemented_error("MinIO's ExcludeFolders (omit it: keys that end in / never have versions)")
    status = document.stripped_text("Status")
    if status not in ("Enabled", "Suspended"):
        raise S3Error("MalformedXML", "Status must be Enabled or Suspended")
    await _configure(call, versioning="Enabled" if status == "Enabled" else "Suspended")
    return Response()


async def get_cors(call: S3Call) -> Response:
    rules = await _read_setting(call, "cors")
    if rules is None:
        raise S3Error("NoSuchCORSConfiguration", BucketName=call.bucket)
    return xml_response("CORSConfiguration", {"CORSRule": cors.rules_to_xml(rules)})


async def put_cors(call: S3Call) -> Response:
    await _configure(call, cors=cors.parse_rules(await call.read_xml_body("CORSConfiguration")))
    return Response()


async def delete_cors(call: S3Call) -> Response:
    await _configure(call, cors=None)
    return Response(status=204)


async def get_notification_config(call: S3Call) -> Response:
    rules = await _read_setting(call, "notifications") or []
    return xml_response("NotificationConfiguration", notifications.rules_to_xml(rules))


async def put_notification_config(call: S3Call) -> Response:
    rules = notifications.parse_rules(await call.read_xml_body("NotificationConfiguration"), call.receivers)
    await stat_bucket(call)
    # Store the position before the rules, so that no later change is missed, however late a gateway gets the lease.
    for name, position in call.receivers.items():
        if any(notifications.receiver_of(rule) == name for rule in rules):
            await position.load_or_create()
    await _configure(call, notifications=rules or None)
    return Response()


async def get_tagging(call: S3Call) -> Response:
    tags = await _read_setting(call, "tags")
    if tags is None:
        raise S3Error("NoSuchTagSet", BucketName=call.bucket)
    return xml_response("Tagging", tag_set_xml(tags))


async def put_tagging(call: S3Call) -> Response:
    await _configure(call, tags=parse_tagging(await call.read_xml_body("Tagging"), limits.S3_BUCKET_TAGS_MAX))
    return Response()  # AWS sends 204, but documents 200, and minio-js accepts nothing else


async def delete_tagging(call: S3Call) -> Response:
    await _configure(call, tags=None)
    return Response(status=204)


async def get_ownership_controls(call: S3Call) -> Response:
    ownership = await _read_setting(call, "ownership") or _OWNERSHIP_MODES[0]
    return xml_response("OwnershipControls", {"Rule": {"ObjectOwnership": ownership}})


async def put_ownership_controls(call: S3Call) -> Response:
    """Set the object ownership. All objects have the same owner, so this only enables or disables ACLs."""
    rule = (await call.read_xml_body("OwnershipControls")).find("Rule")
    ownership = _validate_object_ownership("none" if rule is None else rule.required_text("ObjectOwnership").strip())
    await stat_bucket(call)
    if ownership == public_access.OWNER_ENFORCED:
        path = call.bucket_path
        if await public_access.is_public_path(call, path) or await public_access.has_own_acl(call, path):
            raise S3Error("InvalidBucketAclWithObjectOwnership")
        for each in await call.store.shares.list():
            if (
                each.type == "public"
                and each.listing
                and not each.policy
                and paths.is_inside(each.path, call.bucket_path)
            ):
                await public_access.remove_public_share(call, each.path)
    await _configure(call, ownership=ownership)
    return Response()


async def delete_ownership_controls(call: S3Call) -> Response:
    await _configure(call, ownership=None)
    return Response(status=204)
