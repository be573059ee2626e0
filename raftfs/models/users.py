"""The JSON objects of access policies, users and service accounts."""

from pydantic import ConfigDict, Field

from raftfs.models.access import Grant
from raftfs.models.base import _Request, _Response, _Seconds


class _SecretRequest(_Request):
    model_config = ConfigDict(hide_input_in_errors=True)


class AccessPolicyRequest(_Request):
    """The body of ``PUT /v1/access-policies/{name}``. ``document``: the JSON text of an IAM policy."""

    document: str


class AccessPolicy(_Response):
    """A named IAM policy: its ``document`` as it was given, and the ``grants`` to which it translates.

    - ``denials``: the actions that its users do not get from any policy. In these and in the ``grants``,
      ``${aws:username}`` stands for the user's name.
    - ``warnings``: where it allows less than the document says.
    """

    name: str
    document: str
    grants: list[Grant]
    denials: list[Grant] = Field(default_factory=list)
    warnings: list[str] = Field(default_factory=list)


class AccessPolicyList(_Response):
    """The access policies, including the built-in ones, sorted by name."""

    policies: list[AccessPolicy]


class UserRequest(_SecretRequest):
    """The body of ``PUT /v1/users/{name}``. Null fields stay as they are. A new user needs a ``secret``, of 8 to 128
    printable ASCII characters. ``policies``: the names of all access policies that the user is to have."""

    secret: str | None = Field(default=None, repr=False)
    enabled: bool | None = None
    policies: list[str] | None = None


class AttachmentRequest(_Request):
    """The body of ``POST /v1/users/{name}/policies``: the names of the access policies to attach and to detach."""

    attach: list[str] = Field(default_factory=list)
    detach: list[str] = Field(default_factory=list)


class AttachmentResult(_Response):
    """The names of the access policies that the request attached or detached. Empty if there was nothing to do."""

    changed: list[str]


class User(_Response):
    """An S3 key with the ID ``name``, whose ``grants`` are those of its ``policies``."""

    name: str
    enabled: bool
    policies: list[str]
    grants: list[Grant]
    created_ms: int


class UserList(_Response):
    """The users, sorted by name."""

    users: list[User]


class ServiceAccountRequest(_SecretRequest):
    """The body of ``POST /v1/service-accounts``.

    - ``name``, ``secret``: the ID and the secret of the new S3 key.
    - ``parent``: the user or other token on which it depends. The default is the caller.
    - ``policy``: the JSON text of an IAM policy that restricts it. Without one, it has its parent's permissions.
    - ``label``, ``description``: free text, for people.
    """

    name: str
    secret: str = Field(repr=False)
    parent: str | None = None
    policy: str | None = None
    label: str = ""
    description: str = ""
    expires_s: _Seconds | None = None


class ServiceAccountPatch(_SecretRequest):
    """The body of ``PATCH /v1/service-accounts/{name}``. Null fields stay as they are. An empty ``policy`` removes the
    account's own policy."""

    secret: str | None = Field(default=None, repr=False)
    policy: str | None = None
    enabled: bool | None = None
    label: str | None = None
    description: str | None = None


class ServiceAccount(_Response):
    """An S3 key that depends on a ``parent``. Its ``grants`` are what both the parent and its own ``policy``, if it has
    one, currently allow. It is revoked with its parent. ``warnings`` say where the policy allows less than its text;
    lists of service accounts omit them."""

    name: str
    parent: str
    enabled: bool
    policy: str | None
    grants: list[Grant]
    label: str
    description: str
    created_ms: int
    expires_ms: int | None
    warnings: list[str] = Field(default_factory=list)


class ServiceAccountList(_Response):
    """The service accounts, sorted by name."""

    service_accounts: list[ServiceAccount]
