"""Ends share links with the credential that created them. Public shares are their bucket's configuration, and stay.

A link's credential is its row in the ``owner`` table. The rows of links are deleted, instead of being checked against
their tokens on each read, so that enabling a user revives nothing, and a standby learns of it as of any revocation.
The limit on shares bounds the work.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

from raftfs.compatibility.formats import Since
from raftfs.server.state.access.ancestors import without_importers
from raftfs.server.state.access.shares import delete_shares, select_shares
from raftfs.server.state.commands import Share
from raftfs.server.state.storage.active_format import active_format

_OWNED: Final = "id IN (SELECT key FROM owner WHERE kind = 'share' AND ({}))"
_OWNED_LINKS: Final = f"+digest IS NOT NULL AND {_OWNED}"
_OF_PERSON: Final = "account = ? AND NOT EXISTS (SELECT 1 FROM token WHERE id = owner.token AND token.kind IS NULL)"
"""A person's account also includes the ordinary tokens that they created, whose links end with those."""
_OF_MISSING_TOKEN: Final = "owner.token AND NOT EXISTS (SELECT 1 FROM token WHERE token.id = owner.token)"
_OF_DISABLED_TOKEN: Final = (
    "EXISTS (SELECT 1 FROM token LEFT JOIN token AS parent ON parent.id = token.parent"
    " WHERE token.id = owner.token AND (token.is_disabled OR parent.is_disabled))"
)


def end_links_of_tokens(db: sqlite3.Connection, condition: str, values: Sequence[object]) -> None:
    """End the links of the tokens that meet an SQL condition, and of their dependent keys. Call it while they exist."""
    if active_format(db) < Since.LINKS_END_WITH_TOKEN:
        return
    tokens = f"SELECT id FROM token WHERE {condition}"
    owners = f"owner.token IN ({tokens}) OR owner.token IN (SELECT id FROM token WHERE parent IN ({tokens}))"
    db.execute(f"DELETE FROM share WHERE ({_OWNED_LINKS.format(owners)}) OR temporary_key IN ({tokens})", [*values] * 3)


def find_links_of_person(db: sqlite3.Connection, account: int) -> list[Share]:
    """Return the links of a person's sessions and personal keys, including those that no longer exist."""
    return select_shares(db, _OWNED_LINKS.format(_OF_PERSON), (account,))


def find_links_without_credential(db: sqlite3.Connection) -> list[Share]:
    """Return the links whose token is disabled or gone. The latter includes sessions that have merely ended."""
    return select_shares(db, _OWNED_LINKS.format(f"({_OF_MISSING_TOKEN}) OR {_OF_DISABLED_TOKEN}"))


def hand_over_shares(db: sqlite3.Connection, former: int, successor: int) -> None:
    """Give the shares of a token to the one that takes its place, with which the links then end."""
    db.execute("UPDATE owner SET token = ? WHERE kind = 'share' AND token = ?", (successor, former))
    (end_ms,) = db.execute("SELECT expires_at_ms FROM token WHERE id = ?", (successor,)).fetchone()
    if end_ms is not None:
        links = _OWNED_LINKS.format("owner.token = :token")
        db.execute(
            f"UPDATE share SET expires_at_ms = min(coalesce(expires_at_ms, :end), :end) WHERE {links}",
            {"token": successor, "end": end_ms},
        )


def end_links_of_former_tokens(db: sqlite3.Connection) -> None:
    """End the links that an earlier format has left behind. If another token has taken the name of a share's creator,
    its secret may only have been replaced, so that token gets the share."""
    for share in select_shares(db, _OWNED.format(_OF_MISSING_TOKEN)):
        if _is_of_person(db, share):
            continue
        successor = db.execute("SELECT id FROM token WHERE name = ? AND +kind IS NULL", (share.creator,)).fetchone()
        if successor is not None:
            db.execute("UPDATE owner SET token = ? WHERE kind = 'share' AND key = ?", (successor[0], share.id))
        elif share.digest is not None:
            delete_shares(db, [share])
    delete_shares(db, select_shares(db, _OWNED_LINKS.format(_OF_DISABLED_TOKEN)))


def _is_of_person(db: sqlite3.Connection, share: Share) -> bool:
    if creators := without_importers(share.lineage):
        return creators[-1].id.startswith("person:")
    (account,) = db.execute("SELECT account FROM owner WHERE kind = 'share' AND key = ?", (share.id,)).fetchone()
    return bool(account < 0)
