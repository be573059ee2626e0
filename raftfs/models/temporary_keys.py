"""The JSON objects of temporary keys: short-lived S3 keys that act as the token that created them, and end with it."""

from pydantic import Field

from raftfs import limits
from raftfs.models.access import Grant
from raftfs.models.base import _Request, _Response


class TemporaryKeyRequest(_Request):
    """The body of ``POST /v1/temporary-keys``.

    - ``s3_secret``: 40 random letters and digits.
    - ``expires_s``: the lifetime. The key expires earlier if the caller's token does.
    - ``grants``: if given, the key has only those of the caller's permissions that these include.
    """

    s3_secret: str = Field(repr=False)
    expires_s: float = Field(gt=0, le=limits.TEMPORARY_KEY_S_MAX, allow_inf_nan=False)
    grants: list[Grant] | None = Field(default=None, max_length=limits.TOKEN_GRANTS_MAX)


class TemporaryKey(_Response):
    """A temporary S3 key: its ID ``name``, its ``secret``, and when it expires."""

    name: str
    secret: str = Field(repr=False)
    expires_ms: int
