"""Commands for tokens, bindings, sessions, users and their policies, and the stored credentials."""

from typing import Annotated

from raftfs.common.redaction import Redacted, RedactedFields
from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.standby_markers import _ReplicationRecord


class Grant(_ReplicationRecord, frozen=True):
    """A token's role for ``prefix`` and its subtree: "reader", "writer" or "admin", each including the earlier ones.
    Since format 6, ``role`` can also be a list of actions; see ``raftfs.common.permissions``."""

    role: str
    prefix: str


class Ancestor(_ReplicationRecord, frozen=True):
    """One who created a credential, directly or through others. ``id`` is as in ``raftfs.models.Author``.
    ``requests_per_s``: its rate limit, which the credential shares; 0: none. ``is_importer``: it only brought the
    credential into this cluster."""

    id: str
    requests_per_s: int = 0
    is_importer: bool = False


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=1)
class TokenCreate(RedactedFields, BaseCommand, frozen=True, tag="TokenCreate"):
    """Create a token with these ``grants``. Creating an identical token again changes nothing.

    ``digest``: the token's SHA-256 digest (32 bytes), or None if clients instead present a certificate with the common
    name ``name``. ``expires_ms``: the lifetime. ``requests_per_s``: the rate limit on each node; 0: unlimited.
    ``s3_secret``: the secret key with which S3 clients sign requests; ``name`` is their access key.
    ``is_secret_chosen``: a user chose that secret, and the token is derived from both. ``replace``: revoke a different
    token with this name in the same step. ``is_issuer``: the tokens that it creates may outlive it and exceed its rate
    limit; see ``access.lineage``. ``is_rotation``: with ``replace``, only the secret may differ, and the token keeps
    its service accounts; see ``access.tokens.hand_over``.
    """

    name: str
    grants: list[Grant]
    digest: bytes | None = None
    expires_ms: int | None = None
    requests_per_s: int = 0
    s3_secret: Annotated[str | None, Added(2, always_encoded=True)] = None
    is_secret_chosen: Annotated[bool, Added(5, always_encoded=True)] = False
    replace: Annotated[bool, Added(5, always_encoded=True)] = False
    is_issuer: Annotated[bool, Added(6)] = False
    is_rotation: Annotated[bool, Added(7)] = False


@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.ACCEPTS, since=5)
class RecordTokenUse(BaseCommand, frozen=True, tag="RecordTokenUse"):
    """Record when tokens were last used. ``uses``: pairs of a token's id and a time. Unknown ids are ignored."""

    uses: list[tuple[int, int]]


@declare(Weight.MODERATE, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=1)
class TokenRevoke(BaseCommand, frozen=True, tag="TokenRevoke"):
    """Revoke the token or client certificate entry with this name, and its links. ``shares``: also its public shares.
    ``descendants``: also revoke all credentials that have an ancestor with this name."""

    name: str
    shares: Annotated[bool, Added(5, always_encoded=True)] = False
    descendants: Annotated[bool, Added(6)] = False


class Person(_ReplicationRecord, frozen=True):
    """A user or workload that signed in, identified by ``provider`` and ``subject`` (the JWT's ``sub``). ``name`` is
    for display only, and may be empty."""

    provider: str
    subject: str
    name: str = ""

    def is_same(self, other: Person | None) -> bool:
        return other is not None and (self.provider, self.subject) == (other.provider, other.subject)


class ClaimCondition(_ReplicationRecord, frozen=True):
    """Holds if the ``claim``, or one of its elements, equals ``text`` or, with ``is_prefix``, starts with it."""

    claim: str
    text: str
    is_prefix: bool = False


@declare(Weight.MODERATE, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class SetBinding(BaseCommand, frozen=True, tag="SetBinding"):
    """Give ``grants`` to everyone whose ``claim`` at ``provider`` is or contains ``value``. An identical binding stays
    as it is. ``replace``: first delete a different binding with this name.

    ``conditions``: all of these must hold instead. ``claim`` and ``value`` are then empty, so that code which knows
    only those two cannot mistake the binding for a wider one.
    """

    name: str
    provider: str
    claim: str
    value: str
    grants: list[Grant]
    replace: bool = False
    conditions: Annotated[list[ClaimCondition], Added(6, always_encoded=True)] = []


@declare(Weight.MODERATE, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class DeleteBinding(BaseCommand, frozen=True, tag="DeleteBinding"):
    """Delete a binding, and revoke the sessions and personal keys that came from it."""

    name: str


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class SignIn(RedactedFields, BaseCommand, frozen=True, tag="SignIn"):
    """Create a session, named after its ``digest``, with the grants of the ``bindings`` that have these numbers.
    Extend the person's keys, or revoke those that exceed the grants. The session lasts ``session_s``, or ``expires_ms``
    if that is shorter. Yields PRECONDITION_FAILED for an outdated number, and FORBIDDEN without bindings.

    ``is_workload``: the caller presented a JWT that it already had. This leaves keys alone, and creates none later.
    ``undecided``: the bindings on claims that are unknown. The keys that depend on them are left alone.
    """

    person: Person
    bindings: list[int]
    digest: bytes
    s3_secret: str | None = None
    expires_ms: int | None = None
    is_workload: bool = False
    undecided: Annotated[list[int], Added(6, always_encoded=True)] = []


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class CreatePersonalKey(RedactedFields, BaseCommand, frozen=True, tag="CreatePersonalKey"):
    """Create a key for the person whose session sends the command. ``grants`` must be within those of the session; []
    stands for all of them. ``expires_ms``: a lifetime that no sign-in extends. The rest is as in TokenCreate."""

    name: str
    grants: list[Grant]
    digest: bytes
    s3_secret: str | None = None
    expires_ms: int | None = None


class AccountDetails(_ReplicationRecord, frozen=True):
    """Texts about a service account. ``policy``: the IAM document from which its restriction was translated, or ""."""

    policy: str = ""
    label: str = ""
    description: str = ""


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class CreateDependentKey(RedactedFields, BaseCommand, frozen=True, tag="CreateDependentKey"):
    """Create an S3 key that ends with the token named ``parent`` ("": the caller's). It has those of the parent's
    current grants that ``restriction`` includes (None: all). The rest is as in TokenCreate; see ``access.dependents``.
    """

    name: str
    digest: bytes
    s3_secret: str
    parent: str = ""
    restriction: list[Grant] | None = None
    expires_ms: int | None = None
    is_temporary: bool = False
    details: AccountDetails | None = None


class AccessPolicy(_ReplicationRecord, frozen=True, omit_defaults=True):
    """A named policy: an IAM ``document``, and the rules to which it was translated (see
    ``raftfs.common.policy_rules``). Without ``denials``, it is encoded as in format 6."""

    name: str
    document: str
    grants: list[Grant]
    denials: list[Grant] = []


class ChosenSecret(Redacted, _ReplicationRecord, frozen=True):
    """The secret of an S3 key, and the SHA-256 digest of the token that is derived from it and the key's name."""

    text: str
    digest: bytes


@declare(Weight.MODERATE, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class SetAccessPolicy(BaseCommand, frozen=True, tag="SetAccessPolicy"):
    """Create or replace a policy, which changes the grants of its users; see ``access.users``."""

    policy: AccessPolicy


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class DeleteAccessPolicy(BaseCommand, frozen=True, tag="DeleteAccessPolicy"):
    """Delete a policy. Yields IN_USE while it is attached to a user."""

    name: str


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class SetUser(BaseCommand, frozen=True, tag="SetUser"):
    """Change a user or, with ``secret``, create it. Fields that are None change nothing. ``attach`` and then ``detach``
    apply to its ``policies``. ``built_in``: policies to store if the user needs them and they do not exist."""

    name: str
    secret: ChosenSecret | None = None
    is_enabled: bool | None = None
    policies: list[str] | None = None
    attach: list[str] = []
    detach: list[str] = []
    built_in: list[AccessPolicy] = []


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=6)
class UpdateServiceAccount(BaseCommand, frozen=True, tag="UpdateServiceAccount"):
    """Change a permanent dependent key. Fields that are None change nothing, but ``restriction`` is set whenever
    ``policy`` is."""

    name: str
    secret: ChosenSecret | None = None
    is_enabled: bool | None = None
    policy: str | None = None
    restriction: list[Grant] | None = None
    label: str | None = None
    description: str | None = None


@declare(Weight.MODERATE, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class RevokePerson(BaseCommand, frozen=True, tag="RevokePerson"):
    """Revoke a person's sessions and personal keys with their links and, on request, the public shares and ordinary
    tokens that they created. ``descendants``: both of these, and all else that descends from the person."""

    provider: str
    subject: str
    shares: bool = False
    created_tokens: bool = False
    descendants: Annotated[bool, Added(6)] = False


class Token(_ReplicationRecord, frozen=True):
    """A stored token or client certificate entry. The fields are as in TokenCreate. Ids are never reused.

    ``person``: the owner of a session or personal key. ``lifetime_ms``: a personal key's own limit, if any.
    ``creator``: the person who created an ordinary token, directly or through other tokens.
    ``lineage``: its ancestors, with its creator last. ``parent``: for a dependent key, the id of the token from which
    its ``grants`` are derived, as in CreateDependentKey. ``policies``: for a user, the sorted names of the policies
    from which they are derived.
    """

    id: int
    name: str
    grants: list[Grant]
    digest: bytes | None
    created_ms: int
    expires_at_ms: int | None
    requests_per_s: int
    person: Person | None = None
    is_session: bool = False
    is_workload: bool = False
    lifetime_ms: int | None = None
    creator: Person | None = None
    lineage: list[Ancestor] = []
    is_issuer: bool = False
    parent: int = 0
    parent_name: str = ""
    restriction: list[Grant] | None = None
    is_temporary: bool = False
    policies: list[str] | None = None
    is_disabled: bool = False
    details: AccountDetails | None = None

    @property
    def is_ordinary(self) -> bool:
        """Whether TokenCreate makes such a token: it is no user, dependent key, session or personal key."""
        return self.policies is None and self.parent == 0 and self.person is None

    @property
    def is_service_account(self) -> bool:
        return self.parent != 0 and not self.is_temporary

    @property
    def has_changing_grants(self) -> bool:
        """Whether the grants, digest or validity can change in other ways than by revocation and expiry."""
        return self.parent != 0 or self.policies is not None


class Binding(_ReplicationRecord, frozen=True):
    """A stored binding. The fields are as in SetBinding. Numbers are never reused."""

    number: int
    name: str
    provider: str
    claim: str
    value: str
    created_ms: int
    grants: list[Grant]
    conditions: list[ClaimCondition] = []

    @property
    def all_conditions(self) -> list[ClaimCondition]:
        """Never empty."""
        return self.conditions or [ClaimCondition(self.claim, self.value)]

    lineage: list[Ancestor] = []
