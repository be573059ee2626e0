"""The JSON objects that describe a cluster's configuration without numbers that are local to it.

Unlike other responses, they reject unknown fields: a later release may use one to restrict a permission. Fields with
their default value are not encoded, so an earlier release can read every record that uses nothing new.
"""

from typing import Annotated, Any, Final, Literal, Self, get_args

from pydantic import ConfigDict, Field, model_validator

from raftfs import limits
from raftfs.common.buckets import ObjectOwnership, VersioningStatus
from raftfs.common.net.tokens import public_share_name, share_name
from raftfs.models.access import Grant
from raftfs.models.base import _Request, _Response
from raftfs.models.binding_conditions import BindingCondition
from raftfs.models.buckets import CorsRule, NotificationRule, PublicAccessBlock
from raftfs.models.files import RetentionMode
from raftfs.models.lifecycle import LifecycleRule

Section = Literal[
    "settings",
    "cors_origins",
    "buckets",
    "locks",
    "history_policies",
    "rules",
    "bindings",
    "access_policies",
    "tokens",
    "links",
    "public_shares",
    "snapshots",
    "quotas",
]
"""The parts of a ``Configuration``. A section can depend on earlier ones."""
SECTIONS: Final[tuple[Section, ...]] = get_args(Section)
SECRET_SECTIONS: Final[tuple[Section, ...]] = ("tokens", "links")
ADMIN_SECTIONS: Final[tuple[Section, ...]] = ("bindings", "access_policies", *SECRET_SECTIONS)
"""The sections that only administrators may read, and that a backup therefore gets in encrypted form."""
SITE_SETTINGS: Final = frozenset({"encrypted_storage"})
"""The cluster settings that are never copied, because they describe machines that the copy does not run on."""

_Digest = Annotated[str, Field(pattern="^[0-9a-f]{64}$")]
_TimeMs = Annotated[int, Field(ge=0, le=limits.CLOCK_MS_MAX)]
_Count = Annotated[int, Field(ge=0, le=limits.FOLLOWED_REVISIONS_MAX)]


class _Record(_Request):
    model_config = ConfigDict(frozen=True, hide_input_in_errors=True)


class PathRecord(_Record):
    """The base of the records that apply to a ``path`` and everything below it."""

    path: str

    @property
    def key(self) -> str:
        """Identifies the record within its section."""
        return self.path


class NamedRecord(_Record):
    """The base of the records that apply to the whole cluster."""

    name: str

    @property
    def key(self) -> str:
        """Identifies the record within its section."""
        return self.name


class OwnerRecord(_Record):
    """Who created an object: the ``token`` with this name, unless it no longer exists. The object counts against the
    fair share of the token named ``account``, or of the person whose identity has the digest ``person``."""

    token: str | None = None
    account: str | None = None
    person: str | None = Field(default=None, pattern="^[0-7][0-9a-f]{15}$")


class AncestorRecord(_Record):
    """One who created a credential, directly or through others. ``id`` is as in ``TokenEntry.ancestors``.
    ``requests_per_s``: its rate limit, which the credential shares."""

    id: str
    requests_per_s: _Count = 0


class PersonRecord(_Record):
    """The person with this ``subject`` at the identity provider ``provider``. ``name`` is only for display."""

    provider: str
    subject: str
    name: str = ""


class AuthorRecord(_Record):
    """Who set a lifecycle rule. The fields are as in ``Author``."""

    type: str
    name: str
    provider: str = ""
    subject: str = ""


class BucketRecord(PathRecord):
    """A top-level directory with its S3 settings. A setting is null if it is not configured."""

    versioning: VersioningStatus | None = None
    cors: list[CorsRule] | None = None
    tags: dict[str, str] | None = None
    notifications: list[NotificationRule] | None = None
    ownership: ObjectOwnership | None = None
    public_access_block: PublicAccessBlock | None = None
    expendable_history: bool | None = None


class LockRecord(PathRecord):
    """A directory with object lock. ``mode`` and either ``days`` or ``years`` are its default retention, if any."""

    mode: RetentionMode | None = None
    days: int | None = None
    years: int | None = None


class HistoryPolicyRecord(PathRecord):
    """A history policy, whose directory need not exist. ``ended_ms``: when its bucket was deleted, if it was."""

    age_s: _Count | None = None
    versions: _Count | None = None
    ended_ms: _TimeMs | None = None


class RulesRecord(PathRecord):
    """The lifecycle rules of a directory. ``authors``: who set them, by rule id. ``paused``: they delete nothing."""

    rules: list[LifecycleRule] = Field(min_length=1, max_length=limits.LIFECYCLE_RULES_MAX)
    authors: dict[str, AuthorRecord] = Field(default_factory=dict)
    paused: bool = False


class QuotaRecord(PathRecord):
    """The quota of a directory. The fields are as in ``Quota``."""

    files_max: _Count | None = None
    bytes_max: _Count | None = None
    counts_kept: bool = True
    owner: OwnerRecord | None = None


class BindingRecord(NamedRecord):
    """A binding of single sign-on. It has either a ``claim`` and a ``value``, or ``conditions``; see ``Binding``."""

    provider: str
    claim: str
    value: str
    conditions: list[BindingCondition] = Field(default_factory=list, max_length=limits.BINDING_CONDITIONS_MAX)
    grants: list[Grant]
    created_ms: _TimeMs | None = None
    ancestors: list[AncestorRecord] = Field(default_factory=list)


class AccessPolicyRecord(NamedRecord):
    """An access policy. The fields are as in ``AccessPolicy``. A copy keeps the ``grants`` and ``denials``, whatever
    its release. A release without denials rejects a record that has any."""

    document: str
    grants: list[Grant]
    denials: list[Grant] | None = None


class AccountDetailsRecord(_Record):
    """The texts of a ``ServiceAccount``. Its ``policy`` is empty if it has none."""

    policy: str = ""
    label: str = ""
    description: str = ""


class PersonalKeyRecord(_Record):
    """What makes a token a personal key: its ``person``, the names of the ``bindings`` that justify its grants, and the
    ``lifetime_ms`` that no sign-in extends, if any."""

    person: PersonRecord
    bindings: list[str]
    lifetime_ms: _TimeMs | None = None


class TokenRecord(NamedRecord):
    """An access token, S3 key or personal key. Without ``sha256``, the permissions of a client certificate.
    ``creator``: the person who created an ordinary token, directly or through other tokens. A dependent key has
    no ``grants``, but those of the token named ``parent``, as far as its ``restriction`` includes them. It is imported
    only where the parent has the ``parent_grants``, and a user only where its ``policies`` add up to its ``grants``.
    """

    grants: list[Grant]
    sha256: _Digest | None = Field(default=None, repr=False)
    s3_secret: str | None = Field(default=None, repr=False)
    created_ms: _TimeMs | None = None
    expires_ms: _TimeMs | None = None
    last_used_ms: _TimeMs | None = None
    requests_per_s: _Count = 0
    creator: PersonRecord | None = None
    personal_key: PersonalKeyRecord | None = None
    owner: OwnerRecord | None = None
    ancestors: list[AncestorRecord] = Field(default_factory=list)
    issuer: bool = False
    parent: str | None = None
    restriction: list[Grant] | None = None
    policies: list[str] | None = None
    disabled: bool = False
    details: AccountDetailsRecord | None = None
    parent_grants: list[Grant] | None = None


class SharedVersion(_Record):
    """The contents of a file to which a share is limited. The share ends when the file has other contents."""

    modified_ms: _TimeMs
    size: _Count


class _ShareRecord(PathRecord):
    maker: str = ""
    created_ms: _TimeMs | None = None
    expires_ms: _TimeMs | None = None
    version: SharedVersion | None = None
    owner: OwnerRecord | None = None
    ancestors: list[AncestorRecord] = Field(default_factory=list)


class LinkRecord(_ShareRecord):
    """A share link: the digest of its secret, and the hash of its ``password`` if it has one."""

    sha256: _Digest = Field(repr=False)
    password: _Digest | None = Field(default=None, repr=False)

    @property
    def key(self) -> str:
        return self.share_name

    @property
    def share_name(self) -> str:
        return share_name(bytes.fromhex(self.sha256))


class PublicShareRecord(_ShareRecord):
    """A path that anyone can read or, with the JSON text of a ``policy``, an S3 bucket policy.

    - ``listing``: false if visitors can read only files whose paths they know. A policy decides that itself.
    - ``suspended``: a public access block keeps it from taking effect. It is imported only where that is so, too.
    """

    listing: bool = True
    policy: str | None = None
    suspended: bool = False

    @property
    def key(self) -> str:
        return self.path if self.policy is None else f"policy of {self.path}"

    @property
    def share_name(self) -> str:
        name = public_share_name(self.path)
        return name if self.policy is None else f"policy-{name}"


class SnapshotRecord(NamedRecord):
    """A snapshot of the tree at the ``revision`` of the described cluster. The fields are as in ``SnapshotEntry``."""

    revision: _Count
    created_ms: _TimeMs
    expires_ms: _TimeMs | None = None
    locked: bool = False
    scheduled: bool = False
    owner: OwnerRecord | None = None


class Counters(_Record):
    """The highest revision and the highest fencing token that a cluster is known to have used."""

    revision: _Count = 0
    fencing_token: _Count = 0


class Configuration(_Record):
    """A cluster's configuration, or a part of it. A null section is not described, whereas an empty one says that there
    is nothing. ``incomplete``: the sections that lack records which could not be read. ``is_partial``: true only in
    the backups that earlier releases made of a cluster without this export."""

    settings: dict[str, int] | None = None
    cors_origins: list[str] | None = None
    buckets: list[BucketRecord] | None = None
    locks: list[LockRecord] | None = None
    history_policies: list[HistoryPolicyRecord] | None = None
    rules: list[RulesRecord] | None = None
    bindings: list[BindingRecord] | None = None
    access_policies: list[AccessPolicyRecord] | None = None
    tokens: list[TokenRecord] | None = None
    links: list[LinkRecord] | None = None
    public_shares: list[PublicShareRecord] | None = None
    snapshots: list[SnapshotRecord] | None = None
    quotas: list[QuotaRecord] | None = None
    counters: Counters | None = None
    incomplete: list[Section] = Field(default_factory=list)
    is_partial: bool = False


class ConfigurationPage(_Response):
    """One page of a cluster's configuration, from one consistent read.

    - ``configuration``: a ``Configuration``, whose last section may continue on the next page.
    - ``withheld``: the number of records in each section that needs ``admin:/`` and is not exported.
    - ``malformed``: the settings of buckets that are left out because their stored values are invalid.
    - ``expendable_history``: that field of the buckets, by path. It is not part of their records.
    - ``stamp``: identifies the time of the read. ``unchanged``: nothing has changed since the stamp in the request.
    - ``next``: the ``cursor`` parameter for the next page, if there is one.
    """

    configuration: dict[str, Any] = Field(repr=False)
    withheld: dict[str, int] = Field(default_factory=dict)
    malformed: list[str] = Field(default_factory=list)
    expendable_history: dict[str, bool] = Field(default_factory=dict)
    stamp: str
    unchanged: bool = False
    next: str | None

    def joined_configuration(self) -> dict[str, Any]:
        """Return ``configuration`` with all fields of its buckets."""
        if not self.expendable_history:
            return self.configuration
        records = [
            {**record, "expendable_history": self.expendable_history.get(record["path"])}
            for record in self.configuration["buckets"]
        ]
        return {**self.configuration, "buckets": records}


class SealedSecrets(_Response):
    """The bindings, access policies, credentials and share links of a cluster, encrypted.

    - ``recipients``: the age public keys whose private keys can decrypt them. If there are none, there is no data.
    - ``counts``: the number of records in each section.
    - ``data``: a ``Configuration`` as JSON, encrypted in the age format, in Base64.
    """

    recipients: list[str]
    counts: dict[str, int]
    data: str


class ImportRequest(_Record):
    """The body of ``POST /v1/configuration``: exactly one record, under the name of its section. The ``revision`` of a
    snapshot is one of the cluster that receives it."""

    history_policies: HistoryPolicyRecord | None = None
    rules: RulesRecord | None = None
    bindings: BindingRecord | None = None
    access_policies: AccessPolicyRecord | None = None
    tokens: TokenRecord | None = None
    links: LinkRecord | None = None
    public_shares: PublicShareRecord | None = None
    snapshots: SnapshotRecord | None = None
    quotas: QuotaRecord | None = None

    @model_validator(mode="after")
    def _check_count(self) -> Self:
        if sum(record is not None for _, record in self) != 1:
            raise ValueError("the request must contain exactly one record")
        return self
