"""MinIO's snowball uploads: a PutObject whose body is a tar archive, of which each member becomes an object.

Nothing is written until the whole body has been verified and every member has a valid key. Each member is then stored
as by a PutObject of its own, with the client's key. A failure at that stage leaves the members that were stored.
"""

import asyncio
import re
from collections.abc import AsyncIterator, Iterator
from contextlib import closing
from copy import copy
from typing import Final

from multidict import CIMultiDict

from raftfs import limits
from raftfs.client.http.encoding import guess_content_type
from raftfs.common.http import Response
from raftfs.common.net.spool import Spool
from raftfs.interfaces.s3.auth.signature_v4 import ANONYMOUS_SIGNER, UNSIGNED_PAYLOAD
from raftfs.interfaces.s3.body import VerifiedBody
from raftfs.interfaces.s3.call import S3Call, object_path
from raftfs.interfaces.s3.operations import objects
from raftfs.interfaces.s3.protocol import attributes, lock_headers
from raftfs.interfaces.s3.protocol.errors import S3Error, already_applied, not_implemented_error
from raftfs.interfaces.s3.protocol.request import SNOWBALL_EXTRACT, S3Request
from raftfs.interfaces.s3.protocol.tar_archives import ArchiveMember, iter_members, receive_archive

S3_ARCHIVE_HEADERS_BYTES_MAX: Final = 8 * 1024 * 1024  # all extended headers of an archive

_OPTION_PREFIX: Final = "x-amz-meta-minio-snowball-"
_INHERITED_HEADERS: Final = ("x-amz-meta-", "x-amz-tagging", "x-amz-acl", "cache-control", *lock_headers.NAMES)
"""The prefixes of the request headers that apply to every member."""
_PAX_HEADER_PREFIX: Final = "minio.metadata."
_PAX_HEADERS: Final = (
    "x-amz-meta-",
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-type",
    "expires",
)
"""The prefixes of the headers that a member can set for itself. None of them needs a further permission."""
_HEADER_PATTERN: Final = re.compile(r"[A-Za-z0-9!#$&'*+.^_`|~-]+\n[^\x00-\x08\x0a-\x1f\x7f]*")
"""A name and a value that HTTP could have carried, separated by a line break."""
_CONCURRENCY: Final = 16


def is_snowball(request: S3Request) -> bool:
    return request.header(SNOWBALL_EXTRACT).strip().lower() == "true"


async def put_object_or_archive(call: S3Call) -> Response:
    if not is_snowball(call.request):
        return await objects.put_object(call)
    if "If-Match" in call.request.headers or "If-None-Match" in call.request.headers:
        raise not_implemented_error("a conditional snowball upload")
    if _is_option_set(call, "ignore-errors"):
        raise not_implemented_error(f"the header {_OPTION_PREFIX}ignore-errors")
    content = objects.open_object_body(call)
    await call.require_bucket()
    with closing(Spool()) as spool:
        await receive_archive(content.pieces(), spool)
        members = await _members_by_key(call, spool)
        remaining = iter(members.items())
        failures = list[BaseException]()
        counts = await asyncio.gather(*(_store_members(call, spool, remaining, failures) for _ in range(_CONCURRENCY)))
    if failures and any(counts):
        with already_applied(f"{sum(counts)} of the archive's {len(members)} members were stored"):
            raise failures[0]
    if failures:
        raise failures[0]
    return Response(headers=objects.checksum_headers(attributes.build_checksums(content.md5, content.checksum)))


def _is_option_set(call: S3Call, name: str) -> bool:
    return call.request.header(_OPTION_PREFIX + name).strip().lower() == "true"


async def _members_by_key(call: S3Call, spool: Spool) -> dict[str, ArchiveMember]:
    """Return the members to store, after validating all of them. As with tar, the last one of a name wins."""
    prefix = call.request.header(f"{_OPTION_PREFIX}prefix")
    skips_directories = _is_option_set(call, "ignore-dirs")
    members = dict[str, ArchiveMember]()
    header_bytes = 0
    async for member in iter_members(spool):
        key = "/".join(name for name in f"{prefix}/{member.name}".split("/") if name not in ("", "."))
        if member.is_directory:
            if skips_directories or not key:
                continue
            key += "/"
        object_path(call.bucket, key)  # rejects "..", so that no member leaves the bucket or the prefix
        attributes.requested_metadata(_member_request(call, key, member))
        members[key] = member
        header_bytes += sum(len(keyword) + len(value) for keyword, value in member.pax.items())
        if len(members) > limits.S3_ARCHIVE_MEMBERS_MAX or header_bytes > S3_ARCHIVE_HEADERS_BYTES_MAX:
            raise S3Error(
                "EntityTooLarge",
                f"An archive is limited to {limits.S3_ARCHIVE_MEMBERS_MAX} members and "
                f"{S3_ARCHIVE_HEADERS_BYTES_MAX} bytes of extended headers",
            )
    return members


def _member_request(call: S3Call, key: str, member: ArchiveMember) -> S3Request:
    """Return the PutObject request for a member, except for its body."""
    headers = CIMultiDict[str]()
    for name, value in call.request.headers.items():
        lower = name.lower()
        if lower.startswith(_INHERITED_HEADERS) and not lower.startswith((SNOWBALL_EXTRACT, _OPTION_PREFIX)):
            headers.add(name, value)
    if member.is_directory:  # it has no versions to lock
        for name in lock_headers.NAMES:
            headers.popall(name, None)
    elif content_type := guess_content_type(f"/{key}"):
        headers["Content-Type"] = content_type
    for keyword, value in member.pax.items():
        name = keyword.removeprefix(_PAX_HEADER_PREFIX)
        if name != keyword and name.lower().startswith(_PAX_HEADERS):
            if _HEADER_PATTERN.fullmatch(f"{name}\n{value}") is None:
                raise S3Error("InvalidArgument", f"The member {member.name} has an invalid header {name!r}")
            headers[name] = value
        elif keyword.startswith("minio."):
            raise not_implemented_error(f"the keyword {keyword} in the header of the member {member.name}")
    request = copy(call.request)
    request.key = key
    request.headers = headers
    return request


async def _store_members(
    call: S3Call, spool: Spool, remaining: Iterator[tuple[str, ArchiveMember]], failures: list[BaseException]
) -> int:
    """Store members until none remains, or until this or another task has failed. Return their number."""
    stored = 0
    for key, member in remaining:
        if failures:
            break
        request = _member_request(call, key, member)
        content = VerifiedBody(request, ANONYMOUS_SIGNER, UNSIGNED_PAYLOAD, source=_read_member(spool, member))
        content.size = member.size
        try:
            await objects.put_object_from_body(call.for_request(request), content)
        except Exception as error:
            failures.append(error)
        else:
            stored += 1
    return stored


async def _read_member(spool: Spool, member: ArchiveMember) -> AsyncIterator[bytes]:
    stop = member.start + member.size
    for start in range(member.start, stop, limits.WRITE_SLICE_BYTES):
        yield await spool.read(start, min(start + limits.WRITE_SLICE_BYTES, stop))
