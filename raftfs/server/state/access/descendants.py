"""Revokes a token or person together with everything that descends from it; see ``lineage``.

One log entry revokes them all, so that a thief cannot replace them faster than they are revoked. The limits on the
numbers of tokens, shares and bindings bound its work. Temporary keys end with their parents, without being deleted.
"""

import sqlite3

from raftfs.common import paths, permissions
from raftfs.server.state.access.ancestors import ancestor_pattern, decode_lineage, encode_lineage, person_ancestor_id
from raftfs.server.state.access.shares import revoke_shares
from raftfs.server.state.access.tokens import decode_grants, load_token, revoke_tokens_by_id
from raftfs.server.state.commands import Ancestor, Grant, Person


def load_caller_grants(db: sqlite3.Connection, token: int) -> list[Grant]:
    caller = load_token(db, token)
    return [Grant("admin", paths.ROOT)] if caller is None else caller.grants


def revoke_descendants(db: sqlite3.Connection, ancestor_id: str, grants: list[Grant]) -> int:
    """Revoke those descendants that a caller with these ``grants`` could revoke singly, and return their number."""
    pattern = ancestor_pattern(ancestor_id)
    is_unlimited = permissions.allows(grants, "admin", paths.ROOT)
    rows = db.execute(
        "SELECT id, grants FROM token WHERE (kind IS NULL OR kind = 'key') AND instr(lineage, ?)", (pattern,)
    ).fetchall()
    tokens = [token for token, stored in rows if is_unlimited or _administers(grants, decode_grants(stored))]
    rows = db.execute("SELECT id, path FROM share WHERE instr(lineage, ?)", (pattern,)).fetchall()
    shares = [share for share, path in rows if is_unlimited or permissions.allows(grants, "publish", path)]
    revoke_tokens_by_id(db, tokens)
    revoke_shares(db, shares)
    return len(tokens) + len(shares) + (_delete_bindings(db, pattern) if is_unlimited else 0)


def _administers(grants: list[Grant], others: list[Grant]) -> bool:
    return bool(others) and all(permissions.allows(grants, "admin", other.prefix) for other in others)


def _delete_bindings(db: sqlite3.Connection, pattern: str) -> int:
    """Delete bindings, and the sessions and personal keys that came from them, in one pass over those."""
    rows = db.execute("SELECT number FROM binding WHERE instr(lineage, ?)", (pattern,))
    numbers = {str(number) for (number,) in rows}
    if numbers:
        db.execute("DELETE FROM binding WHERE instr(lineage, ?)", (pattern,))
        rows = db.execute("SELECT id, bindings FROM token WHERE kind IN ('session', 'key')")
        revoke_tokens_by_id(db, [token for token, stored in rows if not numbers.isdisjoint((stored or "").split())])
    return len(numbers)


def remember_person_of_shares(db: sqlite3.Connection, person: Person) -> None:
    """Give a lineage to the shares from before format 6 that belong to the ordinary tokens that a person created."""
    db.execute(
        "UPDATE share SET lineage = ? WHERE lineage IS NULL AND id IN (SELECT key FROM owner WHERE kind = 'share' AND"
        " owner.token IN (SELECT id FROM token WHERE token.kind IS NULL AND provider = ? AND subject = ?))",
        (encode_lineage([Ancestor(person_ancestor_id(person))]), person.provider, person.subject),
    )


def revoke_shares_of_former_tokens(db: sqlite3.Connection, person: Person) -> int:
    """Revoke the shares of the tokens that a person created and that no longer exist, and return their number."""
    person_id = person_ancestor_id(person)
    rows = db.execute(
        "SELECT id, lineage FROM share WHERE instr(lineage, ?) AND NOT EXISTS (SELECT 1 FROM owner JOIN token"
        " ON token.id = owner.token WHERE owner.kind = 'share' AND key = +share.id)",
        (ancestor_pattern(person_id),),
    )
    shares = [share for share, stored in rows if _nearest_person(decode_lineage(stored)) == person_id]
    revoke_shares(db, shares)
    return len(shares)


def _nearest_person(lineage: list[Ancestor]) -> str | None:
    """An earlier person has only imported the credential, or created a binding through which another signed in."""
    people = [one.id for one in lineage if one.id.startswith("person:") and not one.is_importer]
    return people[-1] if people else None
