"""Commands that grant access without a token: shares and bucket policies."""

from typing import Annotated

from raftfs.common.redaction import RedactedFields
from raftfs.server.state.command_properties import Added, BaseCommand, Changes, Space, Standby, Weight, declare
from raftfs.server.state.commands.access import Ancestor
from raftfs.server.state.standby_markers import _ReplicationRecord


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=4)
class ShareCreate(RedactedFields, BaseCommand, frozen=True, tag="ShareCreate"):
    """Create a share: anyone with its link can read ``path`` and its subtree without a token.

    ``digest``: the SHA-256 digest of the link's secret (32 bytes), or None for a public share, which needs no link and
    replaces any earlier public share of the path. ``password``: the hash of an additional password (32 bytes).
    ``expires_ms``: the lifetime, capped at the expiry of the client's token. ``creator``: the client's name.
    ``revision``: the share is valid only while the file has the contents written at this revision. Creating an
    identical share again changes nothing. ``lists``: if False, a public share exposes single files only, and must be
    revoked before one that lists can take its place.
    """

    name: str
    path: str
    digest: bytes | None = None
    password: bytes | None = None
    expires_ms: int | None = None
    creator: str = ""
    revision: int | None = None
    lists: Annotated[bool, Added(5, always_encoded=True)] = True


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=4)
class ShareRevoke(BaseCommand, frozen=True, tag="ShareRevoke"):
    name: str


class BucketPolicy(_ReplicationRecord, frozen=True):
    """A bucket policy: its JSON text, and the patterns that it was reduced to (see ``models.bucket_policy``).
    ``writable``: pairs of an action and a pattern; see ``access.anonymous_writers``."""

    document: str
    readable: list[str]
    listable: list[str]
    writable: Annotated[list[tuple[str, str]], Added(6)] = []


@declare(Weight.LIGHT, Space.NONE, Changes.CONFIGURATION, Standby.ACCEPTS, since=5)
class SetBucketPolicy(BaseCommand, frozen=True, tag="SetPolicy"):
    """Replace the policy of the directory at ``path``, which is stored as a public share called ``name``. None deletes
    it, and also revokes the shares of ``shares.find_bucket_policy_shares``. Before format 10, a new policy did too."""

    name: str
    path: str
    policy: BucketPolicy | None = None
    creator: str = ""


class Share(RedactedFields, _ReplicationRecord, frozen=True):
    """A stored share. The fields are as in ShareCreate and SetBucketPolicy. Ids are never reused. ``is_of_file``: the
    path was a file when it was shared."""

    id: int
    name: str
    path: str
    digest: bytes | None
    password: bytes | None
    creator: str
    created_ms: int
    expires_at_ms: int | None
    revision: int | None
    lists: bool = True
    policy: BucketPolicy | None = None
    lineage: list[Ancestor] = []
    is_of_file: bool = False
