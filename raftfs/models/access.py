"""Access tokens, their grants, and shares."""

from typing import Annotated, Final, Literal, Self

from pydantic import Field, field_validator, model_validator

from raftfs import limits
from raftfs.common import permissions
from raftfs.errors import InvalidRequest
from raftfs.models.base import _FileRevision, _Request, _Response, _Seconds

SHARE_PASSWORD_CHARACTERS_MAX: Final = 200


class Grant(_Request):
    """A permission: a role that applies to ``prefix`` and all paths below it. The "writer" role includes the "reader"
    role. The "admin" role permits every operation on these paths, including granting permissions on them to others.
    Instead of a role, ``role`` can be a comma-separated list of actions, such as "get,put,delete,list".
    """

    role: str
    prefix: str = "/"

    @field_validator("role")
    @classmethod
    def _normalize_role(cls, role: str) -> str:
        try:
            return permissions.normalize_role(role)
        except InvalidRequest as error:
            raise ValueError(error.detail) from None


class TokenRequest(_Request):
    """The body of ``POST /v1/tokens``. It must contain ``sha256``, ``certificate`` or ``s3_secret``.

    - ``sha256``: the hash (in hexadecimal) of an access token, including its prefix. The token itself is not sent.
      It must be ``raftfs_`` followed by 32 random bytes in base64url without padding (43 characters).
    - ``certificate``: if true, the permissions apply to clients that present a certificate whose common name is
      ``name``.
    - ``requests_per_s``: the rate limit in requests per second; 0 means unlimited.
    - ``s3_secret``: creates an S3 key with the ID ``name`` and this secret, of 8 to 128 printable ASCII characters.
      With ``sha256``, it is a generated secret of 40 letters and digits, from which that token was derived.
    - ``replace``: if a different token has this name, revoke it and its service accounts in the same step.
    - ``rotate``: change only the secret of an existing token, which keeps its service accounts and its expiry.
      ``grants``, ``requests_per_s`` and ``issuer`` must be its current ones.
    - ``issuer``: the tokens that it creates may outlive it and exceed its rate limit. Only an unrestricted
      administrator can allow that.

    The new token expires no later than the caller's, and shares its rate limit, unless the caller is an issuer.
    """

    name: str
    grants: list[Grant] = Field(default_factory=list, max_length=limits.TOKEN_GRANTS_MAX)
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    certificate: bool = False
    expires_s: _Seconds | None = None
    requests_per_s: int = Field(default=0, ge=0, le=limits.REQUESTS_PER_S_MAX)
    s3_secret: str | None = Field(default=None, repr=False)
    replace: bool | None = None
    rotate: bool | None = None
    issuer: bool | None = None

    @model_validator(mode="after")
    def _check_credential(self) -> Self:
        if (self.sha256 is None and self.s3_secret is None) != self.certificate:
            raise ValueError("specify exactly one of sha256 (the hash of a token), s3_secret and certificate = true")
        return self


KeyRestriction = Literal["actions", "policy"]


class S3Secret(_Response):
    """The secret with which an S3 client signs its requests. ``chosen``: a user chose it, so the key's token is
    derived from the key's ID too. ``restriction``: "policy" if the key's grants can change, as those of a user do;
    "actions" if they are fixed and list actions; null if they are fixed roles."""

    secret: str = Field(repr=False)
    chosen: bool = False
    restriction: KeyRestriction | None = None


class TokenEntry(_Response):
    """An access token or an authorized client certificate.

    - ``expires_ms``: when it expires; null if it never does.
    - ``last_used_ms``: when it was last used on any node; null if no use is known. A restart of a node can lose the
      uses of the last five minutes.
    - ``s3``: true for an S3 key.
    - ``sha256``: the hash of the token, if it was requested.
    - ``kind``: "session" or "personal_key" if the token comes from single sign-on. ``person`` is then its owner, as
      ``PROVIDER:SUB``, ``display_name`` is the owner's name at the provider, and ``label`` describes a personal key.
    - ``created_by``: the person who created an ordinary token, directly or through other tokens, if any.
    - ``creator``: who created it, in the form of ``Author.id``; null if unknown.
    - ``imported_by``: who restored, replicated or imported it or an ancestor, if anyone.
    - ``ancestors``: these two, their creators and so on, including revoked ones. Revoking any of them with its
      descendants revokes this token.
    - ``issuer``: the tokens that it creates may outlive it and exceed its rate limit.
    - ``parent``: the token that a service account or temporary key ends with, and has its permissions from.
    - ``policies``: the names of a user's access policies; null unless it is a user.
    - ``disabled``: true for a user or service account whose requests are rejected.
    """

    name: str
    type: Literal["token", "certificate"]
    grants: list[Grant]
    created_ms: int
    expires_ms: int | None
    requests_per_s: int
    s3: bool = False
    sha256: str | None = Field(default=None, exclude=True)
    last_used_ms: int | None = None
    kind: Literal["session", "personal_key"] | None = None
    person: str | None = None
    display_name: str | None = None
    label: str | None = None
    created_by: str | None = None
    creator: str | None = None
    imported_by: str | None = None
    ancestors: list[str] = Field(default_factory=list)
    issuer: bool = False
    parent: str | None = None
    policies: list[str] | None = None
    disabled: bool = False


class TokenList(_Response):
    """A list of access tokens, sorted by name."""

    tokens: list[TokenEntry]


class Whoami(_Response):
    """The caller's name and permissions. ``name`` is null on a server without access control. The other
    fields are as in ``TokenEntry``."""

    name: str | None
    grants: list[Grant]
    expires_ms: int | None = None
    kind: Literal["session", "personal_key"] | None = None
    person: str | None = None
    display_name: str | None = None


class ShareRequest(_Request):
    """The body of ``POST /v1/shares``. It must contain either ``sha256`` or ``public``.

    - ``sha256``: the hash (in hexadecimal) of the share link's secret. The secret itself is not sent. It must be 32
      random bytes in base64url without padding (43 characters).
    - ``public``: if true, anyone can read the path, without a link.
    - ``expires_s``: the number of seconds until the share expires. Share links always expire; for a public path, expiry
      is optional.
    - ``revision``: if given, the share works only while the file still has the content that was written at this
      revision.
    - ``listing``: if false, a public share lets anyone read single files, but reveals no names. Such a share must be
      revoked before the path can be shared with listing.
    """

    path: str
    sha256: str | None = Field(default=None, pattern="^[0-9a-f]{64}$")
    public: bool = False
    expires_s: Annotated[float, Field(gt=0, le=limits.SHARE_S_MAX, allow_inf_nan=False)] | None = None
    password: str | None = Field(default=None, min_length=1, max_length=SHARE_PASSWORD_CHARACTERS_MAX, repr=False)
    revision: _FileRevision | None = None
    listing: bool | None = None

    @model_validator(mode="after")
    def _check_link_or_public(self) -> Self:
        if (self.sha256 is None) != self.public:
            raise ValueError("specify exactly one of sha256 (the hash of a share link's secret) and public = true")
        if self.public and self.password is not None:
            raise ValueError("a public path cannot have a password")
        if self.listing is False and not self.public:
            raise ValueError("only a public share can be without listing")
        return self


class ShareEntry(_Response):
    """A share: a path that can be read without an access token, either through a share link or, if the share is
    "public", directly.

    - ``expires_ms``: when the share expires; null if it never does.
    - ``maker``: the name of the client that created the share. ``ancestors`` is as in ``TokenEntry``.
    - ``password``: true if the link is protected by a password.
    - ``listing``: false if visitors can read only single files whose paths they know.
    - ``policy``: true if the share is an S3 bucket policy, which may cover only a part of ``path``.
    """

    name: str
    path: str
    type: Literal["link", "public"]
    maker: str | None
    created_ms: int
    expires_ms: int | None
    password: bool
    listing: bool = True
    policy: bool = False
    ancestors: list[str] = Field(default_factory=list)


class ShareList(_Response):
    """A list of shares, sorted by path."""

    shares: list[ShareEntry]
