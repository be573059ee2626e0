"""Browser-based uploads: a ``multipart/form-data`` POST that is authorized by a signed policy."""

from __future__ import annotations

import base64
import binascii
import json
import re
from collections.abc import AsyncIterator, Mapping
from datetime import datetime
from email.message import Message
from typing import Any, Final
from urllib.parse import urlencode

from multidict import CIMultiDict

from raftfs import limits
from raftfs.errors import IncompleteBody
from raftfs.http import Body, Response
from raftfs.s3.call import PUBLIC, Call, answer
from raftfs.s3.operations.objects import put_content, read_tags
from raftfs.s3.protocol import parameters, xml
from raftfs.s3.protocol.documents import DOCUMENTS
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.ignored_names import log_ignored
from raftfs.s3.protocol.request import Request, as_text

_FIELDS_BYTES_MAX: Final = limits.S3_FORM_BYTES_MAX
_UNCHECKED: Final = ("file", "policy", "x-amz-signature", "awsaccesskeyid", "signature")
_AS_HEADERS: Final = (
    "cache-control", "content-disposition", "content-encoding", "content-language", "content-md5", "content-type",
    "content-range", "expires", *parameters.CONDITIONS,
)  # fmt: skip
"""Fields that act like the header of the same name, as do all ``x-amz-`` fields."""
_OF_FORMS: Final = (
    *_UNCHECKED, "acl", "bucket", "key", "redirect", "success_action_redirect", "success_action_status", "tagging",
)  # fmt: skip
_FILENAME: Final = "${filename}"
_PARAMETER: Final = re.compile(r'(?<!\w)(\w+)=(?:"((?:[^"\\]|\\.)*)"|([^\s;"]+))')


class Form:
    """A streaming parser for a POST form. ``fields`` holds the fields before the file, by lower-case name; S3 ignores
    any fields after it. ``pieces`` yields the file's data and can be consumed only once."""

    def __init__(self, request: Request) -> None:
        kind = Message()
        kind["Content-Type"] = request.header("Content-Type")
        boundary = kind.get_param("boundary")
        if kind.get_content_type() != "multipart/form-data" or not isinstance(boundary, str):
            raise S3Error("MalformedPOSTRequest")
        self._mark = b"\r\n--" + boundary.encode("utf-8", "surrogateescape")
        self._source, self._held = _read(request.body), b"\r\n"
        self.fields: dict[str, str] = {}

    async def read(self) -> None:
        """Read the fields that precede the file."""
        await self._until(self._mark, 2)
        size = 0
        while True:
            head = await self._until(b"\r\n\r\n", _FIELDS_BYTES_MAX)
            if head.startswith(b"--"):
                raise S3Error("InvalidArgument", "POST requires exactly one file upload per request.")
            name, filename = _disposition(head)
            if name == "file":
                self.fields = {
                    name: value if name in _UNCHECKED else value.replace(_FILENAME, filename)
                    for name, value in self.fields.items()
                }
                return
            value = await self._until(self._mark, _FIELDS_BYTES_MAX)
            size += len(head) + len(value)
            if size > _FIELDS_BYTES_MAX:
                raise S3Error("MalformedPOSTRequest", "the fields of the form are too long")
            lower, text = name.lower(), as_text(value.decode("utf-8", "surrogateescape"))
            if self.fields.setdefault(lower, text) != text and (_is_header(lower) or lower in _OF_FORMS):
                raise S3Error("InvalidArgument", f"The form has conflicting values for the field {name}")

    async def _until(self, mark: bytes, most: int) -> bytes:
        """Return the bytes before ``separator`` and skip it. Raise S3Error after about ``limit`` bytes without it."""
        while (end := self._held.find(mark)) < 0:
            piece = await anext(self._source, b"")
            if not piece or len(self._held) > most + len(mark):
                raise S3Error("MalformedPOSTRequest")
            self._held += piece
        found, self._held = self._held[:end], self._held[end + len(mark) :]
        return found

    async def pieces(self) -> AsyncIterator[bytes]:
        while (end := self._held.find(self._mark)) < 0:
            sure = len(self._held) - len(self._mark)
            if sure > 0:
                yield self._held[:sure]
                self._held = self._held[sure:]
            piece = await anext(self._source, b"")
            if not piece:
                raise S3Error("IncompleteBody")
            self._held += piece
        if end:
            yield self._held[:end]
        async for _ in self._source:  # fields after the file are ignored
            pass


def _is_header(field: str) -> bool:
    return field in _AS_HEADERS or field.startswith("x-amz-")


async def _read(body: Body) -> AsyncIterator[bytes]:
    try:
        async for piece in body:
            yield piece
    except IncompleteBody as error:
        raise S3Error("IncompleteBody", error.detail) from None


def _disposition(head: bytes) -> tuple[str, str]:
    """Return the field name and the file name (empty if there is none) from a field's Content-Disposition."""
    for line in as_text(head.decode("utf-8", "surrogateescape")).split("\r\n"):
        name, _, value = line.partition(":")
        if name.strip().lower() == "content-disposition":
            found = {key: text.replace('\\"', '"') or word for key, text, word in _PARAMETER.findall(value)}
            if "name" in found:
                return found["name"], found.get("filename", "").replace("\\", "/").rpartition("/")[2]
    raise S3Error("MalformedPOSTRequest")


class Policy:
    """A POST form's policy: base64-encoded JSON with the conditions that the fields must meet."""

    def __init__(self, text: str) -> None:
        try:
            found: Any = json.loads(base64.b64decode(text, validate=True))
            self._ends = datetime.fromisoformat(found["expiration"])
            self._conditions = [each for given in found["conditions"] for each in _conditions(given)]
        except (binascii.Error, ValueError, KeyError, TypeError):
            raise S3Error(
                "InvalidPolicyDocument", "Invalid Policy: the policy is not a valid JSON policy document."
            ) from None

    def check(self, fields: Mapping[str, str], now: datetime) -> tuple[int, int | None]:
        """Return the minimum and maximum file size (None: unlimited). Raise S3Error if the policy has expired or the
        fields violate it."""
        if self._ends.tzinfo is None or now > self._ends:
            raise S3Error("AccessDenied", "Invalid according to Policy: Policy expired.")
        least, most = 0, None
        seen = set()
        for kind, name, value in self._conditions:
            if kind == "content-length-range":
                least, most = int(name), int(value)
                continue
            seen.add(name)
            there = fields.get(name, "")
            if not (there == value if kind == "eq" else there.startswith(value)):
                raise S3Error(
                    "AccessDenied",
                    f'Invalid according to Policy: Policy Condition failed: ["{kind}", "${name}", "{value}"]',
                )
        for name in fields:
            if name not in seen and name not in _UNCHECKED and not name.startswith("x-ignore-"):
                raise S3Error("AccessDenied", f"Invalid according to Policy: Extra input fields: {name}")
        return least, most


def _conditions(given: Any) -> list[tuple[str, str, str]]:
    """Parse one item of a policy's conditions into (kind, field, value) tuples, or (kind, minimum, maximum) for
    "content-length-range". Raise ValueError or TypeError if it is malformed."""
    if isinstance(given, dict):
        if not given:
            raise ValueError("empty")
        return [("eq", name.lower(), str(value)) for name, value in given.items()]
    kind, name, value = given
    kind = kind.lower()
    if kind == "content-length-range":
        if not 0 <= int(name) <= int(value):
            raise ValueError(kind)
        return [(kind, str(int(name)), str(int(value)))]
    if kind not in ("eq", "starts-with") or not name.startswith("$"):
        raise ValueError(kind)
    return [(kind, name[1:].lower(), str(value))]


async def post_object(call: Call, form: Form, now: datetime) -> Response:
    """Store the form's file as an object. ``call`` must address the form's key with the policy signer's token."""
    least, most = Policy(form.fields["policy"]).check({**form.fields, "bucket": call.bucket}, now)
    parameters.check(call.request, "PostObject")
    call.check()

    async def pieces() -> AsyncIterator[bytes]:
        size = 0
        async for piece in form.pieces():
            size += len(piece)
            if most is not None and size > most:
                raise S3Error("EntityTooLarge", ProposedSize=str(size), MaxSizeAllowed=str(most))
            yield piece
        if size < least:
            raise S3Error("EntityTooSmall", ProposedSize=str(size), MinSizeAllowed=str(least))

    return _answered(call, form.fields, await put_content(call, call.content(source=pieces())))


def _answered(call: Call, fields: Mapping[str, str], made: Response) -> Response:
    """Convert the PutObject ``response`` into the redirect, XML document or bare status that the form requests."""
    etag = made.headers["ETag"]
    made.headers["Location"] = call.location
    target = fields.get("success_action_redirect") or fields.get("redirect")
    if target and target.startswith(("http://", "https://")) and target.isprintable():
        told = urlencode({"bucket": call.bucket, "key": call.key, "etag": etag})
        made.status, made.headers["Location"] = 303, f"{target}{'&' if '?' in target else '?'}{told}"
    elif fields.get("success_action_status") == "201":
        content = {"Location": call.location, "Bucket": call.bucket, "Key": call.key, "ETag": etag}
        return answer("PostResponse", content, status=201, headers=dict(made.headers))
    else:
        made.status = 200 if fields.get("success_action_status") == "200" else 204
    return made


def as_request(request: Request, form: Form) -> Request:
    """Set the request's key and headers from the form's fields, and return the request."""
    if not form.fields.get("key"):
        raise S3Error("InvalidArgument", "Bucket POST must contain a field named 'key'.")
    request.key = form.fields["key"]
    headers = CIMultiDict(request.headers)
    headers.popall("Content-Type", None)
    if headers.get("x-amz-acl") == PUBLIC:  # the policy covers only fields, so a header must not publish the object
        del headers["x-amz-acl"]
        log_ignored("header", "x-amz-acl", "PostObject")
    for name, value in form.fields.items():
        if _is_header(name):
            headers[name] = value
        elif name not in _OF_FORMS:
            log_ignored("form field", name, "PostObject")
    if "acl" in form.fields:
        headers["x-amz-acl"] = form.fields["acl"]
    if "tagging" in form.fields:
        document = xml.parse(form.fields["tagging"].encode(), "Tagging", DOCUMENTS["Tagging"])
        headers["x-amz-tagging"] = urlencode(read_tags(document))
    request.headers = headers
    return request
