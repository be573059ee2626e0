"""Server-side copies. The store composes the new file from the source's chunks, so no data is transferred.

The source is read only to compute a checksum that it does not have.
"""

from __future__ import annotations

import hashlib
from contextlib import aclosing
from typing import Final
from urllib.parse import unquote_to_bytes

from raftfs.client.checksums import without_sums
from raftfs.errors import RaftfsError
from raftfs.http import Response
from raftfs.models import Entry, Version
from raftfs.models.transactions import ComposeOperation, FilePart
from raftfs.s3.call import Call, answer, object_path
from raftfs.s3.conditions import check_read, condition_of_write
from raftfs.s3.operations import public_access, writing
from raftfs.s3.operations.objects import stat_object
from raftfs.s3.protocol import attributes, checksums
from raftfs.s3.protocol.attributes import Sums
from raftfs.s3.protocol.errors import S3Error, from_store
from raftfs.s3.protocol.request import as_text
from raftfs.s3.protocol.xml import Value, from_ms

_CHANGING: Final = ("x-amz-storage-class", "x-amz-website-redirect-location", "x-amz-checksum-algorithm")
"""Headers that, like the directives, make a copy differ from its source."""


class Source:
    """The object named in ``x-amz-copy-source``. The header is encoded like a URL query, so ``+`` is a space."""

    def __init__(self, call: Call) -> None:
        text, _, query = as_text(call.request.header("x-amz-copy-source")).partition("?")
        name, _, version = query.partition("=")
        if query and name != "versionId":
            raise S3Error(
                "InvalidArgument", f"The copy source has the unsupported parameter {name}; only versionId is allowed"
            )
        try:
            text = unquote_to_bytes(text.replace("+", " ")).decode()
        except UnicodeDecodeError:
            raise S3Error("InvalidArgument", "The copy source must be URL-encoded UTF-8") from None
        self.bucket, _, self.key = text.removeprefix("/").partition("/")
        if not self.key:
            raise S3Error(
                "InvalidArgument", "Copy Source must mention the source bucket and key: sourcebucket/sourcekey"
            )
        self.path, self.version = object_path(self.bucket, self.key), version or None

    async def stat(self, call: Call) -> Entry:
        """Return the source's entry, or raise S3Error if it fails the request's copy-source conditions."""
        entry = await stat_object(call, self.bucket, self.key, self.version)
        if condition := check_read(call.request.headers, entry, prefix="x-amz-copy-source-"):
            raise S3Error("PreconditionFailed", Condition=condition)
        return entry

    def part(self, entry: Entry, start: int = 0, stop: int | None = None) -> FilePart:
        """Return a reference to bytes [start, stop) of the version ``entry``. ``stop`` defaults to the end."""
        revision = entry.at if isinstance(entry, Version) else entry.revision
        stop = entry.size if stop is None else stop
        return FilePart(path=self.path, revision=revision, offset=start, length=stop - start)

    async def version_header(self, call: Call, entry: Entry) -> dict[str, str]:
        """Return the header with the source's version id, or no header if its bucket is unversioned."""
        version = (await call.version_header(entry, self.bucket)).get("x-amz-version-id")
        return {} if version is None else {"x-amz-copy-source-version-id": version}


async def copy_object(call: Call) -> Response:
    """Copy an object. Copying an object onto itself also creates a new version."""
    source = Source(call)
    entry, condition = await source.stat(call), await condition_of_write(call)
    is_new = _directive(call, "x-amz-metadata-directive")
    is_tagged = _directive(call, "x-amz-tagging-directive")
    is_other = is_new or is_tagged or any(name in call.request.headers for name in _CHANGING)
    if source.path == call.path and source.version is None and not is_other:
        raise S3Error(
            "InvalidRequest", "This copy request is illegal because it is trying to copy an object to itself without "
            "changing the object's metadata, storage class, website redirect location or encryption attributes.",
        )  # fmt: skip
    metadata = attributes.copied(entry, attributes.requested_metadata(call.request), is_new=is_new, is_tagged=is_tagged)
    content_type = attributes.content_type(call.request) if is_new else attributes.stored_content_type(entry)
    if text := call.request.header("x-amz-checksum-algorithm"):
        algorithm = checksums.known(text)
        if attributes.sums(entry).algorithm != algorithm:
            sums = await read_sums(call, source.part(entry), algorithm)
            metadata = without_sums(metadata) | attributes.with_sums(sums, entry.size)
    is_public = await public_access.prepare(call)
    if call.is_folder:
        if entry.size:
            raise writing.no_content(call)
        revision = await writing.make_folder(call, content_type or attributes.TYPE_DEFAULT, metadata, condition)
    else:
        whole = ComposeOperation(
            path=call.path, parts=[source.part(entry)] if entry.size else [], content_type=content_type,
            metadata=metadata, parents=True,
        )  # fmt: skip
        revision = await writing.compose(call, whole, condition)
        if is_public:
            await public_access.publish(call, call.path, revision)
    made = await call.stat()
    content: Value = {
        "LastModified": from_ms(made.modified_ms), "ETag": f'"{attributes.sums(made).etag}"',
        **attributes.sums(made).elements,
    }  # fmt: skip
    headers = await call.written_header(revision) | await source.version_header(call, entry)
    return answer("CopyObjectResult", content, headers=headers)


def _directive(call: Call, name: str) -> bool:
    """Return True if the directive header ``name`` is REPLACE, and False if it is COPY or missing."""
    said = call.request.header(name).upper() or "COPY"
    if said not in ("COPY", "REPLACE"):
        raise S3Error("InvalidArgument", f"Unknown {name}: {said}", ArgumentName=name, ArgumentValue=said)
    return said == "REPLACE"


async def read_sums(call: Call, part: FilePart, algorithm: str) -> Sums:
    """Download a part of a file and return its ETag and checksum."""
    md5, whole = hashlib.md5(usedforsecurity=False), checksums.start(algorithm)
    assert part.path is not None
    if part.length:
        asked = f"bytes={part.offset}-{part.offset + part.length - 1}"
        try:
            _, download = await call.store.open_version(part.path, part=asked, revision=part.revision)
            async with aclosing(download.chunks()) as pieces:
                async for piece in pieces:
                    md5.update(piece)
                    whole.update(piece)
        except RaftfsError as error:
            raise from_store(error) from None
    return attributes.sums_of(md5.digest(), (algorithm, whole.digest()))
