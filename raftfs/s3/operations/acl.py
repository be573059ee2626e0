"""The operations on bucket and object ACLs. Only two ACLs exist; see ``public_access``.

``GetBucketAcl`` probes the nodes as an anonymous client, so it always reports the access that actually applies.
"""

from __future__ import annotations

from typing import Final

from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry, Version
from raftfs.s3.call import OWNER, OWNER_ELEMENT, PUBLIC, Call, answer
from raftfs.s3.operations import public_access
from raftfs.s3.operations.objects import stat_object
from raftfs.s3.operations.public_access import PRIVATE
from raftfs.s3.protocol import xml
from raftfs.s3.protocol.errors import S3Error, from_store, not_implemented

_EVERYBODY: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
_XSI: Final = 'xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type'


async def get_acl(call: Call) -> Response:
    """Respond with an ACL that grants the owner full control and, on a public path, all users read access."""
    entry = await _find(call)
    is_old = isinstance(entry, Version) and entry.until is not None
    grants = [(f'{_XSI}="CanonicalUser"', f"<ID>{OWNER}</ID><DisplayName>{OWNER}</DisplayName>", "FULL_CONTROL")]
    if not is_old and await public_access.is_open(call, entry.path):
        grants.append((f'{_XSI}="Group"', f"<URI>{_EVERYBODY}</URI>", "READ"))
    listed: list[xml.Value] = [{"Grantee": "", "Permission": permission} for *_, permission in grants]
    found = answer("AccessControlPolicy", {"Owner": OWNER_ELEMENT, "AccessControlList": {"Grant": listed}})
    assert isinstance(found.body, bytes)
    for attributes, who, _ in grants:
        grantee = f"<Grantee {attributes}>{who}</Grantee>".encode()
        found.body = found.body.replace(b"<Grantee></Grantee>", grantee, 1)
    return found


async def put_acl(call: Call) -> Response:
    """Apply ``private`` or ``public-read``, given as a header or an XML document. Reject any other ACL."""
    entry = await _find(call)
    asked = public_access.asked_acl(call) or (PRIVATE if call.request.header("x-amz-grant-full-control") else "")
    if call.request.body.size != 0:
        asked = await _read_document(call)
    if not asked:
        raise S3Error("MissingRequestBodyError")
    if asked == PRIVATE:
        await public_access.hide(call, entry.path)
        return Response()
    await public_access.require_acls(call)
    if isinstance(entry, Version) and entry.until is not None:
        raise not_implemented(f"{PUBLIC} for an old version")
    if call.is_folder:
        raise not_implemented(f"{PUBLIC} on a key that ends with / (set it on the bucket instead)")
    await public_access.publish(call, entry.path, entry.contents_revision if call.key else None)
    return Response()


async def _read_document(call: Call) -> str:
    """Return the canned ACL that is equivalent to the AccessControlPolicy in the request body."""
    document = await call.document("AccessControlPolicy")
    owner, grants = document.first("Owner"), document.first("AccessControlList")
    found = {
        (person.stripped_text("ID") or person.stripped_text("URI"), grant.stripped_text("Permission"))
        for grant in (grants.all("Grant") if grants is not None else ())
        if (person := grant.first("Grantee")) is not None
    }
    others = found - {(OWNER, "FULL_CONTROL")}
    is_owned = owner is None or owner.stripped_text("ID") == OWNER
    if not is_owned or others == found or others not in (set(), {(_EVERYBODY, "READ")}):
        raise S3Error("AccessControlListNotSupported")
    return PUBLIC if others else PRIVATE


async def _find(call: Call) -> Entry:
    if call.key:
        return await stat_object(call)
    await call.require_bucket()
    try:
        return await call.store.stat(call.bucket_path)
    except RaftfsError as error:
        raise from_store(error) from None
