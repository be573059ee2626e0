"""An authenticated request to the admin API: its parameters, and its plain or encrypted JSON bodies."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

import msgspec

from raftfs import errors
from raftfs.common.http import Response
from raftfs.interfaces.s3.admin import encryption
from raftfs.interfaces.s3.admin.encryption import BodyKey, KeyDeriver
from raftfs.interfaces.s3.auth.signature_v4 import Signer
from raftfs.interfaces.s3.call import S3Call
from raftfs.interfaces.s3.protocol.errors import S3Error

S3_ADMIN_BODY_BYTES_MAX: Final = 64 * 1024  # a request to MinIO's admin API

_MESSAGES_OF_MISSING: Final = {
    "XMinioAdminNoSuchPolicy": "The canned policy does not exist. (Specified canned policy does not exist)",
    "XMinioAdminNoSuchUser": "The specified user does not exist. (Specified user does not exist)",
    "XMinioInvalidIAMCredentials": (
        "The specified service account is not found (Specified service account does not exist)"
    ),
}
"""These texts are part of MinIO's protocol: Terraform's provider compares them to recognize a deleted account."""


class AdminError(Exception):
    """An error with one of MinIO's own codes, on which its clients branch."""

    def __init__(self, status: int, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.status = status
        self.code = code
        self.message = message


class AdminCall:
    """``is_admin``: the key has ``admin:/`` without restrictions."""

    def __init__(self, call: S3Call, signer: Signer, deriver: KeyDeriver, *, is_admin: bool) -> None:
        self.store = call.store
        self.query = call.request.query
        self.region = call.settings.region
        self.access_key = signer.access_key
        self.is_admin = is_admin
        self._call = call
        self._secret = signer.secret
        self._deriver = deriver
        self._key: BodyKey | None = None

    def parameter(self, name: str) -> str:
        """Return a required query parameter."""
        if not (value := self.query.get_text(name)):
            raise S3Error("InvalidArgument", f"The parameter {name} is missing")
        return value

    def values(self, name: str) -> list[str]:
        """Return all values of a repeatable query parameter."""
        return [value for each, value in self.query.pairs if each == name and value]

    async def read_body(self) -> bytes:
        content = self._call.open_body()
        if content.size is None:
            raise S3Error("MissingContentLength")
        if content.size > S3_ADMIN_BODY_BYTES_MAX:
            raise S3Error("EntityTooLarge", f"The body exceeds the limit of {S3_ADMIN_BODY_BYTES_MAX} bytes")
        return await content.read()

    async def read_json[Body: msgspec.Struct](self, kind: type[Body]) -> Body:
        return _decode(await self.read_body(), kind)

    async def read_encrypted_json[Body: msgspec.Struct](self, kind: type[Body]) -> Body:
        body = await self.read_body()
        self._key = await self._deriver.derive(self._secret, encryption.salt_of(body))
        return _decode(encryption.decrypt(self._key, body), kind)

    async def encrypted_response(self, value: object) -> Response:
        """Reuses the key of the request's body, so that a change that has been made cannot fail here."""
        key = self._key or await self._deriver.derive(self._secret, os.urandom(encryption.SALT_BYTES))
        body = encryption.encrypt(key, msgspec.json.encode(value))
        return Response(body, headers={"Cache-Control": "no-store"}, content_type="application/octet-stream")


def _decode[Body: msgspec.Struct](data: bytes, kind: type[Body]) -> Body:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise S3Error("InvalidRequest", f"The body is malformed: {error}") from None


@contextmanager
def missing_as(code: str) -> Iterator[None]:
    """Translate NotFound into the error ``code``. Scripts use it to test whether something exists."""
    try:
        yield
    except errors.NotFound:
        raise AdminError(404, code, _MESSAGES_OF_MISSING[code]) from None
