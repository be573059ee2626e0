"""Conformance to tus 1.0 (https://tus.io/protocols/resumable-upload), and resumed PUTs."""

import base64
import hashlib
import os
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import urljoin

import pytest

from raftfs import limits
from tests.fault_injection.in_memory.cluster import InProcessCluster
from tests.server.api.calls import ApiDriver
from tests.support.raw_http import RawResponse, request, send_raw

DATA = os.urandom(5_000_000)
BODY_TYPE = "application/offset+octet-stream"
NAME = "a" * 32


def b64(text: str | bytes) -> str:
    return base64.b64encode(text.encode() if isinstance(text, str) else text).decode()


async def send_tus(api: ApiDriver, method: str, target: str, body: bytes = b"", **headers: str) -> RawResponse:
    response = await api.send(method, target, body, **{"Tus_Resumable": "1.0.0", **headers})
    assert response.headers["tus-resumable"] == "1.0.0"
    assert response.headers["tus-version"] == "1.0.0"
    return response


async def create_upload(api: ApiDriver, size: int = len(DATA), query: str = "", **headers: str) -> str:
    headers = {"Upload_Metadata": f"filename {b64('f')}", **headers}
    response = await send_tus(api, "POST", f"/v1/uploads{query}", Upload_Length=str(size), **headers)
    assert response.status == 201, response
    return urljoin("/v1/uploads", response.headers["location"])


async def patch(api: ApiDriver, target: str, offset: int, data: bytes, **headers: str) -> RawResponse:
    return await send_tus(api, "PATCH", target, data, Upload_Offset=str(offset), Content_Type=BODY_TYPE, **headers)


async def test_options_lists_the_supported_tus_extensions(api: ApiDriver) -> None:
    for target in ("/v1/uploads", f"/v1/uploads/{NAME}"):
        response = await send_tus(api, "OPTIONS", target)
        assert response.status == 204
        assert response.headers["tus-extension"] == "creation,checksum,expiration,termination"
        assert response.headers["tus-checksum-algorithm"] == "sha1,sha256"
        assert response.headers["tus-max-size"] == str(limits.FILE_BYTES_MAX)


async def test_upload_in_several_patches_creates_the_file(api: ApiDriver) -> None:
    note = f"path {b64('/d/bäg')},filetype {b64('image/png')},who {b64('Jürgen')},flag"
    target = await create_upload(api, query="?parents", Upload_Metadata=note, Raftfs_Meta_more="x")
    for offset, end in ((0, 10), (10, 4_500_000), (4_500_000, len(DATA))):
        seen = await send_tus(api, "HEAD", target)
        assert (seen.status, seen.headers["upload-offset"]) == (200, str(offset))
        assert (seen.headers["upload-length"], seen.headers["upload-metadata"]) == (str(len(DATA)), note)
        assert seen.headers["cache-control"] == "no-store"
        assert parsedate_to_datetime(seen.headers["upload-expires"])
        done = await patch(api, target, offset, DATA[offset:end])
        assert (done.status, done.headers["upload-offset"]) == (204, str(end))
        assert ("upload-expires" in done.headers) == (end < len(DATA))
    assert done.headers["content-location"] == "/v1/files/d/b%C3%A4g"
    response = await api.send("GET", done.headers["content-location"])
    assert (response.headers["ETag"], response.headers["Content-Type"]) == (done.headers["etag"], "image/png")
    assert response.body == DATA
    assert (await api("GET", "dirs/d"))[1]["entries"][0]["metadata"] == {"who": "Jürgen", "flag": "", "more": "x"}
    seen = await send_tus(api, "HEAD", target)
    assert (seen.status, seen.headers["upload-offset"]) == (200, str(len(DATA)))
    assert (await patch(api, target, len(DATA), b"")).status == 204, "what a client does that missed the answer"


async def test_wrong_offset_content_type_or_tus_version_is_rejected(api: ApiDriver) -> None:
    target = await create_upload(api, 10)
    wrong = await patch(api, target, 5, b"12345")
    assert (wrong.status, wrong.problem["code"], wrong.problem["outcome"]) == (409, "conflict", "not_applied")
    assert (await patch(api, target, 10**100, b"12345")).status == 409
    wrong = await send_tus(api, "PATCH", target, b"12345", Upload_Offset="0", Content_Type="text/plain")
    assert (wrong.status, wrong.problem["code"]) == (415, "invalid_request")
    wrong = await send_tus(api, "PATCH", target, b"12345", Content_Type=BODY_TYPE)
    assert wrong.status == 400
    wrong = await send_tus(api, "HEAD", target, Tus_Resumable="0.2.2")
    assert (wrong.status, "upload-offset" in wrong.headers) == (412, False)
    wrong = await patch(api, target, 0, b"12345678901")
    assert (wrong.status, wrong.problem["code"]) == (413, "too_large")
    assert (await send_tus(api, "HEAD", target)).headers["upload-offset"] == "0"


@pytest.mark.parametrize("algorithm", ["sha1", "sha256"])
async def test_patch_is_verified_against_upload_checksum(api: ApiDriver, algorithm: str) -> None:
    target = await create_upload(api, 10)
    digest = b64(hashlib.new(algorithm, b"12345").digest())
    wrong = await patch(api, target, 0, b"1234x", Upload_Checksum=f"{algorithm} {digest}")
    assert (wrong.status, wrong.problem["code"], wrong.problem["status"]) == (460, "digest_mismatch", 460)
    assert (await send_tus(api, "HEAD", target)).headers["upload-offset"] == "0"
    assert (await patch(api, target, 0, b"12345", Upload_Checksum=f"{algorithm} {digest}")).status == 204
    for text in ("md5 " + digest, algorithm, f"{algorithm} x", f"{algorithm} {b64('short')}"):
        assert (await patch(api, target, 5, b"12345", Upload_Checksum=text)).status == 400, text


async def test_terminated_upload_is_no_longer_found(api: ApiDriver) -> None:
    target = await create_upload(api, 10)
    assert (await patch(api, target, 0, b"12345")).status == 204
    assert (await send_tus(api, "DELETE", target)).status == 204
    for response in (
        await send_tus(api, "HEAD", target),
        await send_tus(api, "DELETE", target),
        await patch(api, target, 5, b""),
    ):
        assert (response.status, response.headers["raftfs-error"]) == (404, "upload_not_found")
        assert "upload-offset" not in response.headers


async def test_termination_of_a_finished_upload_leaves_the_file(api: ApiDriver) -> None:
    target = await create_upload(api, 5)
    assert (await patch(api, target, 0, b"12345")).status == 204
    for _ in range(2):
        assert (await send_tus(api, "DELETE", target)).status == 204
    assert (await api.send("GET", "/v1/files/f")).body == b"12345"


async def test_upload_location_resolves_under_a_proxy_url_prefix(api: ApiDriver) -> None:
    headers = {"Upload_Length": "5", "Upload_Metadata": f"filename {b64('f')}"}
    location = (await send_tus(api, "POST", "/v1/uploads", **headers)).headers["location"]
    for page in ("http://proxy/store/v1/uploads?parents", "http://proxy/v1/uploads", "http://proxy/"):
        prefix = "/store" if "store" in page else ""
        upload = urljoin(page, location).removeprefix(f"http://proxy{prefix}")
        assert (await send_tus(api, "HEAD", upload)).headers["upload-offset"] == "0", page
    by_hand = await api.send("POST", "/v1/uploads", **headers)
    assert by_hand.headers["location"].startswith("/v1/uploads/"), "as the manual has it, behind the store's address"


async def test_parallel_upload_is_rejected_and_creates_no_file(api: ApiDriver) -> None:
    parts = {"Upload_Length": "5", "Upload_Metadata": f"filename {b64('f')}", "Upload_Concat": "partial"}
    whole = {"Upload_Metadata": f"filename {b64('f')}", "Upload_Concat": f"final;/v1/uploads/{NAME} /v1/uploads/{NAME}"}
    for headers in (parts, whole):
        response = await send_tus(api, "POST", "/v1/uploads", **headers)
        assert (response.status, response.problem["outcome"]) == (400, "not_applied")
        assert "parallelUploads: 1" in response.problem["detail"]
    assert (await api.send("GET", "/v1/files/f")).status == 404


async def test_binary_metadata_values_stay_in_base64(api: ApiDriver) -> None:
    note = f"filename {b64('f')},thumb {b64(bytes([0xFF, 0, 0xFE]))},,who {b64('Jürgen')},"
    target = await create_upload(api, 1, Upload_Metadata=note)
    assert (await send_tus(api, "HEAD", target)).headers["upload-metadata"] == note
    assert (await patch(api, target, 0, b"x")).status == 204
    assert (await api("GET", "dirs/"))[1]["entries"][0]["metadata"] == {"thumb": "/wD+", "who": "Jürgen"}


async def test_method_override_lets_a_client_patch_with_post(api: ApiDriver) -> None:
    target = await create_upload(api, 5)
    headers = {"X_HTTP_Method_Override": "PATCH", "Upload_Offset": "0", "Content_Type": BODY_TYPE}
    assert (await send_tus(api, "POST", target, b"12345", **headers)).status == 204
    assert (await send_tus(api, "POST", target, b"")).status == 405
    assert (await send_tus(api, "POST", target, b"", X_HTTP_Method_Override="PURGE")).status == 405


INVALID_CREATIONS: list[tuple[str, dict[str, str], int]] = [
    ("", {"Upload_Length": ""}, 400),
    ("", {"Upload_Length": "-1"}, 400),
    ("", {"Upload_Length": "9" * 19}, 413),
    ("", {"Upload_Length": "9" * 100}, 413),
    ("", {"Upload_Defer_Length": "1"}, 400),
    ("", {"Upload_Metadata": ""}, 400),
    ("", {"Upload_Metadata": "filename"}, 400),
    ("", {"Upload_Metadata": "filename Zg==,filename Zg=="}, 400),
    ("", {"Upload_Metadata": "filename Zg==,a b c"}, 400),
    ("", {"Upload_Metadata": "filename /w=="}, 400),
    ("", {"Upload_Metadata": f"path {b64('/a/../b')}"}, 400),
    ("", {"Upload_Metadata": f"filename Zg==,filetype {b64('a' * 300)}"}, 400),
    ("", {"Upload_Metadata": f"filename Zg==,k {b64('v' * 8200)}"}, 413),
    ("", {"If_Match": "*"}, 400),
    ("?colour=red", {}, 400),
    ("", {"If_None_Match": "*"}, 412),
    ("?path=/nowhere/f", {}, 404),
    ("?path=/there/f", {}, 409),
    ("?path=/", {"Upload_Metadata": ""}, 409),
]


async def test_invalid_upload_creation_is_rejected(api: ApiDriver) -> None:
    for path in ("f", "there"):
        assert (await api("PUT", f"files/{path}", b"x"))[0] == 201
    for query, headers, status in INVALID_CREATIONS:
        sent = {"Upload_Length": "5", "Upload_Metadata": f"filename {b64('f')}", **headers}
        response = await send_tus(api, "POST", f"/v1/uploads{query}", **sent)
        assert (response.status, response.problem["outcome"]) == (status, "not_applied"), (query, headers, response)


async def test_malformed_upload_name_matches_no_route(api: ApiDriver) -> None:
    for name in ("short", "a" * 65, "a" * 30 + "%20", "a" * 30 + "/b"):
        response = await api.send("HEAD", f"/v1/uploads/{name}")
        assert (response.status, response.headers["raftfs-error"]) == (404, "no_such_route")


async def test_interrupted_put_can_be_resumed(api: ApiDriver, url: str) -> None:
    digest = f"sha-256=:{b64(hashlib.sha256(DATA).digest())}:"
    full_request = request("PUT", f"/v1/files/p?upload={NAME}", DATA, Idempotency_Key="k", Repr_Digest=digest)
    assert await send_raw(url, full_request[: -len(DATA) + 4_500_000], close=True) is not None
    seen = await send_tus(api, "HEAD", f"/v1/uploads/{NAME}")
    assert (seen.headers["upload-offset"], seen.headers["upload-defer-length"]) == ("4500000", "1")
    peeked = await send_tus(api, "HEAD", f"/v1/uploads/{NAME}?peek")
    assert peeked.headers["upload-offset"] == "4500000"
    headers: dict[str, Any] = {"Idempotency_Key": "k", "Repr_Digest": digest}
    assert (
        await api.send("PUT", f"/v1/files/p?upload={NAME}&offset=4499999", DATA[4_499_999:], **headers)
    ).status == 409
    for replayed in (None, "true"):
        done = await api.send("PUT", f"/v1/files/p?upload={NAME}&offset=4500000", DATA[4_500_000:], **headers)
        assert (done.status, done.headers.get("idempotent-replayed")) == (201, replayed)
    assert (await api.send("GET", "/v1/files/p")).body == DATA
    assert (await send_tus(api, "HEAD", f"/v1/uploads/{NAME}")).status == 404


@pytest.mark.parametrize("size", [str(len(DATA)), ""], ids=["size", "unknown size"])
async def test_put_in_parts_creates_the_file_with_the_last_part(api: ApiDriver, size: str) -> None:
    digest = f"sha-256=:{b64(hashlib.sha256(DATA).digest())}:"
    headers: dict[str, Any] = {"Idempotency_Key": "k", "Repr_Digest": digest, "If_None_Match": "*"}
    for offset, end in ((0, 10), (10, 4_500_000), (4_500_000, 4_500_000)):
        part = f"/v1/files/p?upload={NAME}&offset={offset}&size={size}"
        held = await api.send("PUT", part, DATA[offset:end], **headers)
        assert (held.status, held.headers["upload-offset"]) == (204, str(end))
    assert (await api.send("GET", "/v1/files/p")).status == 404
    last = f"/v1/files/p?upload={NAME}&offset={end}&size={len(DATA)}"
    done = await api.send("PUT", last, DATA[end:], **headers)
    assert done.status == 201
    assert (await api.send("GET", "/v1/files/p")).body == DATA
    again = await api.send("PUT", part, b"", **headers)
    assert (again.status, again.headers["idempotent-replayed"]) == (201, "true"), "the key knows that it is done"


async def test_part_is_not_stored_if_the_precondition_already_fails(api: ApiDriver) -> None:
    assert (await api("PUT", "files/p", b"x"))[0] == 201
    response = await api.send("PUT", f"/v1/files/p?upload={NAME}&size=10", b"12345", If_None_Match="*")
    assert (response.status, response.problem["outcome"]) == (412, "not_applied")
    assert (await send_tus(api, "HEAD", f"/v1/uploads/{NAME}")).status == 404


async def test_put_with_invalid_upload_parameters_is_rejected(api: ApiDriver) -> None:
    named = f"upload={NAME}"
    for query in ("offset=5", "size=5", "upload=short", f"{named}&offset=-1", f"{named}%20", f"{named}&size=x"):
        response = await api.send("PUT", f"/v1/files/p?{query}", b"x")
        assert (response.status, response.problem["code"]) == (400, "invalid_request"), query
    assert (await api.send("PUT", f"/v1/files/p?{named}&offset=5&size=5", b"x")).status == 413


async def test_upload_continues_on_any_node_across_leader_changes(tmp_path: Any) -> None:
    async with InProcessCluster(tmp_path, nodes=3) as cluster:
        apis = [ApiDriver(node.app) for node in cluster.nodes.values()]
        target = await create_upload(apis[2])
        offset = 0
        for number, end in enumerate((2_000_000, 4_500_000, len(DATA))):
            cluster.log.set_leader(f"n{number + 1}")
            api = apis[(number + 1) % 3]
            assert (await send_tus(api, "HEAD", target)).headers["upload-offset"] == str(offset)
            done = await patch(api, target, offset, DATA[offset:end])
            assert (done.status, done.headers["upload-offset"]) == (204, str(end))
            offset = end
        assert (await send_tus(apis[1], "OPTIONS", target)).status == 204


async def test_incomplete_uploads_can_be_listed_filtered_and_paged(api: ApiDriver) -> None:
    names = [f"{prefix}{number}-{'x' * 24}" for prefix in ("one-", "two-") for number in range(2)]
    for name in names:
        await create_upload(api, 7, f"?upload={name}&path=/listed/{name[:3]}&parents", Raftfs_Meta_k=name)
    await send_tus(api, "PUT", f"/v1/uploads?upload=two-9{'y' * 24}&path=/elsewhere", b"123")

    async def listed(query: str) -> tuple[list[str], str | None]:
        response = (await api.send("GET", f"/v1/uploads?{query}")).json
        return [one["name"] for one in response["uploads"]], response["next"]

    assert await listed("path=/listed") == (names, None)
    assert await listed("path=/listed/two&beginning=two-") == (names[2:], None)
    assert await listed("limit=1&beginning=two-") == (names[2:3], names[2])
    assert (await listed(f"beginning=two-&after={names[2]}"))[0] == [names[3], f"two-9{'y' * 24}"]
    (one,) = (await api.send("GET", f"/v1/uploads?limit=1&after={names[0]}")).json["uploads"]
    assert (one["path"], one["offset"], one["size"], one["metadata"]) == ("/listed/one", 0, 7, {"k": names[1]})
