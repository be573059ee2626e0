"""Bindings, which map the claims of an identity provider to grants.

A binding never changes. A replacement gets a new number, and the sessions and personal keys that came from the old
number are revoked in the same command, so that no cache holds outdated grants.
"""

import sqlite3
from collections.abc import Iterable
from typing import Any

import msgspec

from raftfs.server.state.access.ancestors import decode_lineage
from raftfs.server.state.access.tokens import check_claim_text, check_grants, check_name, decode_grants, revoke_tokens
from raftfs.server.state.commands import Binding, ClaimCondition, Code, DeleteBinding, Result, SetBinding
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.schema import StateMeta


def list_bindings(db: sqlite3.Connection, provider: str | None = None) -> list[Binding]:
    return _select_bindings(db, "coalesce(provider = ?, 1)", provider)


def find_binding(db: sqlite3.Connection, *, name: str | None = None, number: int | None = None) -> Binding | None:
    column, value = ("number", number) if name is None else ("name", name)
    return next(iter(_select_bindings(db, f"{column} = ?", value)), None)


def _select_bindings(db: sqlite3.Connection, where: str, value: str | int | None) -> list[Binding]:
    cursor = db.execute(f"SELECT * FROM binding WHERE {where} ORDER BY name", (value,))
    columns = [column[0] for column in cursor.description]  # they depend on the format
    return [_binding_from_row(dict(zip(columns, row, strict=True))) for row in cursor]


def _binding_from_row(row: dict[str, Any]) -> Binding:
    conditions = []
    if row.get("conditions") is not None:
        conditions = msgspec.msgpack.decode(row["conditions"], type=list[ClaimCondition])
    return Binding(
        number=row["number"],
        name=row["name"],
        provider=row["provider"],
        claim=row["claim"],
        value=row["value"],
        created_ms=row["created_ms"],
        grants=decode_grants(row["grants"]),
        conditions=conditions,
        lineage=decode_lineage(row.get("lineage")),
    )


def encode_binding_numbers(bindings: Iterable[Binding]) -> str:
    """Return the value of the column ``token.bindings``. Each number has a space on both sides, for ``instr``."""
    return "".join(f" {one.number} " for one in bindings)


class BindingCommandHandler:
    """Applies the binding commands, which do not change the tree's revision."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta) -> None:
        self._db, self._meta = db, meta

    def set(self, _context: CommandContext, command: SetBinding) -> Result:
        rules = self._meta.rules
        _validate_binding(command, rules)
        content = (command.provider, command.claim, command.value)
        if (existing := find_binding(self._db, name=command.name)) is not None:
            is_same_claim = (existing.provider, existing.claim, existing.value) == content
            if is_same_claim and existing.conditions == command.conditions and existing.grants == command.grants:
                return Result(Code.OK, self._meta.revision)
            if not command.replace:
                raise Rejected(Code.ALREADY_EXISTS, f"binding {command.name!r} already exists: replace or delete it")
            self._delete(existing)
        elif self._db.execute("SELECT count(*) FROM binding").fetchone()[0] >= rules.bindings_max:
            raise Rejected(Code.INVALID, f"the limit of {rules.bindings_max} bindings has been reached: delete some")
        self._db.execute(
            "INSERT INTO binding (name, provider, claim, value, created_ms, grants) VALUES (?, ?, ?, ?, ?, ?)",
            (command.name, *content, self._meta.clock_ms, msgspec.msgpack.encode(command.grants)),
        )
        if command.conditions:
            encoded = msgspec.msgpack.encode(command.conditions)
            self._db.execute("UPDATE binding SET conditions = ? WHERE name = ?", (encoded, command.name))
        return Result(Code.CREATED if existing is None else Code.REPLACED, self._meta.revision)

    def delete(self, _context: CommandContext, command: DeleteBinding) -> Result:
        if (existing := find_binding(self._db, name=command.name)) is None:
            raise Rejected(Code.NOT_FOUND, f"there is no binding {command.name!r}")
        self._delete(existing)
        return Result(Code.OK, self._meta.revision)

    def _delete(self, binding: Binding) -> None:
        self._db.execute("DELETE FROM binding WHERE number = ?", (binding.number,))
        revoke_tokens(self._db, "instr(bindings, ?)", [encode_binding_numbers([binding])])


def _validate_binding(command: SetBinding, rules: Rules) -> None:
    check_name("binding", command.name, rules)
    check_name("provider", command.provider, rules)
    check_range("the number of conditions", len(command.conditions), 0, rules.binding_conditions_max)
    if command.conditions and (command.claim or command.value):
        raise Rejected(Code.INVALID, "a binding has either a claim and a value, or conditions")
    for condition in command.conditions or [ClaimCondition(command.claim, command.value)]:
        check_claim_text("the claim's name", condition.claim, rules)
        check_claim_text("the claim's value", condition.text, rules)
    if not command.grants:
        raise Rejected(Code.INVALID, "a binding needs at least one grant")
    check_grants("binding", command.grants, rules)
