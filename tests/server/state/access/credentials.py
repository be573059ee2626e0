"""Builds the commands that create credentials, and a store that applies them."""

import itertools
from typing import Any

from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.commands import Code
from raftfs.server.state.reads.access import read_bindings, read_shares, read_tokens
from tests.server.state.driver import Driver

HOUR_MS = 3_600_000
ANN, BOB = c.Person("sso", "ann"), c.Person("sso", "bob")
digests = (number.to_bytes(32, "little") for number in itertools.count(1))


def grants(*texts: str) -> list[c.Grant]:
    return [c.Grant(*text.split(":")) for text in texts]


def token(name: str, grant: str = "admin:/", **fields: Any) -> c.TokenCreate:
    return c.TokenCreate(name, grants(grant), next(digests), **fields)


def dependent(name: str, **fields: Any) -> c.CreateDependentKey:
    return c.CreateDependentKey(name, next(digests), "s" * 40, **fields)


def temporary(name: str, **fields: Any) -> c.CreateDependentKey:
    return dependent(name, expires_ms=HOUR_MS, is_temporary=True, **fields)


def link(name: str) -> c.ShareCreate:
    return c.ShareCreate(name, "/team", next(digests))


def binding(name: str, grant: str = "admin:/") -> c.SetBinding:
    return c.SetBinding(name, "sso", "groups", name, grants(grant))


def imported(command: c.TokenCreate, expires_at_ms: int | None = None, **fields: Any) -> c.ImportToken:
    return c.ImportToken(command, None, expires_at_ms, 0, None, None, None, None, **fields)


class Store(Driver):
    def code(self, command: c.Command, by: c.Token | None = None) -> Code:
        return self.do(command, token=by.id if by else 0).code

    def must(self, command: c.Command, by: c.Token | None = None) -> None:
        result = self.do(command, token=by.id if by else 0)
        assert result.code < Code.NOT_FOUND, result

    def create(self, command: c.TokenCreate | c.CreateDependentKey | c.SignIn, by: c.Token | None = None) -> c.Token:
        self.must(command, by)
        found = self.reader.run_query(find_token, digest=command.digest)
        assert found is not None
        return found

    def sign_in(self, person: c.Person, *names: str, **fields: Any) -> c.Token:
        numbers = [one.number for one in self.reader.run_query(read_bindings) if one.name in names]
        return self.create(c.SignIn(person, numbers, next(digests), **fields))

    def works(self, one: c.Token) -> bool:
        return self.code(c.CommitFile("/team/f", 0, b""), one) < Code.NOT_FOUND

    def names(self) -> set[str]:
        found = [
            *self.reader.run_query(read_tokens),
            *self.reader.run_query(read_shares, self.now_ms),
            *self.reader.run_query(read_bindings),
        ]
        return {one.name for one in found}
