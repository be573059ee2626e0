"""Lineage: who created each credential, and the bounds that a creator passes on (docs/design/security.md).

A token, share or binding stores all of its ancestors, with its creator last. Revoking a middle generation therefore
hides nothing. Ancestors are names instead of ids, so they survive the rotation of a token, and mean the same in a
restored cluster or a standby. Credentials from before format 6 have no lineage.
"""

import sqlite3
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any, Final, Literal, NamedTuple

from msgspec.structs import replace

from raftfs.common import paths, permissions
from raftfs.compatibility.formats import Since
from raftfs.server.state.access.ancestors import author_id, encode_lineage, person_ancestor_id
from raftfs.server.state.access.bindings import find_binding
from raftfs.server.state.access.tokens import load_token
from raftfs.server.state.commands import (
    Ancestor,
    Author,
    Code,
    Envelope,
    ImportBinding,
    ImportShare,
    ImportToken,
    Result,
    SetBinding,
    SetBucketPolicy,
    ShareCreate,
    Token,
    TokenCreate,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.guards import Check, Handler
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables.settings import load_settings

CredentialTable = Literal["token", "share", "binding"]

_UNRESTRICTED: Final = "admin:/ without an expiry or a rate limit, or with the option `issuer`"


class Bounds(NamedTuple):
    """What the tokens of a creator may not exceed. The defaults mean no limit."""

    expires_at_ms: int | None = None
    requests_per_s: int = 0

    def cap_lifetime_ms(self, lifetime_ms: int | None, now_ms: int) -> int | None:
        if self.expires_at_ms is None:
            return lifetime_ms
        remaining_ms = self.expires_at_ms - now_ms
        return remaining_ms if lifetime_ms is None else min(lifetime_ms, remaining_ms)

    def cap_rate(self, requests_per_s: int) -> int:
        return min(filter(None, (requests_per_s, self.requests_per_s)), default=0)

    def is_outlived_by(self, expires_at_ms: int | None) -> bool:
        if self.expires_at_ms is None:
            return False
        return expires_at_ms is None or expires_at_ms > self.expires_at_ms


def store_lineage(db: sqlite3.Connection, table: CredentialTable, name: str, lineage: Sequence[Ancestor]) -> None:
    db.execute(f"UPDATE {table} SET lineage = ? WHERE name = ?", (encode_lineage(lineage), name))


class LineageGuard:
    """Applies the bounds of the caller to the credentials that it creates or imports, and records their lineage.
    ``author_of_command`` identifies callers that have no stored token."""

    def __init__(
        self, db: sqlite3.Connection, meta: StateMeta, author_of_command: Callable[[Envelope], Author | None]
    ) -> None:
        self._db = db
        self._meta = meta
        self._author_of_command = author_of_command

    def checks(self) -> dict[type, Check]:
        guards: dict[type, Callable[[CommandContext, Any, Handler], Result]] = {
            TokenCreate: self._create_token,
            SetBinding: self._set_binding,
            ShareCreate: self._create_share,
            SetBucketPolicy: self._create_share,
            ImportToken: self._import_token,
            ImportBinding: self._import_binding,
            ImportShare: self._import_share,
        }
        return {kind: partial(self._apply, guard) for kind, guard in guards.items()}

    def _apply(
        self,
        guard: Callable[[CommandContext, Any, Handler], Result],
        handler: Handler,
        context: CommandContext,
        command: object,
    ) -> Result:
        return guard(context, command, handler) if self._meta.format >= Since.LINEAGE else handler(context, command)

    # The caller

    def caller_bounds(self, context: CommandContext) -> Bounds:
        """Return the bounds of the tokens that the caller creates. Reject a caller that may not create any."""
        caller = load_token(self._db, context.token)
        if caller is None or caller.is_issuer:
            return Bounds()
        if caller.is_temporary:
            raise Rejected(Code.FORBIDDEN, "a temporary key cannot create credentials")
        if not caller.is_session:
            return Bounds(caller.expires_at_ms, caller.requests_per_s)
        if permissions.allows(caller.grants, "admin", paths.ROOT):  # a binding grants that, and bindings do not expire
            return Bounds()
        if caller.is_workload:
            return Bounds(caller.expires_at_ms)
        # A person keeps access for as long as a personal key from this sign-in would last.
        key_end_ms = caller.created_ms + load_settings(self._db, self._meta.rules)["personal_key_s"] * 1000
        return Bounds(max(key_end_ms, caller.expires_at_ms or 0))

    def require_unrestricted(self, context: CommandContext, action: str) -> None:
        """Reject the command unless the caller administers the whole tree and passes on no bounds."""
        caller = load_token(self._db, context.token)
        if caller is None:
            return
        if not permissions.allows(caller.grants, "admin", paths.ROOT) or self.caller_bounds(context) != Bounds():
            raise Rejected(Code.FORBIDDEN, f"only an unrestricted administrator can {action}: use {_UNRESTRICTED}")

    def for_new_credential(
        self, context: CommandContext, prefixes: Sequence[str], parent: Token | None = None
    ) -> list[Ancestor]:
        """Return the lineage of a credential for these paths that the caller creates, perhaps for a ``parent``."""
        lineage = []
        if parent is not None:
            lineage += self._lineage_through(parent, prefixes, parent.requests_per_s)
        caller = load_token(self._db, context.token)
        if caller is None:
            if (author := self._author_of_command(context.envelope)) is not None:
                lineage.append(Ancestor(author_id(author)))
        elif parent is None or parent.id != caller.id:
            lineage += self._lineage_through(caller, prefixes, 0 if caller.is_issuer else caller.requests_per_s)
        return self._without_repetitions(lineage)

    def _lineage_through(self, token: Token, prefixes: Sequence[str], requests_per_s: int) -> list[Ancestor]:
        if token.is_temporary:  # it acts as its parent
            return [*token.lineage]
        lineage = [*token.lineage, Ancestor(token.name, requests_per_s)]
        if token.person is None:
            return lineage
        return [*self._creators_of_bindings(token, prefixes), *lineage, Ancestor(person_ancestor_id(token.person))]

    def _creators_of_bindings(self, token: Token, prefixes: Sequence[str]) -> Iterable[Ancestor]:
        """Yield the lineages of the bindings that give a person access to the paths. Otherwise a thief could bind
        itself, sign in, and create tokens that are not among its descendants."""
        (numbers,) = self._db.execute("SELECT bindings FROM token WHERE id = ?", (token.id,)).fetchone()
        for number in (numbers or "").split():
            binding = find_binding(self._db, number=int(number))
            if binding is None:
                continue
            if any(paths.is_inside(path, grant.prefix) for grant in binding.grants for path in prefixes):
                yield from binding.lineage

    def _without_repetitions(self, lineage: Sequence[Ancestor]) -> list[Ancestor]:
        """Keep the last occurrence of each ancestor, so that a token can replace itself any number of times."""
        unique = [*dict.fromkeys(reversed(lineage))][::-1]
        limit = self._meta.rules.ancestors_max
        if len(unique) > limit:
            raise Rejected(
                Code.INVALID, f"a credential can have at most {limit} ancestors: create it with an older token"
            )
        return unique

    # Creating

    def _create_token(self, context: CommandContext, command: TokenCreate, handler: Handler) -> Result:
        if command.is_issuer:
            self.require_unrestricted(context, "create an issuer")
        # Both are read before the handler runs, which may replace the very token that sent the command.
        bounds = self.caller_bounds(context)
        lineage = self.for_new_credential(context, [grant.prefix for grant in command.grants] or [paths.ROOT])
        bounded = replace(
            command,
            expires_ms=bounds.cap_lifetime_ms(command.expires_ms, self._meta.clock_ms),
            requests_per_s=bounds.cap_rate(command.requests_per_s),
        )
        result = handler(context, bounded)
        if result.code is Code.CREATED:
            store_lineage(self._db, "token", command.name, lineage)
        return result

    def _set_binding(self, context: CommandContext, command: SetBinding, handler: Handler) -> Result:
        self.require_unrestricted(context, "create a binding, which never expires")
        lineage = self.for_new_credential(context, [paths.ROOT])
        result = handler(context, command)
        if result.code is not Code.OK:
            store_lineage(self._db, "binding", command.name, lineage)
        return result

    def _create_share(
        self, context: CommandContext, command: ShareCreate | SetBucketPolicy, handler: Handler
    ) -> Result:
        """The handler caps the share's expiry, as it has since format 5."""
        lineage = self.for_new_credential(context, [command.path])
        result = handler(context, command)
        if result.code is Code.CREATED:
            store_lineage(self._db, "share", command.name, lineage)
        return result

    # Importing. A record that exceeds the importer's bounds is rejected, since a capped copy would differ for ever.

    def _import_token(self, context: CommandContext, command: ImportToken, handler: Handler) -> Result:
        bounds = self.caller_bounds(context)
        # A sign-in extends a personal key, and an issuer's tokens have no bounds.
        has_end = command.bindings is None and not command.token.is_issuer
        self._check_import(bounds, command.expires_at_ms if has_end else None)
        if bounds.requests_per_s:
            raise Rejected(Code.PRECONDITION_FAILED, f"the importing token has a rate limit: use {_UNRESTRICTED}")
        return self._import(context, "token", command.token.name, command, handler)

    def _import_binding(self, context: CommandContext, command: ImportBinding, handler: Handler) -> Result:
        if self.caller_bounds(context) != Bounds():
            raise Rejected(Code.PRECONDITION_FAILED, f"a binding would exceed the importing token: use {_UNRESTRICTED}")
        return self._import(context, "binding", command.binding.name, command, handler)

    def _import_share(self, context: CommandContext, command: ImportShare, handler: Handler) -> Result:
        self._check_import(self.caller_bounds(context), command.expires_at_ms)
        return self._import(context, "share", command.name, command, handler)

    def _check_import(self, bounds: Bounds, expires_at_ms: int | None) -> None:
        if bounds.is_outlived_by(expires_at_ms):
            raise Rejected(Code.PRECONDITION_FAILED, f"it would outlive the importing token: use {_UNRESTRICTED}")

    def _import(
        self,
        context: CommandContext,
        table: CredentialTable,
        name: str,
        command: ImportToken | ImportBinding | ImportShare,
        handler: Handler,
    ) -> Result:
        """The importer states the lineage, and could forge it. So it becomes an ancestor as well."""
        rules = self._meta.rules
        check_range("the number of ancestors", len(command.lineage), 0, rules.ancestors_max)
        for ancestor in command.lineage:
            check_range("the length of an ancestor", len(ancestor.id.encode()), 1, 2 * rules.claim_bytes_max)
            check_range("the rate limit of an ancestor", ancestor.requests_per_s, 0, rules.requests_per_s_max)
        importers = self.for_new_credential(context, [paths.ROOT]) if context.token else []
        lineage = [*(Ancestor(one.id, is_importer=True) for one in importers), *command.lineage]
        result = handler(context, command)
        has_expired = not isinstance(command, ImportBinding) and self._has_expired(command.expires_at_ms)
        if not has_expired:  # otherwise the handler has skipped it, and the name may be another credential's
            store_lineage(self._db, table, name, lineage)
        return result

    def _has_expired(self, expires_at_ms: int | None) -> bool:
        return expires_at_ms is not None and expires_at_ms <= self._meta.clock_ms
