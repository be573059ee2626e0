"""Random sign-ins, keys and revocations against a model that knows each token's permissions as a set."""

import random
from dataclasses import dataclass
from pathlib import Path

import pytest

from raftfs.common import paths
from raftfs.server.state import commands as c
from raftfs.server.state.access.tokens import find_token
from raftfs.server.state.reads.access import read_bindings, read_personal_tokens
from raftfs.server.state.rules import ROLES
from tests.server.state.driver import CheckedDriver

_PATHS = ("/", "/a", "/a/b", "/c")
_SESSION_MS, _KEY_MS = 20_000, 60_000
Permissions = set[tuple[str, str]]


def permissions(grants: list[c.Grant]) -> Permissions:
    return {
        (role, path)
        for grant in grants
        for role in ROLES[: ROLES.index(grant.role) + 1]
        for path in _PATHS
        if paths.is_inside(path, grant.prefix)
    }


@dataclass
class ModelToken:
    subject: str
    is_session: bool
    grants: list[c.Grant]
    bindings: set[str]
    signed_in_ms: int


class Model:
    def __init__(self) -> None:
        self.bindings: dict[str, list[c.Grant]] = {}
        self.tokens: dict[bytes, ModelToken] = {}

    def expire(self, now_ms: int) -> None:
        self.tokens = {
            digest: one
            for digest, one in self.tokens.items()
            if now_ms < one.signed_in_ms + (_SESSION_MS if one.is_session else _KEY_MS)
        }

    def set_binding(self, name: str, grants: list[c.Grant] | None) -> None:
        if self.bindings.pop(name, None) != grants:
            self.tokens = {digest: one for digest, one in self.tokens.items() if name not in one.bindings}
        if grants is not None:
            self.bindings[name] = grants

    def sign_in(self, subject: str, names: set[str], digest: bytes, now_ms: int) -> None:
        for key_digest, key in [*self.tokens.items()]:
            if key.subject == subject and not key.is_session:
                del self.tokens[key_digest]
                self.add_key(key_digest, subject, key.grants, names, now_ms)
        if names:
            self.tokens[digest] = ModelToken(subject, True, self.granted(names), names, now_ms)

    def add_key(self, digest: bytes, subject: str, grants: list[c.Grant], names: set[str], signed_in_ms: int) -> None:
        if permissions(grants) <= permissions(self.granted(names)):
            used = {name for name in names for one in grants if permissions([one]) <= permissions(self.bindings[name])}
            self.tokens[digest] = ModelToken(subject, False, grants, used, signed_in_ms)

    def granted(self, names: set[str]) -> list[c.Grant]:
        return [grant for name in names for grant in self.bindings[name]]


@pytest.mark.sample(1)
@pytest.mark.parametrize("seed", range(3))
def test_valid_tokens_and_their_permissions_match_the_model(tmp_path: Path, seed: int) -> None:
    rng, model, keys_seen = random.Random(seed), Model(), set()
    with CheckedDriver(tmp_path / "state.db") as driver:
        driver.do(c.SetSettings({"session_s": _SESSION_MS // 1000, "personal_key_s": _KEY_MS // 1000}))
        for _ in range(400):
            driver.now_ms += rng.choice((0, 0, 999, 4999))
            model.expire(now_ms := driver.now_ms + 1)
            name, subject, digest, draw = rng.choice("xyz"), rng.choice("12"), rng.randbytes(32), rng.random()
            grants = [c.Grant(rng.choice(ROLES), rng.choice(_PATHS)) for _ in range(rng.randint(1, 2))]
            if draw < 0.1:
                driver.do(c.SetBinding(name, "p", "groups", name, grants, replace=True))
                model.set_binding(name, grants)
            elif draw < 0.12:
                driver.do(c.DeleteBinding(name))
                model.set_binding(name, None)
            elif draw < 0.14:
                driver.do(c.RevokePerson("p", subject))
                model.tokens = {key: one for key, one in model.tokens.items() if one.subject != subject}
            elif draw < 0.4 or not model.tokens:
                matched = [one for one in driver.reader.run_query(read_bindings) if rng.random() < 0.8]
                driver.do(c.SignIn(c.Person("p", subject), [one.number for one in matched], digest))
                model.sign_in(subject, {one.name for one in matched}, digest, now_ms)
            else:
                caller_digest, caller = rng.choice([*model.tokens.items()])
                command = c.CreatePersonalKey(digest.hex()[:16], grants, digest)
                driver.do(command, token=driver.reader.run_query(find_token, digest=caller_digest).id)
                if caller.is_session:
                    model.add_key(digest, caller.subject, grants, caller.bindings, caller.signed_in_ms)
            sessions, keys = (
                driver.reader.run_query(read_personal_tokens, None, now_ms, is_session=kind) for kind in (True, False)
            )
            assert {one.digest: (one.person.subject, permissions(one.grants)) for one in (*sessions, *keys)} == {
                digest: (one.subject, permissions(one.grants)) for digest, one in model.tokens.items()
            }
            keys_seen |= {one.id for one in keys}
    assert len(keys_seen) > 10
