"""Tokens for one directory, and users. They create links and shares, and are readers too."""

import secrets
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self

from raftfs.common.net.tokens import s3_token
from tests.system.exposure import documents
from tests.system.exposure.actions.base import Action
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Credential, Episode


def _tokens(episode: Episode) -> list[str]:
    return [name for name, credential in episode.credentials.items() if not credential.is_user]


def _scopes(episode: Episode) -> list[str]:
    """Buckets, and a home directory in each. They need not exist."""
    return [scope for bucket in episode.names for scope in (bucket, f"{bucket}/d")]


def _revoke_in_model(episode: Episode, name: str) -> None:
    episode.revoked_tokens.append(episode.credentials.pop(name).token)
    episode.model.end_links_of(name)


def _set_new_secret(episode: Episode, user: str, policies: list[str] | None = None) -> str:
    """Return the token with which an S3 gateway acts for the user."""
    secret = secrets.token_hex(16)
    episode.site.fs.admin.users.set(user, secret=secret, policies=policies)
    return s3_token(secret, user)


@dataclass(frozen=True)
class CreateToken(Action):
    """Reuses the names of revoked tokens. A token that is replaced by one with other permissions is revoked."""

    weight = 3
    name: str
    scope: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for name, scope in product(episode.token_names, _scopes(episode)):
            if name not in episode.credentials:
                yield cls(name, scope, "new")
            elif episode.credentials[name].scope != scope:
                yield cls(name, scope, "replace")

    def apply(self, episode: Episode) -> None:
        is_replaced = self.via == "replace"
        token = episode.site.fs.admin.tokens.create(self.name, [f"writer:{self.scope}"], replace=is_replaced)
        if is_replaced:
            _revoke_in_model(episode, self.name)
        episode.credentials[self.name] = Credential(self.name, self.scope, token, episode.step)


@dataclass(frozen=True)
class RevokeToken(Action):
    """Ends the token's links. Its public shares stay and are listed, unless ``--shares`` is given."""

    weight = 1.5
    name: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(name, via) for name, via in product(_tokens(episode), ("library", "command", "--shares")))

    def apply(self, episode: Episode) -> None:
        model = episode.model
        published = [path for path, share in model.shares.items() if share.author == self.name]
        _revoke_in_model(episode, self.name)
        if self.via == "library":
            episode.site.fs.admin.tokens.revoke(self.name)
        elif self.via == "--shares":
            episode.site.command("token", "revoke", self.name, "--shares").expect()
            for path in published:
                del model.shares[path]
        else:
            outcome = episode.site.command("token", "revoke", self.name)
            outcome.expect()
            if not all(map(outcome.names, published)):
                raise Difference(Kind.SILENT_REMAINDER, f"{published} stay public: {outcome.text}")
        model.disown_shares_of(self.name)


@dataclass(frozen=True)
class CreateUser(Action):
    bucket: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.user_name not in episode.credentials:
            yield from map(cls, episode.names)

    def apply(self, episode: Episode) -> None:
        name = episode.user_name
        episode.site.fs.admin.policies.set(name, documents.user_policy(self.bucket))
        token = _set_new_secret(episode, name, [name])
        episode.credentials[name] = Credential(name, self.bucket, token, episode.step, is_user=True)


@dataclass(frozen=True)
class ChangeUser(Action):
    """Deleting or disabling a user ends its links, and enabling it does not revive them."""

    weight = 1.5
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        user = episode.credentials.get(episode.user_name)
        if user is not None:
            yield cls("delete")
            yield cls("disable" if user.is_enabled else "enable")

    def apply(self, episode: Episode) -> None:
        name = episode.user_name
        if self.via == "delete":
            episode.site.command("user", "delete", name).expect()
            _revoke_in_model(episode, name)
        else:
            episode.site.fs.admin.users.set(name, enabled=self.via == "enable")
            episode.credentials[name].is_enabled = self.via == "enable"
            episode.model.end_links_of(name)


@dataclass(frozen=True)
class RenewSecret(Action):
    """Ends the old secret, and nothing else."""

    name: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(name, "user" if one.is_user else "token") for name, one in episode.credentials.items())

    def apply(self, episode: Episode) -> None:
        credential = episode.credentials[self.name]
        episode.revoked_tokens.append(credential.token)
        if credential.is_user:
            credential.token = _set_new_secret(episode, self.name)
        else:
            grants = [f"writer:{credential.scope}"]
            credential.token = episode.site.fs.admin.tokens.create(self.name, grants, replace=True)
