"""Shows a bucket's public shares to MinIO's clients as statements of its policy, which are never stored.

MinIO has no ACLs or shares, so its clients take the policy for all anonymous access. ``mc anonymous`` edits it by
writing back what it has read. Each shown statement therefore names its share as a second principal. ``mc`` still
understands the statement, but merges no other into it, and no server accepts it as part of a policy.

The policy's own statements are marked likewise while shares are shown. Whatever ``mc`` grants then follows the shown
statements, even if the policy had it already, which tells a repeated grant from a removal that has matched nothing.
"""

import json
from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from raftfs.common import paths
from raftfs.models.bucket_policy import ARN, GET, LIST, list_statements, load_statements
from raftfs.models.public_access import PublicSource

_SID: Final = "RaftfsPublicShare"
_PRINCIPAL_PREFIX: Final = "raftfs:share:"
_OWN_PRINCIPAL: Final = "raftfs:policy"


class WrittenPolicy(NamedTuple):
    """A policy as a client has written it. ``document`` lacks the statements of shares; None if it had no others.
    ``shown``: those statements. ``ends_with_shown``: nothing was added after them."""

    document: str | None
    shown: list[dict[str, Any]]
    ends_with_shown: bool

    def keeps(self, share: PublicSource, bucket: str) -> bool:
        """Return True if the statement that lets anyone read the share's objects is still whole."""
        wanted = set(_object_resources(share, bucket))
        return any(
            _share_name(statement) == share.name and wanted <= set(_as_strings(statement.get("Resource")))
            for statement in self.shown
        )


def covers_bucket(share: PublicSource, bucket: str) -> bool:
    return share.path in (paths.ROOT, f"/{bucket}")


def object_patterns(share: PublicSource, bucket: str) -> list[str]:
    if covers_bucket(share, bucket):
        return ["*"]
    key = share.path.removeprefix(f"/{bucket}/")
    return [key, f"{key}/*"]


def show_shares(document: str | None, bucket: str, shares: Sequence[PublicSource]) -> str | None:
    """Return the document with statements for the shares. Those of the whole bucket are what ``mc`` calls download."""
    if not shares:
        return document
    policy = {"Version": "2012-10-17", "Statement": []} if document is None else json.loads(document)
    statements = [one | {"Principal": {"AWS": ["*", _OWN_PRINCIPAL]}} for one in list_statements(policy)]
    for share in shares:
        everyone = {"Sid": _SID, "Effect": "Allow", "Principal": {"AWS": ["*", f"{_PRINCIPAL_PREFIX}{share.name}"]}}
        statements.append(everyone | {"Action": [GET], "Resource": _object_resources(share, bucket)})
        if share.listing and covers_bucket(share, bucket):
            statements.append(everyone | {"Action": ["s3:GetBucketLocation", LIST], "Resource": [ARN + bucket]})
    return _encode(policy | {"Statement": statements})


def split_written(document: str) -> WrittenPolicy:
    """Separate the statements of shares from the policy's own. Raises MalformedPolicy."""
    statements = load_statements(document)
    shown = [one for one in statements if _share_name(one) is not None]
    own = [_without_mark(one) for one in statements if _share_name(one) is None]
    if own == statements:
        return WrittenPolicy(document, [], False)
    stored = _encode(json.loads(document) | {"Statement": own}) if own else None
    return WrittenPolicy(stored, shown, _share_name(statements[-1]) is not None)


def _object_resources(share: PublicSource, bucket: str) -> list[str]:
    return [f"{ARN}{bucket}/{pattern}" for pattern in object_patterns(share, bucket)]


def _without_mark(statement: Any) -> Any:
    if sorted(_principals(statement)) != ["*", _OWN_PRINCIPAL]:
        return statement
    return statement | {"Principal": {"AWS": ["*"]}}


def _share_name(statement: Any) -> str | None:
    for name in _principals(statement):
        if name.startswith(_PRINCIPAL_PREFIX):
            return name.removeprefix(_PRINCIPAL_PREFIX)
    return None


def _principals(statement: Any) -> list[str]:
    principal = statement.get("Principal") if isinstance(statement, dict) else None
    return _as_strings(principal.get("AWS") if isinstance(principal, dict) else None)


def _as_strings(value: Any) -> list[str]:
    values = value if isinstance(value, list) else [value]
    return [one for one in values if isinstance(one, str)]


def _encode(policy: dict[str, Any]) -> str:
    return json.dumps(policy, ensure_ascii=False, separators=(",", ":"))
