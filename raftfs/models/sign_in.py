"""The JSON objects of single sign-on. The rules of ``raftfs.models`` apply to them, too."""

from typing import Annotated, Self

from pydantic import Field, model_validator

from raftfs import limits
from raftfs.models.access import Grant, TokenEntry
from raftfs.models.base import _Page, _Request, _Response, _Seconds
from raftfs.models.binding_conditions import BindingCondition

_Text = Annotated[str, Field(min_length=1, max_length=limits.JWT_BYTES_MAX)]
_Sha256 = Annotated[str, Field(pattern="^[0-9a-f]{64}$")]


class Provider(_Response):
    """An OpenID Connect identity provider that a node is configured with.

    - ``title``: the name to show to people.
    - ``client_id``, ``scopes``: the parameters of an authorization request. ``client_id`` is null if the provider only
      issues JWTs to workloads, so that people cannot sign in with it.
    - ``audiences``: a workload's JWT must be issued for one of these.
    """

    name: str
    title: str
    issuer: str
    client_id: str | None
    scopes: list[str]
    audiences: list[str]


class ProviderList(_Response):
    """The identity providers, in the order of the node's configuration."""

    providers: list[Provider]


class ProviderDetails(Provider):
    """An identity provider, with the sign-in flows that it supports.

    - ``authorization_endpoint``: the URL at which the authorization code flow starts; null if there is none.
    - ``device_flow``: true if it supports the device authorization flow.
    """

    authorization_endpoint: str | None
    device_flow: bool


class DeviceAuthorization(_Response):
    """A device authorization flow (RFC 8628) that has started.

    - ``verification_uri``, ``user_code``: the page that the person opens, and the code to enter there.
    - ``verification_uri_complete``: a URL that includes the code, if the provider offers one.
    - ``device_code``: the secret with which to poll ``POST /v1/session``, every ``interval_s`` seconds and for at most
      ``expires_s`` seconds.
    """

    device_code: str = Field(repr=False)
    user_code: str
    verification_uri: str
    verification_uri_complete: str | None
    interval_s: float
    expires_s: float


class AuthorizationCode(_Request):
    """The result of an authorization code flow: the ``code`` from the redirect, and the PKCE verifier, redirect URI and
    nonce of the authorization request."""

    code: _Text = Field(repr=False)
    code_verifier: str = Field(pattern="^[A-Za-z0-9._~-]{43,128}$", repr=False)
    redirect_uri: _Text
    nonce: _Text


class SignInRequest(_Request):
    """The body of ``POST /v1/session``. It must contain exactly one of ``authorization``, ``device_code`` and ``jwt``.

    - ``provider``: the name of the identity provider. It is optional with ``jwt``, whose issuer identifies it.
    - ``sha256``: the hash (in hexadecimal) of the session's access token, which the client generates.
    - ``s3_secret``: makes the session an S3 key with this secret of 40 letters and digits, from which the token was
      derived.
    - ``expires_s``: the session's lifetime in seconds, if it should be shorter than the cluster setting ``session_s``.
    """

    provider: str | None = None
    authorization: AuthorizationCode | None = None
    device_code: _Text | None = Field(default=None, repr=False)
    jwt: _Text | None = Field(default=None, repr=False)
    sha256: _Sha256
    s3_secret: str | None = Field(default=None, repr=False)
    expires_s: _Seconds | None = None

    @model_validator(mode="after")
    def _check_proof(self) -> Self:
        if [self.authorization, self.device_code, self.jwt].count(None) != 2:
            raise ValueError("specify exactly one of authorization, device_code and jwt")
        if self.provider is None and self.jwt is None:
            raise ValueError("authorization and device_code require provider")
        return self


class Credential(TokenEntry):
    """A new session or personal key. ``secret`` is its access token or, for an S3 key, its secret key; the access key
    ID is then ``name``. The client generates the secret, and it cannot be shown again."""

    secret: str = Field(repr=False)


class RejectedSignIn(_Response):
    """A sign-in that ``node`` rejected, with the code and the text of the error.

    - ``provider``: null if it could not be determined.
    - ``person``, ``display_name``, ``claims``: set only if the provider has confirmed the identity. ``claims`` has the
      values of each claim, under the name by which a binding selects it.
    - ``truncated``: true if values were left out because of their size.
    """

    time_ms: int
    node: str
    provider: str | None
    error: str
    reason: str
    person: str | None = None
    display_name: str | None = None
    claims: dict[str, list[str]] = Field(default_factory=dict)
    truncated: bool = False


class RejectedSignInList(_Page[RejectedSignIn]):
    """The latest rejected sign-ins, oldest first. ``unreachable``: the members whose rejections are missing."""

    __items_field__ = "rejections"
    rejections: list[RejectedSignIn]
    unreachable: list[str]


class PersonalKeyRequest(_Request):
    """The body of ``POST /v1/keys``.

    - ``label``: the start of the key's name: up to 50 letters, digits and ``._@-``.
    - ``grants``: the key's permissions, which the session must have. If omitted, the key gets those of the session.
    - ``sha256``, ``s3_secret``: as in ``SignInRequest``.
    - ``expires_s``: the key's lifetime in seconds. In any case, it expires once its owner has not signed in for the
      cluster setting ``personal_key_s``.
    """

    label: str
    grants: list[Grant] | None = Field(default=None, min_length=1, max_length=limits.TOKEN_GRANTS_MAX)
    sha256: _Sha256
    s3_secret: str | None = Field(default=None, repr=False)
    expires_s: _Seconds | None = None


class BindingRequest(_Request):
    """The body of ``PUT /v1/bindings/{name}``. The binding gives ``grants`` to everyone whose claims at ``provider``
    meet all of its conditions.

    - ``claim``, ``value``: the short form of a condition with a value.
    - ``conditions``: other conditions, in addition to the short form or instead of it.
    - ``trust_claims``: allow names and addresses that people can edit at some providers, such as ``upn``. The claims
      ``email``, ``name`` and ``preferred_username`` can never be used.
    """

    provider: str
    claim: str | None = None
    value: str | None = None
    conditions: list[BindingCondition] | None = Field(default=None, max_length=limits.BINDING_CONDITIONS_MAX)
    grants: list[Grant] = Field(min_length=1, max_length=limits.TOKEN_GRANTS_MAX)
    trust_claims: bool | None = None


class Binding(_Response):
    """A binding, which maps the claims of an identity provider to permissions.

    - ``conditions``: all of them must hold.
    - ``claim``, ``value``: the condition, if there is only one and it has a value. Otherwise both are empty.
    - ``warnings``: why the binding probably matches nobody, or more than was intended.
    - ``creator``, ``imported_by``, ``ancestors``: as in ``TokenEntry``.
    """

    name: str
    provider: str
    claim: str
    value: str
    conditions: list[BindingCondition]
    grants: list[Grant]
    warnings: list[str] = Field(default_factory=list)
    creator: str | None = None
    imported_by: str | None = None
    ancestors: list[str] = Field(default_factory=list)


class BindingList(_Response):
    """A list of bindings, sorted by name."""

    bindings: list[Binding]
