"""The operations on bucket and object ACLs. Only two ACLs exist; see ``public_access``.

``GetBucketAcl`` probes the nodes as an anonymous client, so it always reports the ACL that actually applies.
"""

from __future__ import annotations

from typing import Final

from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry, Version
from raftfs.s3.call import OWNER_ELEMENT, PUBLIC_READ, S3Call, xml_response
from raftfs.s3.operations import public_access
from raftfs.s3.operations.objects import stat_object
from raftfs.s3.operations.public_access import PRIVATE
from raftfs.s3.protocol import xml
from raftfs.s3.protocol.attributes import OWNER_ID
from raftfs.s3.protocol.errors import S3Error, not_implemented_error, to_s3_error

_ALL_USERS_URI: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
_XSI_TYPE: Final = 'xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type'


async def get_acl(call: S3Call) -> Response:
    """Respond with an ACL that grants the owner full control and, on a public path, all users read access."""
    entry = await _stat_object_or_bucket(call)
    is_old = isinstance(entry, Version) and entry.until is not None
    grants = [
        (f'{_XSI_TYPE}="CanonicalUser"', f"<ID>{OWNER_ID}</ID><DisplayName>{OWNER_ID}</DisplayName>", "FULL_CONTROL")
    ]
    if not is_old and await public_access.is_public_path(call, entry.path):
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
    acl = public_access.requested_acl(call) or (PRIVATE if call.request.header("x-amz-grant-full-control") else "")
    if call.request.body.size != 0:
        acl = await _canned_acl_from_body(call)
    if not acl:
        raise S3Error("MissingRequestBodyError")
    if acl == PRIVATE:
        await public_access.make_private(call, entry.path)
        return Response()
    await public_access.require_acls_enabled(call)
    if isinstance(entry, Version) and entry.until is not None:
        raise not_implemented_error(f"{PUBLIC_READ} for an old version")
    if call.is_directory_key:
        raise not_implemented_error(f"{PUBLIC_READ} on a key that ends with / (set it on the bucket instead)")
    await public_access.make_public(call, entry.path, entry.contents_revision if call.key else None)
    return Response()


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
    if call.key:
        return await stat_object(call)
    await call.require_bucket()
    try:
        return await call.store.stat(call.bucket_path)
    except RaftfsError as error:
        raise to_s3_error(error) from None
