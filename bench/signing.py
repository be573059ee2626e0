"""AWS Signature Version 4 in request headers. An SDK would use more CPU time than the servers under test."""

import hashlib
import hmac
import time
from typing import Final

BUCKET: Final = "bench"
REGION: Final = "us-east-1"
_EMPTY_SHA256: Final = hashlib.sha256().hexdigest()
_SIGNED_HEADERS: Final = "host;x-amz-content-sha256;x-amz-date"
_SIGNED_HEADERS_OF_COPY: Final = "host;x-amz-content-sha256;x-amz-copy-source;x-amz-date"


class Signer:
    def __init__(self, host: str, access_key: str, secret_key: str) -> None:
        self._host, self._access_key, self._secret_key = host, access_key, secret_key
        self._signing_keys: dict[str, bytes] = {}

    def headers(
        self, method: str, target: str, payload_sha256: str = _EMPTY_SHA256, copy_source: str = ""
    ) -> dict[str, str]:
        """Return the headers that authenticate a request. ``target`` must be percent-encoded, with a sorted query."""
        timestamp = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
        scope = f"{timestamp[:8]}/{REGION}/s3/aws4_request"
        path, _, query = target.partition("?")
        names = _SIGNED_HEADERS_OF_COPY if copy_source else _SIGNED_HEADERS
        source_line = f"x-amz-copy-source:{copy_source}\n" if copy_source else ""
        signed = f"host:{self._host}\nx-amz-content-sha256:{payload_sha256}\n{source_line}x-amz-date:{timestamp}\n"
        canonical = "\n".join((method, path, query, signed, names, payload_sha256))
        to_sign = "\n".join(("AWS4-HMAC-SHA256", timestamp, scope, hashlib.sha256(canonical.encode()).hexdigest()))
        signature = hmac.digest(self._signing_key(scope), to_sign.encode(), "sha256").hex()
        headers = {
            "X-Amz-Date": timestamp,
            "X-Amz-Content-Sha256": payload_sha256,
            "Authorization": f"AWS4-HMAC-SHA256 Credential={self._access_key}/{scope}, "
            f"SignedHeaders={names}, Signature={signature}",
        }
        if copy_source:
            headers["X-Amz-Copy-Source"] = copy_source
        return headers

    def _signing_key(self, scope: str) -> bytes:
        if scope not in self._signing_keys:
            key = f"AWS4{self._secret_key}".encode()
            for part in scope.split("/"):
                key = hmac.digest(key, part.encode(), "sha256")
            self._signing_keys[scope] = key
        return self._signing_keys[scope]
