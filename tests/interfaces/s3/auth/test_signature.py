"""Signature Version 4 for requests and chunked bodies, checked against the examples in the AWS reference."""

from datetime import UTC, datetime, timedelta

import pytest
from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from multidict import CIMultiDict

from raftfs.interfaces.s3.auth import signature_v4
from raftfs.interfaces.s3.auth.signature_v4 import EMPTY_SHA256
from raftfs.interfaces.s3.body import VerifiedBody
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request
from tests.interfaces.s3.auth.example_requests import KEY, SECRET, get_secret, release_bodies, request

__all__ = ["release_bodies"]  # a fixture

NOW = datetime(2013, 5, 24, tzinfo=UTC)
DATE = "20130524T000000Z"
CREDENTIAL = f"{KEY}/20130524/us-east-1/s3/aws4_request"
HOST = "examplebucket.s3.amazonaws.com"
DATA = 66560 * b"a"
SUM = "x-amz-checksum-crc32c:sOO8/Q=="


def signed(method: str, target: str, seed: str, host: str = HOST, body: bytes = b"", **headers: str) -> S3Request:
    headers = {"host": host, "x_amz_content_sha256": EMPTY_SHA256, "x_amz_date": DATE, **headers}
    names = ";".join(sorted(name.replace("_", "-") for name in headers))
    headers["Authorization"] = f"AWS4-HMAC-SHA256 Credential={CREDENTIAL},SignedHeaders={names},Signature={seed}"
    return request(method, target, headers, body)


EXAMPLES = [
    signed("GET", "/test.txt", "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41", range="bytes=0-9"),
    signed(
        "PUT",
        "/test%24file.text",
        "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
        date="Fri, 24 May 2013 00:00:00 GMT",
        x_amz_storage_class="REDUCED_REDUNDANCY",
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
]


@pytest.mark.parametrize("example", EXAMPLES, ids=lambda one: f"{one.method} {one.raw_path}")
async def test_aws_example_signatures_are_accepted(example: S3Request) -> None:
    signer, _ = await signature_v4.authenticate(example, get_secret, NOW)
    assert (signer.access_key, example.bucket) == (KEY, "examplebucket")


async def rejection_code(example: S3Request, now: datetime = NOW) -> str:
    with pytest.raises(S3Error) as caught:
        await signature_v4.authenticate(example, get_secret, now)
    return caught.value.code


async def test_wrong_expired_or_missing_signatures_are_rejected() -> None:
    correct = "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41"
    assert await rejection_code(signed("GET", "/test.txt", correct, range="bytes=0-8")) == "SignatureDoesNotMatch"
    assert await rejection_code(signed("GET", "/other.txt", correct, range="bytes=0-9")) == "SignatureDoesNotMatch"
    assert await rejection_code(EXAMPLES[0], NOW + timedelta(minutes=16)) == "RequestTimeTooSkewed"
    assert await rejection_code(EXAMPLES[4], NOW + timedelta(days=2)) == "AccessDenied"
    assert await rejection_code(request("GET", "/", {"host": HOST})) == "AccessDenied"
    assert await rejection_code(request("GET", "/", {"host": HOST, "Authorization": "Basic YQ=="})) == "InvalidRequest"
    altered = signed("GET", "/test.txt", correct, range="bytes=0-9")
    altered.headers = CIMultiDict({**altered.headers, "x-amz-acl": "private"})
    assert await rejection_code(altered) == "AccessDenied"
    altered = signed("GET", "/test.txt", correct, range="bytes=0-9")
    altered.headers = CIMultiDict(
        {**altered.headers, "Authorization": altered.headers["Authorization"].replace(KEY, "nobody")}
    )
    assert await rejection_code(altered) == "InvalidAccessKeyId"


@pytest.mark.parametrize(
    ("removed", "added", "is_accepted"),
    [
        ({"Expect": "100-continue"}, {}, True),
        ({"Content-Length": "0"}, {}, True),
        ({"Content-Length": "5"}, {}, False),
        ({"Content-Length": "0"}, {"Content-Length": "5"}, False),
        ({"Content-Length": "0"}, {"Transfer-Encoding": "chunked"}, False),
    ],
)
async def test_proxy_may_remove_a_signed_header_that_limits_nothing(monkeypatch, removed, added, is_accepted) -> None:
    monkeypatch.setattr("botocore.auth.SIGNED_HEADERS_BLACKLIST", [])
    sent = AWSRequest("PUT", f"http://{HOST}/key", {"host": HOST, **removed})
    S3SigV4Auth(Credentials(KEY, SECRET), "s3", "us-east-1").add_auth(sent)
    arrived = request(
        "PUT", "/key", {name: value for name, value in sent.headers.items() if name not in removed} | added
    )
    if is_accepted:
        await signature_v4.authenticate(arrived, get_secret, datetime.now(UTC))
    else:
        assert await rejection_code(arrived, datetime.now(UTC)) == "SignatureDoesNotMatch"


async def test_presigned_signature_is_not_valid_for_other_requests() -> None:
    url = EXAMPLES[4]
    target = f"{url.raw_path}?{'&'.join(f'{name}={value}' for name, value in url.query.pairs)}"
    original = request("GET", target, {"host": HOST})
    await signature_v4.authenticate(original, get_secret, NOW)
    for other in (
        request("HEAD", target, {"host": HOST}),
        request("GET", f"/other{target}", {"host": HOST}),
        request("GET", target, {"host": "other.s3.amazonaws.com"}),
        request("GET", f"{target}&a=b", {"host": HOST}),
    ):
        assert await rejection_code(other) == "SignatureDoesNotMatch"
    assert await rejection_code(original, NOW + timedelta(days=2)) == "AccessDenied"


CHUNK_SIGNATURES = (
    "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
    "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
    "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
)
CHUNKS_WITH_TRAILER = (
    "b474d8862b1487a5145d686f57f013e54db672cee1c953b3010fb58501ef5aa2",
    "1c1344b170168f8e65b41376b44b20fe354e373826ccbbe2c1d40a8cae51e5c7",
    "2ca2aba2005185cf7159c6277faf83795951dd77a3a99e6e65d5c9f85863f992",
)
TRAILER_SIGNATURE = "d81f82fc3505edab99d459891051a732e8730629a2e4a59689829ca17fe2e435"


def chunked_body(signatures: tuple[str, ...], *trailer: str) -> bytes:
    heads = [f"{size:x};chunk-signature={one}\r\n" for size, one in zip((65536, 1024, 0), signatures, strict=True)]
    lines = "".join(f"{line}\r\n" for line in trailer)
    first, second = DATA[:65536], DATA[65536:]
    return b"%s%s\r\n%s%s\r\n%s%s\r\n" % (
        heads[0].encode(),
        first,
        heads[1].encode(),
        second,
        heads[2].encode(),
        lines.encode(),
    )


def upload(body: bytes, *, trailer: bool) -> S3Request:
    """Build the chunked upload request from the AWS examples."""
    kind = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" + ("-TRAILER" if trailer else "")
    seed = (
        "106e2a8a18243abcf37539882f36619c00e2dfc72633413f02d3b74544bfeb8e"
        if trailer
        else "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
    )
    more = {"x_amz_trailer": "x-amz-checksum-crc32c"} if trailer else {"content_length": "66824"}
    return signed(
        "PUT",
        "/examplebucket/chunkObject.txt",
        seed,
        "s3.amazonaws.com",
        body,
        x_amz_content_sha256=kind,
        content_encoding="aws-chunked",
        x_amz_decoded_content_length="66560",
        x_amz_storage_class="REDUCED_REDUNDANCY",
        **more,
    )


async def read(sent: S3Request) -> tuple[bytes, VerifiedBody]:
    content = VerifiedBody(sent, *await signature_v4.authenticate(sent, get_secret, NOW))
    return await content.read(), content


async def test_tiny_chunks_are_decoded_in_bounded_steps() -> None:
    signer, _ = await signature_v4.authenticate(upload(b"", trailer=False), get_secret, NOW)
    sent = request("PUT", "/b/k", {"x_amz_decoded_content_length": "2500"}, b"1\r\nx\r\n" * 2500 + b"0\r\n\r\n")
    content = VerifiedBody(sent, signer, "STREAMING-UNSIGNED-PAYLOAD-TRAILER")
    assert [piece async for piece in content.pieces()] == [b"x" * 1024, b"x" * 1024, b"x" * 452]


async def test_body_with_signed_chunks_is_decoded() -> None:
    assert (await read(upload(chunked_body(CHUNK_SIGNATURES), trailer=False)))[0] == DATA
    data, content = await read(
        upload(chunked_body(CHUNKS_WITH_TRAILER, SUM, f"x-amz-trailer-signature:{TRAILER_SIGNATURE}"), trailer=True)
    )
    assert data == DATA
    assert content.checksum == ("crc32c", b"\xb0\xe3\xbc\xfd")
    body = chunked_body(CHUNKS_WITH_TRAILER, SUM, "", f"x-amz-trailer-signature:{TRAILER_SIGNATURE}", "")
    assert (await read(upload(body, trailer=True)))[0] == DATA, "minio-go puts an empty line before the signature"


@pytest.mark.parametrize(
    ("body", "code"),
    [
        (chunked_body((*CHUNK_SIGNATURES[:2], CHUNK_SIGNATURES[0])), "SignatureDoesNotMatch"),
        (chunked_body(CHUNK_SIGNATURES).replace(b"aaa\r\n", b"aab\r\n"), "SignatureDoesNotMatch"),
        (chunked_body(CHUNK_SIGNATURES)[:60000], "IncompleteBody"),
        (b"no chunk at all", "IncompleteBody"),
        (b"-1\r\n", "InvalidRequest"),
    ],
)
async def test_tampered_or_malformed_chunked_body_is_rejected(body: bytes, code: str) -> None:
    with pytest.raises(S3Error) as caught:
        await read(upload(body, trailer=False))
    assert caught.value.code == code


async def test_tampered_or_undeclared_trailer_is_rejected() -> None:
    for lines in ((SUM, "x-amz-checksum-sha1:AAAA"), (SUM, "x-amz-meta-a:b")):
        with pytest.raises(S3Error, match="which is not declared in x-amz-trailer"):
            await read(upload(chunked_body(CHUNKS_WITH_TRAILER, *lines), trailer=True))
    for lines in ((SUM.replace("sOO8", "sOO9"), f"x-amz-trailer-signature:{TRAILER_SIGNATURE}"), (SUM,), ()):
        with pytest.raises(S3Error, match="SignatureDoesNotMatch"):
            await read(upload(chunked_body(CHUNKS_WITH_TRAILER, *lines), trailer=True))
