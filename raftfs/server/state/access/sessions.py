"""Sessions and personal keys: the tokens that belong to a person (docs/design/sign-in.md).

They are rows of the ``token`` table, so that every interface and cache treats them like any other token. They have
limits of their own, and do not count towards the limit on tokens.
"""

import sqlite3
from collections.abc import Sequence
from typing import Final

import msgspec

from raftfs.common import permissions
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.ancestors import person_ancestor_id
from raftfs.server.state.access.bindings import encode_binding_numbers, find_binding
from raftfs.server.state.access.descendants import (
    load_caller_grants,
    remember_person_of_shares,
    revoke_descendants,
    revoke_shares_of_former_tokens,
)
from raftfs.server.state.access.link_endings import find_links_of_person
from raftfs.server.state.access.shares import delete_shares, revoke_shares
from raftfs.server.state.access.tokens import (
    check_person,
    delete_obsolete_tokens,
    delete_tokens,
    find_token,
    list_personal_tokens,
    load_token,
    owned_by,
    person_account,
    revoke_tokens,
    validate_token_create,
)
from raftfs.server.state.commands import (
    Binding,
    Code,
    CreatePersonalKey,
    Grant,
    Person,
    Result,
    RevokePerson,
    SignIn,
    Token,
    TokenCreate,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.schema import INTEGER_MAX, StateMeta
from raftfs.server.state.tables.settings import load_settings

_NAME_DIGITS: Final = 20


class SessionCommandHandler:
    """Applies ``SignIn``, ``CreatePersonalKey`` and ``RevokePerson``, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta

    def sign_in(self, _context: CommandContext, command: SignIn) -> Result:
        rules, now_ms, person = self._meta.rules, self._meta.clock_ms, command.person
        check_person(person, rules)
        name = f"session_{command.digest.hex()[:_NAME_DIGITS]}"  # also its access key ID for S3
        token = TokenCreate(name, [], command.digest, command.expires_ms, s3_secret=command.s3_secret)
        validate_token_create(token, rules)
        bindings = self._load_bindings(person, command.bindings)
        undecided = self._load_bindings(person, command.undecided)
        if not bindings:  # a result instead of a rejection, which could not revoke the keys
            self._extend_or_revoke_keys(command, [], undecided)
            return Result(Code.FORBIDDEN, self._meta.revision, detail="no binding grants this identity any access")
        token = msgspec.structs.replace(token, grants=_merge_grants(bindings))
        check_range("the number of grants of a session", len(token.grants), 1, rules.session_grants_max)
        if self._is_repeated(token, person, is_session=True):
            return Result(Code.OK, self._meta.revision)
        self._delete_expired_tokens(token)
        self._evict_sessions_for(person)
        self._extend_or_revoke_keys(command, bindings, undecided)
        longest_ms = self._setting_ms("session_s")
        expiry_ms = now_ms + min(command.expires_ms or longest_ms, longest_ms)
        self._insert(token, person, "session", bindings, expiry_ms, is_workload=command.is_workload)
        return Result(Code.CREATED, self._meta.revision)

    def create_key(self, context: CommandContext, command: CreatePersonalKey) -> Result:
        rules, now_ms, session = self._meta.rules, self._meta.clock_ms, load_token(self._db, context.token)
        if session is None or session.person is None or not session.is_session:
            raise Rejected(Code.FORBIDDEN, "only a session can create a personal key: sign in first")
        if session.is_workload:
            raise Rejected(Code.FORBIDDEN, "a session that was exchanged for a JWT cannot create personal keys")
        token = TokenCreate(
            command.name, command.grants, command.digest, command.expires_ms, s3_secret=command.s3_secret
        )
        validate_token_create(token, rules)
        for grant in command.grants:
            if not permissions.covers(session.grants, [grant]):
                raise Rejected(
                    Code.FORBIDDEN, f"a personal key cannot have {grant.role}:{grant.prefix}, which your session lacks"
                )
        token = msgspec.structs.replace(token, grants=command.grants or session.grants)
        if self._is_repeated(token, session.person, is_session=False):
            return Result(Code.OK, self._meta.revision)
        # Counted from this session's sign-in: a later one may not have confirmed its grants.
        expiry_ms = self._key_expiry_ms(session.created_ms, now_ms, command.expires_ms)
        if expiry_ms <= now_ms:
            is_enabled = self._setting_ms("personal_key_s") > 0
            reason = "your last sign-in is too long ago: sign in again" if is_enabled else "personal_key_s is 0"
            raise Rejected(Code.FORBIDDEN, f"cannot create a personal key, because {reason}")
        for owner, limit in ((session.person, rules.keys_per_person_max), (None, rules.personal_keys_max)):
            if self._count_unexpired("key", owner) >= limit:
                raise Rejected(Code.INVALID, f"the limit of {limit} personal keys has been reached: revoke some")
        (numbers,) = self._db.execute("SELECT bindings FROM token WHERE id = ?", (session.id,)).fetchone()
        bindings = [found for number in numbers.split() if (found := find_binding(self._db, number=int(number)))]
        self._delete_expired_tokens(token)
        self._insert(token, session.person, "key", _bindings_behind(token.grants, bindings), expiry_ms)
        return Result(Code.CREATED, self._meta.revision)

    def revoke_person(self, context: CommandContext, command: RevokePerson) -> Result:
        person, revoked = Person(command.provider, command.subject), 0
        has_lineage = self._meta.format >= Since.LINEAGE
        with_shares = command.shares or command.descendants
        with_tokens = command.created_tokens or command.descendants
        grants = load_caller_grants(self._db, context.token)  # the caller may be about to revoke itself
        values = (person.provider, person.subject, with_tokens)
        if has_lineage and with_tokens:
            remember_person_of_shares(self._db, person)
        if with_shares:  # those of an ordinary token that the person created share the fate of that token
            rows = self._db.execute(
                "SELECT id FROM share WHERE id IN (SELECT key FROM owner WHERE kind = 'share'"
                " AND CASE WHEN owner.token IN"
                " (SELECT id FROM token WHERE token.kind IS NULL AND provider = ? AND subject = ?) THEN ?"
                " ELSE account = ? END)",
                (*values, person_account(person)),
            )
            shares = [share for (share,) in rows]
            revoke_shares(self._db, shares)
            revoked += len(shares)
        if self._meta.format >= Since.LINKS_END_WITH_TOKEN:
            links = find_links_of_person(self._db, person_account(person))
            delete_shares(self._db, links)
            revoked += len(links)
        revoked += revoke_tokens(self._db, "provider = ? AND subject = ? AND (kind IS NOT NULL OR ?)", values)
        if has_lineage and with_shares:
            revoked += revoke_shares_of_former_tokens(self._db, person)
        if command.descendants:
            revoked += revoke_descendants(self._db, person_ancestor_id(person), grants)
        if not revoked:
            raise Rejected(Code.NOT_FOUND, f"{person.provider}:{person.subject} has no sessions or personal keys")
        return Result(Code.OK, self._meta.revision)

    def _load_bindings(self, person: Person, numbers: Sequence[int]) -> list[Binding]:
        check_range("the number of bindings", len(numbers), 0, self._meta.rules.bindings_max)
        bindings = []
        for number in sorted(set(numbers)):
            found = find_binding(self._db, number=number) if 0 < number <= INTEGER_MAX else None
            if found is None or found.provider != person.provider:
                raise Rejected(Code.PRECONDITION_FAILED, "a binding was changed during the sign-in: sign in again")
            bindings.append(found)
        return bindings

    def _is_repeated(self, token: TokenCreate, person: Person, *, is_session: bool) -> bool:
        """Return True if the token exists already. Reject the command if another token has its name or digest."""
        for found in (find_token(self._db, name=token.name), find_token(self._db, digest=token.digest)):
            if found is None or (found.expires_at_ms is not None and found.expires_at_ms <= self._meta.clock_ms):
                continue
            stored = (found.name, found.digest, found.grants, found.is_session)
            if person.is_same(found.person) and stored == (token.name, token.digest, token.grants, is_session):
                return True
            what = f"the name {token.name!r}" if found.name == token.name else "this token"
            raise Rejected(Code.ALREADY_EXISTS, f"{what} is already in use")
        return False

    def _evict_sessions_for(self, person: Person) -> None:
        """If a limit is reached, revoke the person's oldest session or, if there is none, the oldest of all."""
        rules, own = self._meta.rules, self._count_unexpired("session", person)
        if own >= rules.sessions_per_person_max or self._count_unexpired("session", None) >= rules.sessions_max:
            condition, values = owned_by("session", person if own else None)
            delete_tokens(self._db, f"id = (SELECT min(id) FROM token WHERE {condition})", values)

    def _extend_or_revoke_keys(
        self, command: SignIn, bindings: Sequence[Binding], undecided: Sequence[Binding]
    ) -> None:
        """Extend the person's keys that these bindings still justify. Revoke the others, unless their own bindings may
        still match."""
        if command.is_workload:
            return
        now_ms, person, grants = self._meta.clock_ms, command.person, _merge_grants(bindings)
        for key in list_personal_tokens(self._db, person, now_ms, is_session=False):
            if not _is_covered(key, grants):
                if not (undecided and self._is_justified_by_own(key, [*bindings, *undecided])):
                    revoke_tokens(self._db, "id = ?", (key.id,))
                continue
            self._db.execute(
                "UPDATE token SET expires_at_ms = ?, bindings = ?, display_name = ? WHERE id = ?",
                (
                    self._key_expiry_ms(now_ms, key.created_ms, key.lifetime_ms),
                    encode_binding_numbers(_bindings_behind(key.grants, bindings)),
                    person.name,
                    key.id,
                ),
            )

    def _is_justified_by_own(self, key: Token, bindings: Sequence[Binding]) -> bool:
        """Only the bindings that the key already depends on count, because only their deletion revokes it."""
        (numbers,) = self._db.execute("SELECT bindings FROM token WHERE id = ?", (key.id,)).fetchone()
        own = set(map(int, numbers.split()))
        return _is_covered(key, _merge_grants([one for one in bindings if one.number in own]))

    def _key_expiry_ms(self, signed_in_ms: int, created_ms: int, lifetime_ms: int | None) -> int:
        expiry_ms = signed_in_ms + self._setting_ms("personal_key_s")
        return expiry_ms if lifetime_ms is None else min(expiry_ms, created_ms + lifetime_ms)

    def _insert(
        self,
        token: TokenCreate,
        person: Person,
        kind: str,
        bindings: Sequence[Binding],
        expiry_ms: int,
        *,
        is_workload: bool = False,
    ) -> None:
        self._db.execute(
            "INSERT INTO token (name, grants, digest, created_ms, expires_at_ms, requests_per_s, kind, provider,"
            " subject, display_name, lifetime_ms, is_workload, bindings)"
            " VALUES (?, ?, ?, ?, ?, 0, ?, ?, ?, ?, ?, ?, ?)",
            (
                token.name,
                msgspec.msgpack.encode(token.grants),
                token.digest,
                self._meta.clock_ms,
                expiry_ms,
                kind,
                person.provider,
                person.subject,
                person.name,
                token.expires_ms if kind == "key" else None,
                is_workload,
                encode_binding_numbers(bindings),
            ),
        )
        if token.s3_secret is not None:
            self._db.execute("INSERT INTO s3_key VALUES (last_insert_rowid(), ?)", (token.s3_secret,))

    def _count_unexpired(self, kind: str, person: Person | None) -> int:
        condition, values = owned_by(kind, person)
        query = f"SELECT count(*) FROM token WHERE {condition} AND expires_at_ms > ?"
        return int(self._db.execute(query, (*values, self._meta.clock_ms)).fetchone()[0])

    def _delete_expired_tokens(self, new: TokenCreate) -> None:
        if self._meta.format >= Since.LINEAGE:
            delete_obsolete_tokens(self._db, self._meta, new.name, new.digest)
        else:
            delete_tokens(self._db, "expires_at_ms <= ?", (self._meta.clock_ms,))

    def _setting_ms(self, name: str) -> int:
        return load_settings(self._db, self._meta.rules)[name] * 1000


def _merge_grants(bindings: Sequence[Binding]) -> list[Grant]:
    """Return the union of the bindings' grants, sorted by path, without those that another grant includes."""
    merged = permissions.merge(grant for binding in bindings for grant in binding.grants)
    return [Grant(grant.role, grant.prefix) for grant in merged]


def _is_covered(key: Token, grants: Sequence[Grant]) -> bool:
    return permissions.covers(grants, key.grants)


def _bindings_behind(grants: Sequence[Grant], bindings: Sequence[Binding]) -> list[Binding]:
    """Return the bindings that justify at least one of a key's grants. A change to any other one spares the key."""
    justifying = [one for one in bindings if any(permissions.covers(one.grants, [each]) for each in grants)]
    if permissions.covers([grant for one in justifying for grant in one.grants], grants):
        return justifying
    # Some grant combines the actions of several bindings.
    return [one for one in bindings if permissions.intersect(one.grants, grants)]
