"""The value of the header ``protocol.headers.BUCKET_STAMP``, which nodes write and S3 gateways read."""

import hashlib
from collections.abc import Sequence
from typing import Final

_ORIGINS_DIGEST_BYTES: Final = 8
_ENCRYPTED: Final = "+encrypted"


def make_stamp(data_format: int, bucket_digest: str, default_origins: Sequence[str], *, is_encrypted: bool) -> str:
    flag = _ENCRYPTED if is_encrypted else ""
    return f"{data_format}-{bucket_digest}{flag}-{_digest_of(default_origins)}"


def declares_encrypted_storage(stamp: str) -> bool:
    """Return True if the cluster setting ``encrypted_storage`` was on when the stamp was made."""
    return _ENCRYPTED in stamp


def confirms_origins(stamp: str, default_origins: Sequence[str]) -> bool:
    """Return True if these were the cluster's default CORS origins when the stamp was made."""
    return stamp.endswith(f"-{_digest_of(default_origins)}")


def _digest_of(origins: Sequence[str]) -> str:
    if not origins:
        return ""
    return hashlib.blake2b("\n".join(origins).encode(), digest_size=_ORIGINS_DIGEST_BYTES).hexdigest()
