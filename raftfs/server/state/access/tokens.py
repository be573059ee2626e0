"""Tokens, stored as SHA-256 digests, and entries for client certificates, which are looked up by name.

Code that caches a token only needs to check that it is still valid, unless ``Token.has_changing_grants``. Expired
tokens are deleted when others are created. Sessions, personal keys and dependent keys are tokens too; see ``sessions``
and ``dependents``.
"""

import json
import math
import sqlite3
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from blake3 import blake3

from raftfs.common import permissions
from raftfs.compatibility.formats import Since
from raftfs.errors import InvalidRequest
from raftfs.server.state.access.access_policies import grants_of_user
from raftfs.server.state.access.ancestors import ancestor_pattern, decode_lineage, person_ancestor_id, without_importers
from raftfs.server.state.access.anonymous_writers import ANONYMOUS_AUTHOR, is_anonymous, load_anonymous_token
from raftfs.server.state.access.link_endings import end_links_of_tokens, hand_over_shares
from raftfs.server.state.access.shares import revoke_shares, shares_of_token
from raftfs.server.state.commands import (
    AccountDetails,
    Ancestor,
    Author,
    Code,
    Envelope,
    Grant,
    Person,
    Result,
    Token,
    TokenCreate,
    TokenRevoke,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta

_encode = msgspec.msgpack.Encoder().encode
decode_grants = msgspec.msgpack.Decoder(list[Grant]).decode
_decode_details = msgspec.msgpack.Decoder(AccountDetails).decode

EXPORTED_TOKENS: Final = "coalesce(kind, 'key') = 'key'"
"""An SQL condition that excludes sessions and temporary keys, which their clients can request again."""


def find_token(db: sqlite3.Connection, *, digest: bytes | None = None, name: str | None = None) -> Token | None:
    """Return the token with this SHA-256 digest or this name, even if it has expired."""
    column, value = ("digest", digest) if digest is not None else ("name", name)
    return next(iter(_select(db, f"{column} = ?", (value,))), None)


def load_token(db: sqlite3.Connection, token: int) -> Token | None:
    """Return the token with this id; None if it was revoked, or for the id 0."""
    if is_anonymous(token):
        return load_anonymous_token(db, token)
    return next(iter(_select(db, "id = ?", (token,))), None)


def find_s3_secret(db: sqlite3.Connection, name: str) -> str | None:
    """Return the secret with which S3 clients sign requests as this token, if any. Requires format 2 or later."""
    row = db.execute(
        "SELECT secret FROM s3_key JOIN token ON token.id = s3_key.token WHERE token.name = ?", (name,)
    ).fetchone()
    return None if row is None else str(row[0])


def list_tokens(db: sqlite3.Connection, version: int) -> list[Token]:
    """Return the ordinary tokens, without sessions and personal keys. ``version`` is the active data format."""
    return _select(db, f"{_is_ordinary(version)} ORDER BY name")


def list_service_accounts(db: sqlite3.Connection, parent: str | None) -> list[Token]:
    """Return the permanent dependent keys of the token with this name, or of all. Requires format 6."""
    if parent is None:
        return _select(db, "kind IS NULL AND parent IS NOT NULL ORDER BY name")
    return _select(db, "kind IS NULL AND parent = (SELECT id FROM token WHERE name = ?) ORDER BY +name", (parent,))


def list_personal_tokens(
    db: sqlite3.Connection, person: Person | None, now_ms: int, *, is_session: bool
) -> list[Token]:
    """Return the valid sessions or personal keys of a person or of everyone, oldest first."""
    condition, values = owned_by("session" if is_session else "key", person)
    return _select(db, f"{condition} AND expires_at_ms > ? ORDER BY id", (*values, now_ms))


def list_descendant_personal_keys(db: sqlite3.Connection, ancestor_id: str) -> list[Token]:
    """Return the personal keys that have this ancestor. Only imported ones have any."""
    if not _has_dependent_keys(db):
        return []
    return _select(db, "kind = 'key' AND instr(lineage, ?)", (ancestor_pattern(ancestor_id),))


def owned_by(kind: str, person: Person | None) -> tuple[str, tuple[str, ...]]:
    """Return an SQL condition and its values that select the tokens of a kind that a person, or anyone, has."""
    if person is None:
        return "kind = ?", (kind,)
    return "kind = ? AND provider = ? AND subject = ?", (kind, person.provider, person.subject)


def _is_ordinary(version: int) -> str:
    return "kind IS NULL" if version >= Since.SIGN_IN else "TRUE"


def delete_tokens(db: sqlite3.Connection, condition: str, values: Sequence[object]) -> int:
    """Delete the tokens that meet an SQL condition, with their S3 secrets and permanent dependent keys, and return the
    number of the former. Their links stay, as is right for a session that expires or is evicted."""
    # Dependent keys and secrets are found through the rows of their tokens, so they are deleted first.
    if _has_dependent_keys(db):
        _delete_rows(db, f"kind IS NULL AND parent IN (SELECT id FROM token WHERE {condition})", values)
    return _delete_rows(db, condition, values)


def revoke_tokens(db: sqlite3.Connection, condition: str, values: Sequence[object]) -> int:
    """Like ``delete_tokens``, but their links end too."""
    end_links_of_tokens(db, condition, values)
    return delete_tokens(db, condition, values)


def revoke_tokens_by_id(db: sqlite3.Connection, tokens: Sequence[int]) -> None:
    if tokens:
        revoke_tokens(db, "id IN (SELECT value FROM json_each(?))", (json.dumps(tokens),))


def delete_tokens_by_id(db: sqlite3.Connection, tokens: Sequence[int]) -> None:
    if tokens:
        delete_tokens(db, "id IN (SELECT value FROM json_each(?))", (json.dumps(tokens),))


def delete_obsolete_tokens(db: sqlite3.Connection, meta: StateMeta, name: str, digest: bytes | None) -> None:
    """Make way for a new token: delete those with its name or digest, and some expired ones. Requires format 6."""
    rows = db.execute("SELECT id FROM token WHERE name = ? OR digest = ?", (name, digest)).fetchall()
    rows += db.execute(
        "SELECT id FROM token WHERE expires_at_ms <= ? ORDER BY expires_at_ms, id LIMIT ?",
        (meta.clock_ms, meta.rules.tokens_pruned_max),
    )
    delete_tokens_by_id(db, [token for (token,) in rows])


def has_same_permissions(existing: Token, command: TokenCreate) -> bool:
    """Return True if ``existing`` is an ordinary token that the command would leave as it is, except for its secret."""
    if not existing.is_ordinary or existing.digest is None or command.digest is None:
        return False
    if (existing.requests_per_s, existing.is_issuer) != (command.requests_per_s, command.is_issuer):
        return False
    return set(existing.grants) == set(command.grants)


def retire_secret(db: sqlite3.Connection, token: Token) -> None:
    """Delete a token but not its service accounts. The same command must ``hand_over`` those."""
    _delete_rows(db, "id = ?", (token.id,))


def hand_over(db: sqlite3.Connection, retired: Token, successor: int) -> None:
    """Complete a rotation: give a retired token's service accounts, possessions and time of creation to its successor.

    The successor has a new id, so that the running requests, watches and temporary keys of the old secret end exactly
    as after a revocation."""
    ids = {"old": retired.id, "new": successor}
    db.execute("UPDATE token SET parent = :new WHERE parent = :old AND kind IS NULL", ids)
    db.execute("UPDATE owner SET token = :new WHERE token = :old", ids)
    db.execute("UPDATE owner SET account = :new WHERE account = :old", ids)
    db.execute("UPDATE owner SET key = :new WHERE kind = 'token' AND key = :old", ids)
    db.execute("UPDATE token SET created_ms = ? WHERE id = ?", (retired.created_ms, successor))


def check_token_capacity(db: sqlite3.Connection, meta: StateMeta) -> None:
    """Reject the command unless the cluster can have another ordinary token. Requires format 6."""
    query = "SELECT count(*) FROM token WHERE kind IS NULL AND coalesce(expires_at_ms > ?, 1)"
    limit = meta.rules.tokens_max
    if db.execute(query, (meta.clock_ms,)).fetchone()[0] >= limit:
        raise Rejected(Code.INVALID, f"the limit of {limit} tokens has been reached: revoke some")


def _has_dependent_keys(db: sqlite3.Connection) -> bool:
    return active_format(db) >= Since.LINEAGE


def _delete_rows(db: sqlite3.Connection, condition: str, values: Sequence[object]) -> int:
    db.execute(f"DELETE FROM s3_key WHERE token IN (SELECT id FROM token WHERE {condition})", values)
    return db.execute(f"DELETE FROM token WHERE {condition}", values).rowcount


def person_account(person: Person) -> int:
    """Return the account (see ``ownership``) that all of a person's tokens share. It is negative, unlike token ids."""
    return -1 - (int.from_bytes(blake3(_encode((person.provider, person.subject))).digest(8), "big") >> 1)


def is_token_valid(db: sqlite3.Connection, token: int, now_ms: int) -> bool:
    return now_ms < load_expiry_ms(db, token)


def load_expiry_ms(db: sqlite3.Connection, token: int) -> float:
    """Return the time from which a token is invalid: infinite if it never expires, and negative if it is revoked
    or disabled."""
    if is_anonymous(token):
        found = load_anonymous_token(db, token)
        return -math.inf if found is None else found.expires_at_ms or math.inf
    rows = _select_rows(db, "id = ?", (token,))
    if not rows or rows[0].get("is_disabled"):
        return -math.inf
    row = rows[0]
    expiry_ms: float = math.inf if row["expires_at_ms"] is None else row["expires_at_ms"]
    if row.get("parent") is None:
        return expiry_ms
    # Derived on each check, so that revoking or disabling a parent ends even the keys whose rows remain.
    return min(expiry_ms, load_expiry_ms(db, row["parent"]))


def load_author(db: sqlite3.Connection, token: int) -> Author:
    """Return the author of the changes that are made with the valid token with this id."""
    if is_anonymous(token):
        return ANONYMOUS_AUTHOR
    found = load_token(db, token)
    assert found is not None, "the state machine has checked the token"
    if found.is_temporary:
        return load_author(db, found.parent)
    if (person := found.person) is None:
        return Author("token", found.name)
    return Author("person", person.name, person.provider, person.subject)


def load_token_grants(db: sqlite3.Connection, token: int) -> list[Grant]:
    """Return the grants of the token with this id; an empty list if it was revoked."""
    found = load_token(db, token)
    return [] if found is None else found.grants


def digest_grants(grants: Sequence[Grant]) -> bytes:
    return blake3(_encode(grants)).digest(16)


def may_revoke_as_owner(caller: Token | None, token: Token) -> bool:
    """Return True if no role is needed: a session may revoke all of its person's tokens, a parent its dependent keys,
    and a personal or dependent key itself."""
    if caller is None:
        return False
    if token.parent:
        return caller.id in (token.id, token.parent)
    if caller.person is None:
        return False
    return caller.id == token.id or (caller.is_session and caller.person.is_same(token.person))


def token_has_role(db: sqlite3.Connection, token: int, role: str, path: str) -> bool:
    """Return True if the token with this id has ``role`` at the path. The id 0 stands for unrestricted callers: root
    tokens, members, and clients of a cluster without access control."""
    return not token or permissions.allows(load_token_grants(db, token), role, path)


def _select(db: sqlite3.Connection, condition: str, values: Sequence[object] = ()) -> list[Token]:
    return [_load_from_row(db, row) for row in _select_rows(db, condition, values)]


def _select_rows(db: sqlite3.Connection, condition: str, values: Sequence[object]) -> list[dict[str, Any]]:
    cursor = db.execute(f"SELECT * FROM token WHERE {condition}", values)  # the columns depend on the format
    columns = [column[0] for column in cursor.description]
    return [dict(zip(columns, row, strict=True)) for row in cursor.fetchall()]


def _load_from_row(db: sqlite3.Connection, row: Mapping[str, Any]) -> Token:
    """Return the token as it takes effect. A dependent key whose parent is gone counts as expired."""
    token = _token_from_row(row)
    if row.get("is_disabled"):
        token = msgspec.structs.replace(token, is_disabled=True)
    if row.get("details") is not None:
        token = msgspec.structs.replace(token, details=_decode_details(row["details"]))
    if row.get("policies") is not None:
        names = row["policies"].split()
        return msgspec.structs.replace(token, policies=names, grants=grants_of_user(db, token.name, names))
    if row.get("parent") is None:
        return token
    restriction = None if row["restriction"] is None else decode_grants(row["restriction"])
    token = msgspec.structs.replace(
        token, parent=row["parent"], restriction=restriction, is_temporary=row["kind"] == "temporary"
    )
    parent = load_token(db, token.parent)
    if parent is None:
        return msgspec.structs.replace(token, expires_at_ms=0)
    grants = parent.grants
    if restriction is not None:
        grants = [Grant(*one) for one in permissions.intersect(parent.grants, restriction)]
    ends = [end for end in (token.expires_at_ms, parent.expires_at_ms) if end is not None]
    return msgspec.structs.replace(token, grants=grants, parent_name=parent.name, expires_at_ms=min(ends, default=None))


def _token_from_row(row: Mapping[str, Any]) -> Token:
    token = Token(
        row["id"],
        row["name"],
        decode_grants(row["grants"]),
        row["digest"],
        row["created_ms"],
        row["expires_at_ms"],
        row["requests_per_s"],
        lineage=decode_lineage(row.get("lineage")),
        is_issuer=bool(row.get("is_issuer")),
    )
    if row.get("provider") is None:
        return token
    person = Person(row["provider"], row["subject"], row["display_name"])
    if row["kind"] is None:
        lineage = token.lineage
        if not without_importers(lineage):  # format 5 recorded only the person
            lineage = [*lineage, Ancestor(person_ancestor_id(person))]
        return msgspec.structs.replace(token, creator=person, lineage=lineage)
    return msgspec.structs.replace(
        token,
        person=person,
        is_session=row["kind"] == "session",
        is_workload=bool(row["is_workload"]),
        lifetime_ms=row["lifetime_ms"],
    )


class Tokens:
    """Applies the token commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db = db
        self._meta = meta
        self._expiry_ms: dict[int, float] = {}  # by token id
        self._authors: dict[int, Author] = {}
        self._grants_digests: dict[int, bytes] = {}

    def reset_cache(self) -> None:
        """Call this before any command that may change a token, and after a rollback."""
        self._expiry_ms.clear()
        self._authors.clear()
        self._grants_digests.clear()

    def author_of(self, envelope: Envelope) -> Author | None:
        """Return the author of a command: its token's, or else the one that the leader has named."""
        token = envelope.token
        if not token:
            return envelope.author
        if token not in self._authors:
            self._authors[token] = load_author(self._db, token)
        return self._authors[token]

    def check(self, token: int) -> None:
        """Reject the command if the token with this id is revoked or expired. The id 0 (no stored token) passes."""
        if not token:
            return
        if token not in self._expiry_ms or is_anonymous(token):  # deleting a bucket does not reset the cache
            self._expiry_ms[token] = load_expiry_ms(self._db, token)
        # The leader has checked too, but only here is the command ordered against a revocation.
        if self._meta.clock_ms >= self._expiry_ms[token]:
            raise Rejected(Code.NOT_ALLOWED, "the token or certificate was revoked, or has expired")

    def check_unchanged_grants(self, token: int, digest: bytes) -> None:
        if token not in self._grants_digests:
            self._grants_digests[token] = digest_grants(load_token_grants(self._db, token))
        if self._grants_digests[token] != digest:
            raise Rejected(Code.CATCHING_UP, "the token's permissions changed during the request: try again")

    def create(self, context: CommandContext, command: TokenCreate) -> Result:
        rules = self._meta.rules
        validate_token_create(command, rules)
        existing, caller = find_token(self._db, name=command.name), load_token(self._db, context.token)
        rotated = self._check_rotation(existing, command) if command.is_rotation else None
        if existing is not None and self._is_unexpired(existing):
            if _is_same_token(existing, command) and command.s3_secret == self._find_s3_secret(command.name):
                return Result(Code.OK, self._meta.revision)
            if not command.replace:
                raise Rejected(Code.ALREADY_EXISTS, f"token {command.name!r} already exists: revoke it first")
        if command.digest is not None:
            other = find_token(self._db, digest=command.digest)
            if other is not None and other.name != command.name and self._is_unexpired(other):
                raise Rejected(Code.ALREADY_EXISTS, "this token is already registered under another name")
        count, expired = self._db.execute(
            "SELECT count(*), count(*) FILTER (WHERE expires_at_ms <= ?) FROM token"
            f" WHERE name != ? AND {_is_ordinary(self._meta.format)}",
            (self._meta.clock_ms, command.name),
        ).fetchone()
        if count - expired >= rules.tokens_max:
            raise Rejected(Code.INVALID, f"the limit of {rules.tokens_max} tokens has been reached: revoke some")
        replaced = None
        if self._meta.format >= Since.LINKS_END_WITH_TOKEN and existing is not None and self._is_unexpired(existing):
            replaced = existing
            self._end_links_of_replaced(replaced, command)
        if rotated is not None:
            retire_secret(self._db, rotated)
        if self._meta.format >= Since.LINEAGE:
            delete_obsolete_tokens(self._db, self._meta, command.name, command.digest)
        else:
            self._delete("expires_at_ms <= ? OR name = ?", (self._meta.clock_ms, command.name))
        expiry_ms = None if command.expires_ms is None else self._meta.clock_ms + command.expires_ms
        if rotated is not None and rotated.expires_at_ms is not None:
            expiry_ms = min(rotated.expires_at_ms, expiry_ms or rotated.expires_at_ms)
        grants = _encode(command.grants)
        inserted = self._db.execute(
            "INSERT INTO token (name, grants, digest, created_ms, expires_at_ms, requests_per_s)"
            " VALUES (?, ?, ?, ?, ?, ?)",
            (command.name, grants, command.digest, self._meta.clock_ms, expiry_ms, command.requests_per_s),
        )
        token_id = inserted.lastrowid
        assert token_id is not None
        if command.s3_secret is not None:
            self._db.execute("INSERT INTO s3_key VALUES (?, ?)", (token_id, command.s3_secret))
        if replaced is not None:
            hand_over_shares(self._db, replaced.id, token_id)
        if rotated is not None:
            hand_over(self._db, rotated, token_id)
        if command.is_issuer:
            self._db.execute("UPDATE token SET is_issuer = 1 WHERE name = ?", (command.name,))
        if caller is not None and (creator := caller.person or caller.creator) is not None:
            self._db.execute(
                "UPDATE token SET provider = ?, subject = ?, display_name = ? WHERE name = ?",
                (creator.provider, creator.subject, creator.name, command.name),
            )
        return Result(Code.CREATED, self._meta.revision)

    def _end_links_of_replaced(self, replaced: Token, command: TokenCreate) -> None:
        """A token keeps its links if only its secret changes. Only a rotation also keeps its service accounts."""
        if not has_same_permissions(replaced, command):
            end_links_of_tokens(self._db, "id = ?", (replaced.id,))
        elif command.is_rotation:
            end_links_of_tokens(self._db, "parent = ? AND kind = 'temporary'", (replaced.id,))
        else:
            end_links_of_tokens(self._db, "parent = ?", (replaced.id,))

    def _check_rotation(self, existing: Token | None, command: TokenCreate) -> Token:
        """Return the token that gets a new secret. Other changes would also widen or narrow its service accounts."""
        if existing is None or not self._is_unexpired(existing):
            raise Rejected(Code.NOT_FOUND, f"there is no token {command.name!r}")
        if not has_same_permissions(existing, command):
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"a rotation changes only the secret of an ordinary token, but {command.name!r} is of another kind, or "
                "would get other grants or limits",
            )
        return existing

    def revoke(self, context: CommandContext, command: TokenRevoke) -> Result:
        shares = shares_of_token(self._db, command.name, self._meta.format) if command.shares else []
        grants = load_token_grants(self._db, context.token)
        ended = [one.id for one in shares if not context.token or permissions.allows(grants, "writer", one.path)]
        # A session that revokes itself has signed out, and leaves its links as if it had expired.
        end_links_of_tokens(self._db, "name = ? AND NOT (id = ? AND kind IS 'session')", (command.name, context.token))
        if self._delete("name = ?", (command.name,)) == 0 and not ended:
            raise Rejected(Code.NOT_FOUND, f"there is no token {command.name!r}")
        revoke_shares(self._db, ended)
        return Result(Code.OK, self._meta.revision)

    def _find_s3_secret(self, name: str) -> str | None:
        return None if self._meta.format < Since.S3_KEYS else find_s3_secret(self._db, name)

    def _delete(self, condition: str, values: Sequence[object]) -> int:
        if self._meta.format >= Since.S3_KEYS:
            return delete_tokens(self._db, condition, values)
        return self._db.execute(f"DELETE FROM token WHERE {condition}", values).rowcount

    def _is_unexpired(self, token: Token) -> bool:
        return token.expires_at_ms is None or self._meta.clock_ms < token.expires_at_ms


def check_name(what: str, name: str, rules: Rules) -> None:
    if not rules.plain_name.fullmatch(name):
        raise Rejected(
            Code.INVALID,
            f"invalid {what} name {name!r}: use 1 to 63 characters from A-Z, a-z, 0-9 and . _ @ -, starting "
            "with a letter or a digit",
        )


def check_token_name(name: str, rules: Rules) -> None:
    if not rules.token_name.fullmatch(name):
        raise Rejected(
            Code.INVALID,
            f"invalid token name {name!r}: use 1 to 63 characters from A-Z, a-z, 0-9 and . _ @ - ! # $ & + ^ ~, "
            "starting with a letter, a digit or _",
        )


def check_grants(what: str, grants: Sequence[Grant], rules: Rules, *, is_policy: bool = False) -> None:
    """``is_policy``: they belong to an access policy or a restriction. Other grants have no wildcards, because the
    administrator of /a could otherwise grant /ab."""
    if len(grants) > rules.token_grants_max:
        raise Rejected(Code.INVALID, f"a {what} can have at most {rules.token_grants_max} grants, not {len(grants)}")
    for grant in grants:
        check_path(grant.prefix, rules)
        if rules.grants_have_actions:
            try:
                permissions.actions_of(grant.role)
            except InvalidRequest as error:
                raise Rejected(Code.INVALID, error.detail) from None
            if permissions.has_wildcard(grant) and not (is_policy and rules.policies_have_wildcards):
                raise Rejected(Code.INVALID, f"the grants of this {what} cannot have a wildcard: use an access policy")
        elif grant.role not in rules.token_roles:
            raise Rejected(Code.INVALID, f"role {grant.role!r} is not one of {', '.join(rules.token_roles)}")


def check_claim_text(what: str, text: str, rules: Rules, *, bytes_min: int = 1) -> None:
    check_range(f"the length of {what}", len(text.encode()), bytes_min, rules.claim_bytes_max)
    if rules.control.search(text):
        raise Rejected(Code.INVALID, f"{what} contains a control character")


def check_person(person: Person, rules: Rules) -> None:
    check_name("provider", person.provider, rules)
    check_claim_text("the subject", person.subject, rules)
    check_claim_text("the display name", person.name, rules, bytes_min=0)


def validate_token_create(command: TokenCreate, rules: Rules) -> None:
    check_token_name(command.name, rules)
    check_grants("token", command.grants, rules)
    if command.digest is not None and len(command.digest) != rules.digest_bytes:
        raise Rejected(Code.INVALID, f"a SHA-256 digest has {rules.digest_bytes} bytes, not {len(command.digest)}")
    if command.expires_ms is not None:
        check_range("expires_ms", command.expires_ms, 1, rules.clock_ms_max)
    if command.is_secret_chosen:
        if not rules.chosen_s3_secret.fullmatch(command.s3_secret or ""):
            raise Rejected(Code.INVALID, "the secret of an S3 key must have 8 to 128 printable ASCII characters")
    elif command.s3_secret is not None and not rules.s3_secret.fullmatch(command.s3_secret):
        raise Rejected(Code.INVALID, "the secret of an S3 key must consist of 40 letters and digits")
    check_range("requests_per_s", command.requests_per_s, 0, rules.requests_per_s_max)


def _is_same_token(existing: Token, command: TokenCreate) -> bool:
    """Return True if the command would create the same token. The expiry time differs on each retry, and is ignored."""
    if existing.person is not None or existing.has_changing_grants or existing.is_issuer != command.is_issuer:
        return False
    return (existing.grants, existing.digest, existing.requests_per_s, existing.expires_at_ms is None) == (
        command.grants,
        command.digest,
        command.requests_per_s,
        command.expires_ms is None,
    )
