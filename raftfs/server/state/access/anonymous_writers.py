"""The clients that write without credentials, because a bucket policy allows it (docs/design/security.md).

They act with a token that is not stored. Its id is derived from the id of the policy's share, which is never reused,
so its grants never change. It is valid while that share exists, the cluster allows anonymous writes, and the bucket's
public access block does not suspend the policy. Whatever checks a token therefore checks all of these, in log order.
"""

import sqlite3
from typing import Final

from raftfs.common import permissions
from raftfs.server.state.access.bucket_restrictions import load_restrictions
from raftfs.server.state.access.shares import load_share
from raftfs.server.state.commands import Author, Grant, Share, Token

ANONYMOUS_AUTHOR: Final = Author("system", "anonymous")
NOT_ALLOWED: Final = (
    "this cluster does not allow anonymous writes: an administrator can allow them with "
    "`raftfs cluster settings allow_anonymous_writes=1`"
)
_FIRST_TOKEN: Final = 1 << 62  # above the id of any stored token


def token_of(share: Share) -> int:
    return _FIRST_TOKEN + share.id


def is_anonymous(token: int) -> bool:
    return token >= _FIRST_TOKEN


def are_writes_allowed(db: sqlite3.Connection) -> bool:
    return db.execute("SELECT 1 FROM setting WHERE name = 'allow_anonymous_writes' AND value").fetchone() is not None


def load_anonymous_token(db: sqlite3.Connection, token: int) -> Token | None:
    """Return the token of a policy's anonymous writers; None unless the policy is in effect, or has only expired.

    Grants cannot express a pattern such as ``in*``, so these cover its whole directory. ``exact_grants`` narrows them.
    """
    share = load_share(db, token - _FIRST_TOKEN)
    if share is None or share.policy is None or not share.policy.writable or not are_writes_allowed(db):
        return None
    if load_restrictions(db, share.path).block.restrict_public_buckets:
        return None
    grants = [Grant(_below(action), prefix.rpartition("/")[0]) for action, prefix in _prefixes(share)]
    return Token(token, "an anonymous writer", grants, None, share.created_ms, share.expires_at_ms, 0)


def exact_grants(share: Share, path: str) -> list[Grant]:
    """Return the grants that a policy gives anonymous writers at a normalized path."""
    grants = []
    for action, prefix in _prefixes(share):
        if path.startswith(prefix):
            grants.append(Grant(action, path))
        elif prefix == f"{path}/":
            grants.append(Grant(_below(action), path))
    return grants


def _prefixes(share: Share) -> list[tuple[str, str]]:
    """Return each action with the text that starts the paths at which it is allowed. Copies need ``get``."""
    assert share.policy is not None
    allowed = [*share.policy.writable, *(("get", pattern) for pattern in share.policy.readable)]
    return [(action, f"{share.path}/{pattern[:-1]}") for action, pattern in allowed if pattern.endswith("*")]


def _below(action: str) -> str:
    return f"{action},{permissions.BELOW}"
