"""Every header, parameter and XML element in botocore's S3 model is supported, rejected by name or ignored."""

import time
from collections.abc import Iterator
from typing import Any
from xml.sax.saxutils import escape

import pytest
from multidict import CIMultiDict

from raftfs.common import http
from raftfs.interfaces.s3.operations.routing import find_operation
from raftfs.interfaces.s3.operations.table import BY_NAME
from raftfs.interfaces.s3.protocol import xml
from raftfs.interfaces.s3.protocol.documents import SCHEMAS
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import SUBRESOURCES, S3Request
from tests.interfaces.s3.protocol.service_model import MODEL

OPERATIONS = sorted(BY_NAME.keys() & set(MODEL.operation_names))  # the model lacks POST forms and MinIO's operations
HARMLESS_HEADERS = {
    "amz-sdk-invocation-id": "6c4b",
    "amz-sdk-request": "attempt=1; max=3",
    "x-amz-date": "20260131T000000Z",
    "x-amz-content-sha256": "UNSIGNED-PAYLOAD",
    "x-amz-user-agent": "aws-sdk-js/3.9",
    "x-amz-sdk-invocation-id": "6c",
    "x-amz-request-payer": "requester",
    "X-Amzn-Trace-Id": "Root=1",
    "User-Agent": "x",
    "Accept-Encoding": "identity",
    "x-amz-server-side-encryption-bucket-key-enabled": "false",
    "x-amz-expected-bucket-owner": "raftfs",
    "x-amz-api-version": "2006-03-01",
}
"""Headers that programs send and that request nothing unsupported."""


def members(operation: str, location: str) -> set[str]:
    """Return the names of an operation's headers or query parameters in the model."""
    shape = MODEL.operation_model(operation).input_shape
    found = {} if shape is None else shape.members
    return {
        one.serialization["name"]
        for one in found.values()
        if one.serialization.get("location") in (location, f"{location}s")
    }


def request(operation: str, headers: dict[str, str] | None = None, query: str = "") -> S3Request:
    """Build a request for this operation."""
    call = MODEL.operation_model(operation).http
    target = call["requestUri"].replace("{Bucket}", "bucket").replace("{Key+}", "key").partition("?")
    chosen = [target[2], *(f"{name}=1" for name in ("uploadId",) if name in members(operation, "querystring")), query]
    given = CIMultiDict({"Host": "localhost", "Authorization": "signed", **(headers or {})})
    if "x-amz-copy-source" in members(operation, "header"):
        given["x-amz-copy-source"] = "bucket/other"
    text = "&".join(filter(None, chosen))
    raw = http.Request(
        call["method"], f"{target[0]}?{text}", given, http.RequestBody(0), timeout_s=5, clock=time.monotonic
    )
    return S3Request(raw, ["localhost"])


def rejection_message(sent: S3Request) -> str:
    with pytest.raises(S3Error) as caught:
        find_operation(sent)
    assert caught.value.code in ("NotImplemented", "InvalidArgument")
    return caught.value.message


HEADERS = {name.lower() for operation in MODEL.operation_names for name in members(operation, "header")}
IGNORABLE_HEADERS = {
    "x-amz-bucket-object-lock-token",  # AWS once required it to enable object lock for an existing bucket
    "x-amz-mfa",  # no bucket requires a second factor
    "x-amz-object-annotation-directive",  # no object has annotations
    "x-amz-optional-object-attributes",  # no object is archived
    "x-amz-request-payer",  # no request costs anything
    "x-amz-skip-destination-validation",  # no test event is sent
}
"""Headers that the model defines for an operation but that are safe to ignore."""


def header_outcome(operation: str, header: str) -> str:
    sent = request(operation, {header: "1"})
    try:
        assert find_operation(sent).name == operation
    except S3Error as error:
        assert (error.code, header in error.message) == ("NotImplemented", True)  # noqa: PT017
        return "rejected"
    return "supported" if header in sent.headers else "ignored"


@pytest.mark.parametrize("operation", OPERATIONS)
def test_names_outside_the_model_are_ignored(operation: str) -> None:
    query = "x-id=1&x-flag&tomorrow=1&tomorrow=2&metadata=true&fetch-owner=maybe&x-id=1"
    assert find_operation(request(operation, HARMLESS_HEADERS, query)).name == operation
    assert header_outcome(operation, "X-Amz-Of-Tomorrow") == "ignored"


@pytest.mark.parametrize("operation", OPERATIONS)
def test_no_header_of_an_operation_is_ignored_by_accident(operation: str) -> None:
    """Fails when a new botocore adds a header: decide whether it asks for a guarantee."""
    headers = {name.lower() for name in members(operation, "header")}
    assert {name for name in headers if header_outcome(operation, name) == "ignored"} <= IGNORABLE_HEADERS


@pytest.mark.parametrize("operation", OPERATIONS)
def test_headers_of_other_operations_are_ignored(operation: str) -> None:
    """The exceptions are headers whose omission would make a write do something that its client does not expect."""
    others = HEADERS - {name.lower() for name in members(operation, "header")} - {"x-amz-copy-source"}
    rejected = {name for name in others if header_outcome(operation, name) == "rejected"}
    if MODEL.operation_model(operation).http["method"] in ("GET", "HEAD"):
        assert not rejected
    changes_the_write = (
        "if-",
        "x-amz-if-",
        "x-amz-checksum-xxhash",
        "x-amz-server-side-encryption",
        "x-amz-grant-write",
        "x-amz-copy-source-range",
        "x-amz-rename-source",
        "x-amz-write-offset-bytes",
    )
    assert [name for name in rejected if not name.startswith(changes_the_write)] == []


@pytest.mark.parametrize("name", ["x-amz-checksum-new", "x-amz-object-lock-new", "x-amz-grant-new", "x-amz-if-new"])
def test_unknown_headers_in_a_family_of_guarantees_are_rejected(name: str) -> None:
    assert header_outcome("PutObject", name) == "rejected"


@pytest.mark.parametrize(
    ("operation", "name"),
    [
        ("GetObject", "x-minio-extract"),
        ("ListObjectsV2", "x-minio-extract"),
        ("PutObject", "X-Minio-Source-Mtime"),
        ("PutObject", "x-minio-force-delete"),
        ("DeleteObjects", "x-minio-force-delete"),
        ("DeleteObject", "x-minio-source-deletemarker"),
        ("CreateBucket", "x-minio-force-create"),
        ("CreateMultipartUpload", "x-amz-meta-snowball-auto-extract"),
    ],
)
def test_unsupported_headers_of_minio_are_rejected(operation: str, name: str) -> None:
    assert header_outcome(operation, name) == "rejected"
    assert find_operation(request(operation, {name: "false"})).name == operation


@pytest.mark.parametrize(
    ("operation", "name"),
    [("GetObject", "lambdaArn"), ("ListObjects", "replication-metrics"), ("DeleteObject", "x-minio-force-delete")],
)
def test_unsupported_parameters_of_minio_are_rejected(operation: str, name: str) -> None:
    assert name in rejection_message(request(operation, query=f"{name}=true"))


def test_every_subresource_of_the_model_is_known() -> None:
    queries = [MODEL.operation_model(name).http["requestUri"].partition("?")[2] for name in MODEL.operation_names]
    assert {query.partition("&")[0] for query in queries} - {"", "list-type=2"} <= SUBRESOURCES


@pytest.mark.parametrize("operation", ["PutObject", "CopyObject", "DeleteObject", "CreateBucket", "DeleteBucket"])
@pytest.mark.parametrize(
    "query",
    [
        "tomorrow",
        "tomorrow=",
        "a=1&tomorrow",
        "restore",
        "Tagging=1",
        "uploadid=1",
        "partNumber=1",
        "versionid=1",
        "If-Match=1",
    ],
)
def test_unknown_subresource_is_not_treated_as_an_ordinary_write(operation: str, query: str) -> None:
    assert query.rpartition("&")[2].partition("=")[0] in rejection_message(request(operation, query=query))


def test_a_second_subresource_is_rejected() -> None:
    assert "restore" in rejection_message(request("PutObjectTagging", query="restore"))
    assert find_operation(request("ListObjectVersions", query="list-type=2")).name == "ListObjectVersions"


@pytest.mark.parametrize("operation", OPERATIONS)
def test_supported_names_all_exist_in_the_model(operation: str) -> None:
    extra = {
        "if-match",
        "if-none-match",  # minio-go sends them with CreateMultipartUpload
        "x-amz-server-side-encryption",  # MinIO's SDKs repeat it in later requests of a multipart upload
        "?encoding-type",  # other stores support it for ListParts
        "x-amz-meta-",
        "x-amz-checksum",
        "x-amz-checksum-algorithm",
        "x-amz-checksum-type",  # sent by older SDKs
        "?metadata",
        "x-minio-force-delete",
        "x-amz-tagging-directive",  # MinIO's extensions
    }
    known = {name.lower() for name in members(operation, "header")}
    known |= {f"?{name}" for name in members(operation, "querystring")} | extra
    assert set(BY_NAME[operation].accepts.split()) <= known


def element_paths(schema: xml.Schema, path: tuple[str, ...] = ()) -> Iterator[tuple[str, ...]]:
    for name, content in schema.items():
        if content is not None:
            yield (*path, name.removesuffix("*"))
            yield from element_paths(content, (*path, name.removesuffix("*")))


def document(path: tuple[str, ...], text: str = "") -> bytes:
    return ("".join(f"<{name}>" for name in path) + text + "".join(f"</{name}>" for name in reversed(path))).encode()


@pytest.mark.parametrize("path", list(element_paths(SCHEMAS)), ids="/".join)
def test_unknown_child_elements_are_dropped_or_rejected_inside_text(path: tuple[str, ...]) -> None:
    root = path[0]
    xml.parse(document(path), root, SCHEMAS[root])
    content: Any = SCHEMAS
    for name in path:
        content = content.get(name, content.get(f"{name}*"))
    extended = document((*path, "Tomorrow"))
    if not content or xml.CLOSED.keys() <= content.keys():
        with pytest.raises(S3Error, match="Tomorrow" if content else "only text"):
            xml.parse(extended, root, SCHEMAS[root])
        return
    found = xml.parse(extended, root, SCHEMAS[root])
    for _ in path[1:]:
        (found,) = found.children
    assert found.children == []


def model_paths(shape: Any, path: tuple[str, ...]) -> Iterator[tuple[str, ...]]:
    """Yield the paths of all elements that the model defines for a document."""
    if shape.type_name == "list":
        wrapper = () if shape.serialization.get("flattened") else (shape.member.serialization["name"],)
        yield from model_paths(shape.member, (*path, *wrapper))
        return
    yield path
    for name, member in getattr(shape, "members", {}).items():
        if not member.serialization.get("xmlAttribute") and name != "Type":
            yield from model_paths(member, (*path, member.serialization.get("name", name)))


@pytest.mark.parametrize("operation", OPERATIONS)
def test_no_element_of_the_model_is_ignored(operation: str) -> None:
    shape = MODEL.operation_model(operation).input_shape
    payload = shape.members.get(shape.serialization.get("payload"))
    if payload is None or payload.type_name != "structure":
        return
    root, supported = payload.serialization["name"], set(element_paths(SCHEMAS))
    for path in set(model_paths(payload, (root,))) - supported:
        with pytest.raises(S3Error, match="is not supported"):
            xml.parse(document(path), root, SCHEMAS[root])


def test_version_id_element_in_the_wrong_case_is_not_dropped() -> None:
    found = xml.parse(document(("Delete", "Object", "VersionID"), "7"), "Delete", SCHEMAS["Delete"])
    assert found.find_all("Object")[0].child_text("VersionId") == "7"


@pytest.mark.parametrize("text", ["report ", " a", "a\tb", "a\r", "\n", "<&>'\"", "ü\u00a0\u2028", "]]>", "  "])
def test_element_text_keeps_its_whitespace(text: str) -> None:
    escaped = escape(text, {"\r": "&#13;"})
    found = xml.parse(document(("Tag", "Key"), escaped), "Tag", {"Key": {}})
    assert (found.child_text("Key"), found.stripped_text("Key")) == (text, text.strip())


def test_conflicting_repeated_parameters_and_elements_are_rejected() -> None:
    assert "prefix" in rejection_message(request("ListObjects", query="prefix=a&prefix=b"))
    assert find_operation(request("ListObjects", query="prefix=a&prefix=a")).name == "ListObjects"
    with pytest.raises(S3Error, match="more than one Key"):
        xml.parse(b"<Tag><Key>a</Key><Key>b</Key></Tag>", "Tag", {"Key": {}})


@pytest.mark.parametrize(
    ("operation", "name"),
    [
        ("PutObject", "If-Modified-Since"),
        ("PutObject", "Content-Range"),
        ("DeleteObject", "If-None-Match"),
        ("CreateBucket", "If-None-Match"),
        ("DeleteBucket", "If-Match"),
        ("PutObjectTagging", "If-Match"),
    ],
)
def test_unsupported_conditions_on_writes_are_rejected(operation: str, name: str) -> None:
    assert name in rejection_message(request(operation, {name: "*"}))


def test_headers_in_a_presigned_url_are_restored_and_checked() -> None:
    """An SDK that signs a URL before the body is known adds the checksum of an empty body."""
    query: Any = "x-amz-checksum-crc32=AAAAAA%3D%3D&x-amz-sdk-checksum-algorithm=CRC32&x-amz-meta-a=b&X-Amz-Signature=c"
    sent = request("PutObject", query=query)
    del sent.headers["Authorization"]
    sent.copy_headers_from_query()
    assert find_operation(sent).name == "PutObject"
    assert [name for name in sent.headers if name.startswith("x-amz")] == ["x-amz-meta-a"]
    sent = request("PutObject", query="x-amz-checksum-crc32=AAAAAQ%3D%3D&x-amz-server-side-encryption-context=e30")
    del sent.headers["Authorization"]
    sent.copy_headers_from_query()
    assert sent.headers["x-amz-checksum-crc32"] == "AAAAAQ=="
    assert "x-amz-server-side-encryption" in rejection_message(sent)
