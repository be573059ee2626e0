"""Decoding of a request body, and its verification against the declared size, checksums and signatures.

Data is yielded before it can be verified, so callers must not make it visible until ``pieces`` ends without an error.
"""

import base64
import binascii
import hashlib
import hmac
import re
from collections.abc import AsyncIterator
from typing import Final

from raftfs.common.http import RequestBody
from raftfs.errors import IncompleteBody
from raftfs.interfaces.s3.auth.signature_v4 import EMPTY_SHA256, UNSIGNED_PAYLOAD, Signer
from raftfs.interfaces.s3.hashing import ParallelHasher
from raftfs.interfaces.s3.protocol import checksums
from raftfs.interfaces.s3.protocol.errors import S3Error
from raftfs.interfaces.s3.protocol.request import S3Request
from raftfs.limits import FRAMED_BODY_BYTES_MAX

_STREAMING_MODES: Final = {
    "STREAMING-UNSIGNED-PAYLOAD-TRAILER": (False, True),
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD": (True, False),
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER": (True, True),
}
"""``x-amz-content-sha256`` of an ``aws-chunked`` body → (whether chunks are signed, whether there is a trailer)."""
_SHA256_HEX: Final = re.compile("[0-9a-f]{64}")
_LINE_BYTES_MAX: Final = 16 * 1024
_JOINED_CHUNKS_MAX: Final = 1024  # a large piece may consist of a million tiny chunks
_TRAILER_LINES_MAX: Final = 64
_TRAILER_SIGNATURE: Final = "x-amz-trailer-signature"


class VerifiedBody:
    """A request body that is decoded and verified as it is read.

    ``payload`` is the value of ``x-amz-content-sha256``. ``algorithm`` names a checksum to compute even if the client
    sent none. ``source`` yields the data if it is only a part of the HTTP body. ``size`` is the declared size, if any.
    ``length``, ``md5`` and ``checksum`` (algorithm and digest, or None) are valid once all data has been read.
    """

    def __init__(
        self,
        request: S3Request,
        signer: Signer,
        payload: str,
        algorithm: str | None = None,
        source: AsyncIterator[bytes] | None = None,
    ) -> None:
        self._body, self._source, self._signer, self._payload = request.body, source, signer, payload
        self._streaming_mode = _STREAMING_MODES.get(payload)
        if self._streaming_mode is None and payload != UNSIGNED_PAYLOAD and not _SHA256_HEX.fullmatch(payload):
            raise S3Error("InvalidArgument", "x-amz-content-sha256 must be UNSIGNED-PAYLOAD, or a valid sha256 value.")
        self.size = None if source is not None else self._declared_size(request)
        self._md5 = hashlib.md5(usedforsecurity=False)
        self._expected_md5 = _parse_content_md5(request.headers.get("Content-MD5"))
        self._sha256 = None if self._streaming_mode or payload == UNSIGNED_PAYLOAD else hashlib.sha256()
        self.algorithm, self._expected_sum = _declared_checksum(
            request, self._streaming_mode is not None and self._streaming_mode[1]
        )
        self.algorithm = self.algorithm or algorithm
        self._hasher = None if self.algorithm is None else checksums.new_hasher(self.algorithm)
        self.length, self.md5 = 0, b""
        self.checksum: tuple[str, bytes] | None = None

    def _declared_size(self, request: S3Request) -> int | None:
        if self._streaming_mode is None:
            return self._body.size
        text = request.header("x-amz-decoded-content-length")
        if not (text.isascii() and text.isdigit() and len(text) < 20):
            raise S3Error("MissingContentLength")
        return int(text)

    async def read(self) -> bytes:
        """Return the decoded and verified data. A small body that has already arrived needs no streaming."""
        is_plain = self._streaming_mode is None and self._source is None
        is_small_and_plain = is_plain and self._body.read_bytes <= FRAMED_BODY_BYTES_MAX
        data = self._body.bytes_or_stream() if is_small_and_plain and self.size == self._body.read_bytes else None
        if not isinstance(data, bytes):
            return b"".join([piece async for piece in self.pieces()])
        self.length = len(data)
        for hasher in (self._md5, self._sha256, self._hasher):
            if hasher is not None:
                hasher.update(data)
        self._finish_and_verify_digests()
        return data

    async def pieces(self) -> AsyncIterator[bytes]:
        """Yield the decoded data. Raise S3Error if it does not match the declared size, checksums or signatures."""
        hashers = ParallelHasher((self._md5, self._sha256, self._hasher))
        try:
            async for piece in self._source or (self._decode_aws_chunked() if self._streaming_mode else self._body):
                self.length += len(piece)
                if self.size is not None and self.length > self.size:
                    break
                await hashers.update(piece)
                yield piece
        except IncompleteBody as error:
            raise S3Error("IncompleteBody", error.detail) from None
        if self.size not in (None, self.length):
            raise S3Error(
                "IncompleteBody", f"The size of the request body does not match the declared {self.size} bytes"
            )
        await hashers.finish()
        self._finish_and_verify_digests()

    def _finish_and_verify_digests(self) -> None:
        self.md5 = self._md5.digest()
        if self._sha256 is not None and (found := self._sha256.hexdigest()) != self._payload:
            raise S3Error(
                "XAmzContentSHA256Mismatch", ClientComputedContentSHA256=self._payload, S3ComputedContentSHA256=found
            )
        if self._expected_md5 not in (None, self.md5):
            raise S3Error("BadDigest")
        if self._hasher is not None and self.algorithm is not None:
            self.checksum = self.algorithm, self._hasher.digest()
            if self._expected_sum not in (None, self.checksum[1]):
                raise S3Error(
                    "BadDigest", f"The {self.algorithm.upper()} you specified did not match the calculated checksum."
                )

    async def _decode_aws_chunked(self) -> AsyncIterator[bytes]:
        """Yield the data of an ``aws-chunked`` body. Each chunk is a line ``SIZE[;chunk-signature=...]`` and data.
        Chunks that arrived together are yielded together, because each piece costs a write to the node."""
        assert self._streaming_mode is not None
        signed, has_trailer = self._streaming_mode
        source, previous = _BufferedReader(self._body), self._signer.seed_signature
        decoded: list[memoryview] = []
        while True:
            size, signature = _parse_chunk_header(await source.read_line())
            digest = hashlib.sha256() if signed else None
            remaining = size
            while remaining:
                piece = await source.read_some(remaining)
                remaining -= len(piece)
                if digest is not None:
                    digest.update(piece)
                if decoded and (decoded[-1].obj is not piece.obj or len(decoded) == _JOINED_CHUNKS_MAX):
                    yield _join(decoded)
                    decoded.clear()
                decoded.append(piece)
            if digest is not None:
                previous = self._verify_signature(signature, "PAYLOAD", previous, EMPTY_SHA256, digest.hexdigest())
            if not size:
                break
            if await source.read_line():
                raise S3Error("IncompleteBody", "A chunk of the request body is longer than its declared size")
        if decoded:
            yield _join(decoded)
        await self._read_and_verify_trailer(source, previous if signed and has_trailer else None)

    def _verify_signature(self, signature: str, kind: str, *lines: str) -> str:
        """Return ``signature`` if it is correct for the chunk or trailer; otherwise raise S3Error."""
        if not hmac.compare_digest(signature.encode(), self._signer.sign_chunk_or_trailer(kind, *lines).encode()):
            raise S3Error("SignatureDoesNotMatch", AWSAccessKeyId=self._signer.access_key)
        return signature

    async def _read_and_verify_trailer(self, source: _BufferedReader, previous: str | None) -> None:
        """Read the trailer and record its checksum. ``previous`` is the last chunk's signature, or None if the trailer
        is unsigned. Some clients send an empty line before the trailer's signature."""
        signed, signature = "", None
        for _ in range(_TRAILER_LINES_MAX):
            if (line := await source.read_line_or_none()) is None:
                break
            name, _, value = line.decode("ascii", "replace").partition(":")
            name, value = name.strip().lower(), value.strip()
            if name == _TRAILER_SIGNATURE:
                signature = value
            elif self.algorithm is not None and name == checksums.HEADER_PREFIX + self.algorithm:
                signed += f"{name}:{value}\n"
                self._expected_sum = checksums.decode(self.algorithm, value)
            elif line:
                raise S3Error("InvalidRequest", f"The trailer contains {name}, which is not declared in x-amz-trailer")
        else:
            raise S3Error("InvalidRequest", "the trailer has too many lines")
        if previous is not None:
            self._verify_signature(signature or "", "TRAILER", previous, hashlib.sha256(signed.encode()).hexdigest())
        if (
            self._streaming_mode is not None
            and self._streaming_mode[1]
            and self.algorithm is not None
            and self._expected_sum is None
        ):
            raise S3Error("InvalidRequest", "The trailer does not contain the headers declared in x-amz-trailer")


class _BufferedReader:
    """A reader that returns a body line by line or in pieces of limited size."""

    def __init__(self, body: RequestBody) -> None:
        self._pieces, self._buffer = aiter(body), b""
        self._start = 0  # of the unread bytes in the buffer

    async def _try_fill_buffer(self) -> bool:
        """Append the next piece to the buffer. Return False at the end of the body."""
        piece = await anext(self._pieces, b"")
        self._buffer, self._start = self._buffer[self._start :] + piece, 0
        return bool(piece)

    async def read_line(self) -> bytes:
        """Return the next line without its line break. Raise S3Error at the end of the body."""
        if (line := await self.read_line_or_none()) is None:
            raise S3Error("IncompleteBody")
        return line

    async def read_line_or_none(self) -> bytes | None:
        """Return the next line without its line break, or None at the end of the body."""
        while (end := self._buffer.find(b"\n", self._start)) < 0:
            if len(self._buffer) - self._start > _LINE_BYTES_MAX:
                raise S3Error("InvalidRequest", "the body is not encoded as aws-chunked")
            if not await self._try_fill_buffer():
                if not self._buffer:
                    return None
                raise S3Error("IncompleteBody")
        line, self._start = self._buffer[self._start : end], end + 1
        return line.removesuffix(b"\r")

    async def read_some(self, limit: int) -> memoryview:
        """Return between 1 and ``limit`` bytes."""
        if self._start == len(self._buffer) and not await self._try_fill_buffer():
            raise S3Error("IncompleteBody")
        piece = memoryview(self._buffer)[self._start : self._start + limit]
        self._start += len(piece)
        return piece


def _join(views: list[memoryview]) -> bytes:
    """Most pieces lie within one chunk, and need no copy."""
    whole = views[0].obj
    if len(views) == 1 and isinstance(whole, bytes) and len(whole) == len(views[0]):
        return whole
    return b"".join(views)


def _parse_chunk_header(line: bytes) -> tuple[int, str]:
    """Return the size and the signature (empty if unsigned) of a chunk."""
    size, _, extension = line.decode("ascii", "replace").partition(";")
    try:
        if not 0 < len(size) <= 16 or not size.isalnum():
            raise ValueError(size)
        return int(size, 16), extension.strip().removeprefix("chunk-signature=")
    except ValueError:
        raise S3Error("InvalidRequest", "the body is not encoded as aws-chunked") from None


def _parse_content_md5(text: str | None) -> bytes | None:
    if text is None:
        return None
    try:
        found = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        found = b""
    if len(found) != 16:
        raise S3Error("InvalidDigest", "The Content-MD5 you specified was invalid.")
    return found


def _declared_checksum(request: S3Request, has_trailer: bool) -> tuple[str | None, bytes | None]:
    """Return the algorithm and digest of the client's checksum. The digest is None if it follows in the trailer."""
    found = {
        algorithm: checksums.decode(algorithm, value)
        for name, value in request.headers.items()
        if checksums.HEADER_PREFIX in name.lower() and (algorithm := checksums.algorithm_of_header(name)) is not None
    }
    trailing = list[str]()
    for name in filter(None, map(str.strip, request.header("x-amz-trailer").split(","))):
        if not has_trailer or (algorithm := checksums.algorithm_of_header(name)) is None:
            raise S3Error(
                "InvalidRequest", f"x-amz-trailer declares {name}, which is not supported with this request body"
            )
        trailing.append(algorithm)
    if len(found) + len(trailing) > 1:
        raise S3Error(
            "InvalidRequest", "Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed."
        )
    if found:
        return next(iter(found.items()))
    if trailing:
        return trailing[0], None
    if request.header("x-amz-sdk-checksum-algorithm") and "Content-MD5" not in request.headers:
        raise S3Error(
            "InvalidRequest",
            "x-amz-sdk-checksum-algorithm specified, but no corresponding x-amz-checksum-* or x-amz-trailer headers "
            "were found.",
        )
    return None, None
