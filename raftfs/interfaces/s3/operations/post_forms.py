"""Browser-based uploads: a ``multipart/form-data`` POST that is authorized by a signed policy."""

import base64
import binascii
import json
from collections.abc import AsyncIterator, Mapping
from datetime import datetime
from typing import Any, Final
from urllib.parse import urlencode

from raftfs import limits
from raftfs.common.http import RequestBody, Response
from raftfs.common.http.interned_headers import MutableHeaders
from raftfs.errors import IncompleteBody
from raftfs.interfaces.s3.call import S3Call, xml_response
from raftfs.interfaces.s3.operations import routing, table
from raftfs.interfaces.s3.operations.objects import parse_tagging, put_object_from_body
from raftfs.interfaces.s3.protocol import attributes, lock_headers, xml
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.form_data import FormPart, decode_field, parse_form
from raftfs.interfaces.s3.protocol.ignored_names import log_ignored
from raftfs.interfaces.s3.protocol.request import S3Request

OPERATION: Final = table.BY_NAME["PostObject"]
_POLICY_EXEMPT: Final = ("file", "policy", "x-amz-signature", "awsaccesskeyid", "signature")
_HEADER_FIELDS: Final = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-md5",
    "content-type",
    "content-range",
    "expires",
    *routing.CONDITION_HEADERS,
)
"""Fields that act like the header of the same name, as do all ``x-amz-`` fields."""
_FORM_FIELDS: Final = (
    *_POLICY_EXEMPT,
    "acl",
    "bucket",
    "key",
    "redirect",
    "success_action_redirect",
    "success_action_status",
    "tagging",
)
_FILENAME_VARIABLE: Final = "${filename}"
_PART_OVERHEAD_BYTES: Final = 40  # counted for each field, so that empty ones are limited too


class PostForm:
    """A streamed POST form. ``fields`` holds the fields before the file, by lower-case name; S3 ignores any fields
    after it. ``pieces`` yields the file's data and can be consumed only once."""

    def __init__(self, request: S3Request) -> None:
        self._body = _iter_body_with_s3_errors(request.body)
        self._events = parse_form(request.header("Content-Type"), self._body)
        self.fields: dict[str, str] = {}

    async def read_fields(self) -> None:
        """Read the fields that precede the file."""
        size = 0
        name = ""
        value = bytearray()
        async for event in self._events:
            match event:
                case FormPart("file", filename):
                    for name in self.fields.keys() - _POLICY_EXEMPT:
                        self.fields[name] = self.fields[name].replace(_FILENAME_VARIABLE, filename)
                    return
                case FormPart(name):
                    size += len(name) + _PART_OVERHEAD_BYTES
                    value.clear()
                case bytes():
                    size += len(event)
                    value += event
                case None:
                    self._add_field(name, decode_field(bytes(value)))
            if size > limits.S3_FORM_BYTES_MAX:
                raise S3Error("MalformedPOSTRequest", "the fields of the form are too long")
        if not self.fields:
            raise S3Error("MalformedPOSTRequest")
        raise S3Error("InvalidArgument", "POST requires exactly one file upload per request.")

    def _add_field(self, name: str, text: str) -> None:
        lower = name.lower()
        is_used = _is_field_mapped_to_header(lower) or lower in _FORM_FIELDS
        if self.fields.setdefault(lower, text) != text and is_used:
            raise S3Error("InvalidArgument", f"The form has conflicting values for the field {name}")

    async def pieces(self) -> AsyncIterator[bytes]:
        async for event in self._events:
            if not isinstance(event, bytes):
                break
            if event:
                yield event
        else:
            raise S3Error("IncompleteBody")
        async for _ in self._body:  # fields after the file are ignored
            pass


def _is_field_mapped_to_header(field: str) -> bool:
    return field in _HEADER_FIELDS or field.startswith("x-amz-")


async def _iter_body_with_s3_errors(body: RequestBody) -> AsyncIterator[bytes]:
    try:
        async for piece in body:
            yield piece
    except IncompleteBody as error:
        raise S3Error("IncompleteBody", error.detail) from None


class PostPolicy:
    """A POST form's policy: base64-encoded JSON with the conditions that the fields must meet."""

    def __init__(self, text: str) -> None:
        try:
            found: Any = json.loads(base64.b64decode(text, validate=True))
            self._expiration = datetime.fromisoformat(found["expiration"])
            self._conditions = [each for given in found["conditions"] for each in _parse_policy_condition(given)]
        except binascii.Error, ValueError, KeyError, TypeError:
            raise S3Error(
                "InvalidPolicyDocument", "Invalid Policy: the policy is not a valid JSON policy document."
            ) from None

    def check(self, fields: Mapping[str, str], now: datetime) -> tuple[int, int | None]:
        """Return the minimum and maximum file size (None: unlimited). Raise S3Error if the policy has expired or the
        fields violate it."""
        if self._expiration.tzinfo is None or now > self._expiration:
            raise S3Error("AccessDenied", "Invalid according to Policy: Policy expired.")
        minimum, maximum = 0, None
        seen = set()
        for kind, name, value in self._conditions:
            if kind == "content-length-range":
                minimum = max(minimum, int(name))  # every condition applies, not only the last
                maximum = int(value) if maximum is None else min(maximum, int(value))
                continue
            seen.add(name)
            actual = fields.get(name, "")
            if not (actual == value if kind == "eq" else actual.startswith(value)):
                raise S3Error(
                    "AccessDenied",
                    f'Invalid according to Policy: Policy Condition failed: ["{kind}", "${name}", "{value}"]',
                )
        for name in fields:
            if name not in seen and name not in _POLICY_EXEMPT and not name.startswith("x-ignore-"):
                raise S3Error("AccessDenied", f"Invalid according to Policy: Extra input fields: {name}")
        return minimum, maximum


def _parse_policy_condition(given: Any) -> list[tuple[str, str, str]]:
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


async def post_object(call: S3Call, form: PostForm, now: datetime) -> Response:
    """Store the form's file as an object. ``call`` must have the form's key and the token of the policy's signer."""
    minimum, maximum = PostPolicy(form.fields["policy"]).check({**form.fields, "bucket": call.bucket}, now)
    routing.check_and_filter_request(call.request, OPERATION)
    call.reject_unsupported_headers()

    async def pieces() -> AsyncIterator[bytes]:
        size = 0
        async for piece in form.pieces():
            size += len(piece)
            if maximum is not None and size > maximum:
                raise S3Error("EntityTooLarge", ProposedSize=str(size), MaxSizeAllowed=str(maximum))
            yield piece
        if size < minimum:
            raise S3Error("EntityTooSmall", ProposedSize=str(size), MinSizeAllowed=str(minimum))

    return _form_response(call, form.fields, await put_object_from_body(call, call.open_body(source=pieces())))


def _form_response(call: S3Call, fields: Mapping[str, str], response: Response) -> Response:
    """Convert the PutObject ``response`` into the redirect, XML document or bare status that the form requests."""
    etag = response.headers["ETag"]
    response.headers["Location"] = call.object_url
    target = fields.get("success_action_redirect") or fields.get("redirect")
    if target and target.startswith(("http://", "https://")) and target.isprintable():
        query = urlencode({"bucket": call.bucket, "key": call.key, "etag": etag})
        response.status, response.headers["Location"] = 303, f"{target}{'&' if '?' in target else '?'}{query}"
    elif fields.get("success_action_status") == "201":
        content = {"Location": call.object_url, "Bucket": call.bucket, "Key": call.key, "ETag": etag}
        return xml_response("PostResponse", content, status=201, headers=dict(response.headers))
    else:
        response.status = 200 if fields.get("success_action_status") == "200" else 204
    return response


def apply_form_to_request(request: S3Request, form: PostForm) -> S3Request:
    """Set the request's key and headers from the form's fields, and return the request."""
    if not form.fields.get("key"):
        raise S3Error("InvalidArgument", "Bucket POST must contain a field named 'key'.")
    request.key = form.fields["key"]
    headers = MutableHeaders(request.headers)
    headers.popall("Content-Type", None)
    for name in set(map(str.lower, headers)):
        if name == "x-amz-acl" or attributes.is_attribute_header(name):  # the policy covers only fields
            del headers[name]
            log_ignored("header", name, OPERATION.name)
    for name in lock_headers.NAMES:
        if name in headers:
            raise S3Error("AccessDenied", f"Send {name} as a form field: the policy does not cover headers")
    for name, value in form.fields.items():
        if _is_field_mapped_to_header(name):
            headers[name] = value
        elif name not in _FORM_FIELDS:
            log_ignored("form field", name, OPERATION.name)
    if "acl" in form.fields:
        headers["x-amz-acl"] = form.fields["acl"]
    if "tagging" in form.fields:
        document = xml.parse(form.fields["tagging"].encode(), "Tagging", SCHEMAS["Tagging"])
        headers["x-amz-tagging"] = urlencode(parse_tagging(document))
    request.headers = headers
    return request
