"""The operations on bucket and object ACLs. Only two ACLs exist; see ``public_access``."""

from typing import Final

from raftfs import errors
from raftfs.common.buckets import NULL_ID, VERSIONING_KEY
from raftfs.common.http import Response
from raftfs.errors import RaftfsError
from raftfs.interfaces.s3.call import OWNER_ELEMENT, PUBLIC_READ, S3Call, xml_response
from raftfs.interfaces.s3.operations import public_access
from raftfs.interfaces.s3.operations.object_versions import stat_object
from raftfs.interfaces.s3.operations.public_access import PRIVATE
from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.attributes import OWNER_ID
from raftfs.interfaces.s3.protocol.errors import S3Error, not_implemented_error, to_s3_error
from raftfs.models import Entry, Version

_ALL_USERS_URI: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
_XSI_TYPE: Final = 'xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type'


async def get_acl(call: S3Call) -> Response:
    """Respond with an ACL that grants the owner full control and, if it is ``public-read``, all users read access."""
    entry = await _stat_object_or_bucket(call)
    grants = [
        (f'{_XSI_TYPE}="CanonicalUser"', f"<ID>{OWNER_ID}</ID><DisplayName>{OWNER_ID}</DisplayName>", "FULL_CONTROL")
    ]
    if not _is_noncurrent(entry) and await public_access.has_own_acl(call, entry.path):
        grants.append((f'{_XSI_TYPE}="Group"', f"<URI>{_ALL_USERS_URI}</URI>", "READ"))
    listed: list[xml.Value] = [{"Grantee": "", "Permission": permission} for *_, permission in grants]
    response = xml_response("AccessControlPolicy", {"Owner": OWNER_ELEMENT, "AccessControlList": {"Grant": listed}})
    assert isinstance(response.body, bytes)
    for attributes, identity, _ in grants:
        grantee = f"<Grantee {attributes}>{identity}</Grantee>".encode()
        response.body = response.body.replace(b"<Grantee></Grantee>", grantee, 1)
    return response


async def put_acl(call: S3Call) -> Response:
    """Apply ``private`` or ``public-read``, given as a header or an XML document. Reject any other ACL."""
    entry = await _stat_object_or_bucket(call)
    acl: str = public_access.requested_acl(call)
    if not acl and call.request.header("x-amz-grant-full-control"):
        acl = PRIVATE
    if call.request.body.size != 0:
        acl = await _canned_acl_from_body(call)
    if not acl:
        raise S3Error("MissingRequestBodyError")
    if acl == PUBLIC_READ:
        await public_access.require_acls_enabled(call)
    if call.key:
        await _set_object_acl(call, entry, public=acl == PUBLIC_READ)
    elif acl == PUBLIC_READ:
        await public_access.set_bucket_acl(call)
    else:
        await public_access.make_bucket_private(call)
    return Response()


async def _set_object_acl(call: S3Call, entry: Entry, *, public: bool) -> None:
    if _is_noncurrent(entry):
        if public:
            raise not_implemented_error(f"{PUBLIC_READ} for an old version")
    elif not public:
        await public_access.withdraw_share(call, entry.path)
    await _set_flag(call, public=public)


async def _set_flag(call: S3Call, *, public: bool) -> None:
    """Set the flag of the requested version. Its ID travels with the change, in case the object is overwritten."""
    version_id = None if call.is_directory_key else call.request.query.get("versionId")
    if version_id == NULL_ID and not await _has_versioning(call):
        version_id = None
    try:
        await call.store.shares._set_flag(call.path, public, version_id=version_id)
    except errors.NotFound:
        raise await call.not_found_error("NoSuchKey" if version_id is None else "NoSuchVersion") from None
    except errors.Conflict as error:
        if error.outcome != "applied":
            raise
        # s3cmd sends the source's ACL after each copy, and 501 is the only failure of that which it tolerates.
        raise S3Error("NotImplemented", f"An ACL cannot make an exception: {error.detail}") from None


async def _has_versioning(call: S3Call) -> bool:
    return VERSIONING_KEY in (await call.gateway_store.stat(call.bucket_path)).metadata


def _is_noncurrent(entry: Entry) -> bool:
    return isinstance(entry, Version) and entry.until is not None


async def _canned_acl_from_body(call: S3Call) -> str:
    """Return the canned ACL that is equivalent to the AccessControlPolicy in the request body."""
    document = await call.read_xml_body("AccessControlPolicy")
    owner, grants = document.find("Owner"), document.find("AccessControlList")
    found = {
        (person.stripped_text("ID") or person.stripped_text("URI"), grant.stripped_text("Permission"))
        for grant in (grants.find_all("Grant") if grants is not None else ())
        if (person := grant.find("Grantee")) is not None
    }
    others = found - {(OWNER_ID, "FULL_CONTROL")}
    is_owned = owner is None or owner.stripped_text("ID") == OWNER_ID
    if not is_owned or others == found or others not in (set(), {(_ALL_USERS_URI, "READ")}):
        raise S3Error("AccessControlListNotSupported")
    return PUBLIC_READ if others else PRIVATE


async def _stat_object_or_bucket(call: S3Call) -> Entry:
    call = call.for_lookups()
    if call.key:
        return await stat_object(call)
    await call.require_bucket()
    try:
        return await call.store.stat(call.bucket_path)
    except RaftfsError as error:
        raise to_s3_error(error) from None
