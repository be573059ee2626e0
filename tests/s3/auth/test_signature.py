"""Signature Version 4 for requests and chunked bodies, checked against the examples in the AWS reference."""

from __future__ import annotations

import time
from datetime import UTC, datetime, timedelta

import pytest
from multidict import CIMultiDict

from raftfs import http
from raftfs.s3.auth import signature_v4
from raftfs.s3.auth.signature_v4 import EMPTY
from raftfs.s3.body import Content
from raftfs.s3.protocol.errors import S3Error
from raftfs.s3.protocol.request import Request

KEY, SECRET = "AKIAIOSFODNN7EXAMPLE", "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
NOW = datetime(2013, 5, 24, tzinfo=UTC)
DATE = "20130524T000000Z"
CREDENTIAL = f"{KEY}/20130524/us-east-1/s3/aws4_request"
HOST = "examplebucket.s3.amazonaws.com"
DATA = 66560 * b"a"
SUM = "x-amz-checksum-crc32c:sOO8/Q=="


async def secret_of(access_key: str) -> str | None:
    return SECRET if access_key == KEY else None


def request(method: str, target: str, headers: dict[str, str], body: bytes = b"") -> Request:
    """Build a request. In header names, ``_`` stands for ``-``."""
    given = CIMultiDict({name.replace("_", "-"): value for name, value in headers.items()})
    sent = http.Body(len(body), data=body)
    call = http.Request(method, target, given, sent, timeout_s=5, clock=time.monotonic)
    return Request(call, ["s3.amazonaws.com"])


def signed(method: str, target: str, seed: str, host: str = HOST, body: bytes = b"", **headers: str) -> Request:
    headers = {"host": host, "x_amz_content_sha256": EMPTY, "x_amz_date": DATE, **headers}
    names = ";".join(sorted(name.replace("_", "-") for name in headers))
    headers["Authorization"] = f"AWS4-HMAC-SHA256 Credential={CREDENTIAL},SignedHeaders={names},Signature={seed}"
    return request(method, target, headers, body)


EXAMPLES = [
    signed("GET", "/test.txt", "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41", range="bytes=0-9"),
    signed(
        "PUT", "/test%24file.text", "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
        date="Fri, 24 May 2013 00:00:00 GMT", x_amz_storage_class="REDUCED_REDUNDANCY",
        x_amz_content_sha256="44ce7dd67c959e0d3524ffac1771dfbba87d2b6b4b4e99e42034a8b803f8b072",
    ),
    signed("GET", "/?lifecycle", "fea454ca298b7da1c68078a5d1bdbfbbe0d65c699e0f91ac7a200a0136783543"),
    signed("GET", "/?max-keys=2&prefix=J", "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7"),
    request(
        "GET",
        f"/test.txt?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential={CREDENTIAL.replace('/', '%2F')}"
        f"&X-Amz-Date={DATE}&X-Amz-Expires=86400&X-Amz-SignedHeaders=host"
        "&X-Amz-Signature=aeeed9bbccd4d02ee5c0109b86d86835f995330da4c265957d157751f604d404",
        {"host": HOST},
    ),
]  # fmt: skip


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda one: f"{one.method} {one.raw_path}")
async def test_examples(example: Request) -> None:
    signer, _ = await signature_v4.authenticate(example, secret_of, NOW)
    assert (signer.access_key, example.bucket) == (KEY, "examplebucket")


async def refused(example: Request, now: datetime = NOW) -> str:
    with pytest.raises(S3Error) as caught:
        await signature_v4.authenticate(example, secret_of, now)
    return caught.value.code


async def test_refusals() -> None:
    right = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    assert await refused(signed("GET", "/test.txt", right, range="bytes=0-8")) == "SignatureDoesNotMatch"
    assert await refused(signed("GET", "/other.txt", right, range="bytes=0-9")) == "SignatureDoesNotMatch"
    assert await refused(EXAMPLES[0], NOW + timedelta(minutes=16)) == "RequestTimeTooSkewed"
    assert await refused(EXAMPLES[4], NOW + timedelta(days=2)) == "AccessDenied"
    assert await refused(request("GET", "/", {"host": HOST})) == "AccessDenied"
    assert await refused(request("GET", "/", {"host": HOST, "Authorization": "AWS a:b"})) == "InvalidRequest"
    bare = signed("GET", "/test.txt", right, range="bytes=0-9")
    bare.headers = CIMultiDict({**bare.headers, "x-amz-acl": "private"})
    assert await refused(bare) == "AccessDenied"
    bare = signed("GET", "/test.txt", right, range="bytes=0-9")
    bare.headers = CIMultiDict({**bare.headers, "Authorization": bare.headers["Authorization"].replace(KEY, "nobody")})
    assert await refused(bare) == "InvalidAccessKeyId"


async def test_a_signed_url_that_was_accepted_signs_nothing_else() -> None:
    url = EXAMPLES[4]
    target = f"{url.raw_path}?{'&'.join(f'{name}={value}' for name, value in url.query.pairs)}"
    again = request("GET", target, {"host": HOST})
    for _ in range(2):
        await signature_v4.authenticate(again, secret_of, NOW)
    for other in (
        request("HEAD", target, {"host": HOST}), request("GET", f"/other{target}", {"host": HOST}),
        request("GET", target, {"host": "other.s3.amazonaws.com"}), request("GET", f"{target}&a=b", {"host": HOST}),
    ):  # fmt: skip
        assert await refused(other) == "SignatureDoesNotMatch"
    assert await refused(again, NOW + timedelta(days=2)) == "AccessDenied"


CHUNKS = (
    "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
    "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
    "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
)
CHUNKS_WITH_TRAILER = (
    "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
    "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
    "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
)
TRAILER = "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435"


def encoded(signatures: tuple[str, ...], *trailer: str) -> bytes:
    heads = [f"{size:x};chunk-signature={one}\r\n" for size, one in zip((65536, 1024, 0), signatures, strict=True)]
    lines = "".join(f"{line}\r\n" for line in trailer)
    first, second = DATA[:65536], DATA[65536:]
    return b"%s%s\r\n%s%s\r\n%s%s\r\n" % (
        heads[0].encode(), first, heads[1].encode(), second, heads[2].encode(), lines.encode()
    )  # fmt: skip


def upload(body: bytes, *, trailer: bool) -> Request:
    """Build the chunked upload request from the AWS examples."""
    kind = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" + ("-TRAILER" if trailer else "")
    seed = (
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e" if trailer
        else "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
    )  # fmt: skip
    more = {"x_amz_trailer": "x-amz-checksum-crc32c"} if trailer else {"content_length": "66824"}
    return signed(
        "PUT", "/examplebucket/chunkObject.txt", seed, "s3.amazonaws.com", body, x_amz_content_sha256=kind,
        content_encoding="aws-chunked", x_amz_decoded_content_length="66560", x_amz_storage_class="REDUCED_REDUNDANCY",
        **more,
    )  # fmt: skip


async def read(asked: Request) -> tuple[bytes, Content]:
    content = Content(asked, *await signature_v4.authenticate(asked, secret_of, NOW))
    return await content.read(), content


async def test_a_body_in_signed_chunks() -> None:
    assert (await read(upload(encoded(CHUNKS), trailer=False)))[0] == DATA
    data, content = await read(
        upload(encoded(CHUNKS_WITH_TRAILER, SUM, f"x-amz-trailer-signature:{TRAILER}"), trailer=True)
    )
    assert data == DATA
    assert content.checksum == ("crc32c", b"\xb0\xe3\xbc\xfd")
    body = encoded(CHUNKS_WITH_TRAILER, SUM, "", f"x-amz-trailer-signature:{TRAILER}", "")
    assert (await read(upload(body, trailer=True)))[0] == DATA, "minio-go puts an empty line before the signature"


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (encoded((*CHUNKS[:2], CHUNKS[0])), "SignatureDoesNotMatch"),
        (encoded(CHUNKS).replace(b"aaa\r\n", b"aab\r\n"), "SignatureDoesNotMatch"),
        (encoded(CHUNKS)[:60000], "IncompleteBody"),
        (b"no chunk at all", "IncompleteBody"),
        (b"-1\r\n", "InvalidRequest"),
    ],
)
async def test_a_body_that_is_not_as_it_was_signed(body: bytes, code: str) -> None:
    with pytest.raises(S3Error) as caught:
        await read(upload(body, trailer=False))
    assert caught.value.code == code


async def test_a_trailer_that_is_not_as_it_was_signed() -> None:
    for lines in ((SUM, "x-amz-checksum-sha1:AAAA"), (SUM, "x-amz-meta-a:b")):
        with pytest.raises(S3Error, match="which is not declared in x-amz-trailer"):
            await read(upload(encoded(CHUNKS_WITH_TRAILER, *lines), trailer=True))
    for lines in ((SUM.replace("sOO8", "sOO9"), f"x-amz-trailer-signature:{TRAILER}"), (SUM,), ()):
        with pytest.raises(S3Error, match="SignatureDoesNotMatch"):
            await read(upload(encoded(CHUNKS_WITH_TRAILER, *lines), trailer=True))
