"""Bucket policies, as AWS's clients replace them and as MinIO's clients edit them."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self

from tests.system.exposure import documents
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.deployment import Outcome
from tests.system.exposure.documents import JsonStatement
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, Statement, is_within

_PREFIXES = ("", "d/", "e/")
STATEMENTS = [Statement(prefix, lists) for prefix in _PREFIXES for lists in (False, True)]
_CLIENTS = {"aws": {"User-Agent": "Boto3/1.40"}, "minio": {"User-Agent": "MinIO (linux; amd64) minio-go/v7"}}


def _read(episode: Episode, bucket: str, client: str) -> list[JsonStatement]:
    outcome = episode.site.s3("GET", f"{bucket}?policy", headers=_CLIENTS[client])
    if outcome.error == "NoSuchBucketPolicy":
        return []
    outcome.expect()
    return documents.statements_in(outcome.output)


def _write(episode: Episode, bucket: str, client: str, statements: list[JsonStatement]) -> Outcome:
    outcome = episode.site.s3("PUT", f"{bucket}?policy", documents.policy_document(statements), _CLIENTS[client])
    share = episode.model.shares.get(bucket)
    if client == "minio" and share is not None and episode.model.is_suspended(share, bucket):
        episode.allow_end_of_share(bucket)  # the policy has not shown it, so its statement is missing
    return outcome


def _delete(episode: Episode, bucket: str, client: str) -> None:
    model = episode.model
    outcome = episode.site.s3("DELETE", f"{bucket}?policy", headers=_CLIENTS[client])
    if ROOT not in model.shares:  # or the response may say that the root keeps the bucket public
        outcome.expect()
    model.delete_policy(bucket, with_acl=client == "minio" or bucket not in model.policies)


@dataclass(frozen=True)
class PutPolicy(Action):
    weight = 2
    bucket: str
    statement: Statement

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(bucket, statement) for bucket, statement in product(episode.model.buckets, STATEMENTS))

    def apply(self, episode: Episode) -> None:
        outcome = _write(episode, self.bucket, "aws", documents.to_json(self.bucket, self.statement))
        if not outcome.expect(episode.model.accepts_policy(self.bucket, [self.statement])):
            raise NoEffect
        episode.model.policies[self.bucket] = {self.statement}


@dataclass(frozen=True)
class Deny(Action):
    """Replaces the policy with a denial of reads, or adds one to it."""

    weight = 2
    bucket: str
    statement: Statement
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for bucket, statement in product(episode.model.buckets, STATEMENTS):
            denial = statement._replace(denies=True)
            yield cls(bucket, denial, "alone")
            if bucket in episode.model.policies:
                yield cls(bucket, denial, "added")

    def apply(self, episode: Episode) -> None:
        statements = {self.statement}
        if self.via == "added":
            statements |= episode.model.policies[self.bucket]
        parts = [part for one in sorted(statements) for part in documents.to_json(self.bucket, one)]
        outcome = _write(episode, self.bucket, "aws", parts)
        if not outcome.expect(episode.model.accepts_policy(self.bucket, statements)):
            raise NoEffect
        episode.model.policies[self.bucket] = statements


@dataclass(frozen=True)
class DenyChanges(Action):
    """A policy does not restrict keys, so this one would protect nothing, and is rejected."""

    weight = 0.3
    bucket: str
    action: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(*one) for one in product(episode.model.buckets, ("s3:PutObject", "s3:DeleteObject")))

    def apply(self, episode: Episode) -> None:
        (denial,) = documents.to_json(self.bucket, Statement("", lists=False, denies=True))
        _write(episode, self.bucket, "aws", [denial | {"Action": [self.action]}]).expect(success=False)


@dataclass(frozen=True)
class DeletePolicy(Action):
    bucket: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(bucket, via) for bucket, via in product(episode.model.buckets, (*_CLIENTS, "command")))

    def apply(self, episode: Episode) -> None:
        if self.via == "command":
            episode.site.command("bucket", "set", self.bucket[1:], "--policy", "none").expect()
            episode.model.delete_policy(self.bucket, with_acl=False)
        else:
            _delete(episode, self.bucket, self.via)


@dataclass(frozen=True)
class WriteBackPolicy(Action):
    """Changes nothing."""

    weight = 2
    bucket: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(bucket, via) for bucket, via in product(episode.model.buckets, _CLIENTS))

    def apply(self, episode: Episode) -> None:
        statements = _read(episode, self.bucket, self.via)
        if not statements:
            raise NoEffect
        outcome = _write(episode, self.bucket, self.via, statements)
        is_pointless = self.via == "minio" and outcome.error == "InvalidBucketState"
        if not episode.model.restrictions_at(self.bucket).block_public_policy and not is_pointless:
            outcome.expect()


@dataclass(frozen=True)
class AddToPolicy(Action):
    """Like ``mc anonymous set download``: the other statements are written back."""

    weight = 2
    bucket: str
    statement: Statement
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for bucket, statement, via in product(episode.model.buckets, STATEMENTS, _CLIENTS):
            if statement not in episode.model.policies.get(bucket, ()):
                yield cls(bucket, statement, via)

    def apply(self, episode: Episode) -> None:
        statements = _read(episode, self.bucket, self.via) + documents.to_json(self.bucket, self.statement)
        outcome = _write(episode, self.bucket, self.via, statements)
        if not outcome.expect(episode.model.accepts_policy(self.bucket, [self.statement])):
            raise NoEffect
        episode.model.policies.setdefault(self.bucket, set()).add(self.statement)


@dataclass(frozen=True)
class RemoveFromPolicy(Action):
    """Like ``mc anonymous set none``. It also ends the share that the removed statements have shown."""

    bucket: str
    prefix: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        model = episode.model
        if ROOT in model.shares:  # no policy can end that
            return
        for bucket, prefix in product(model.buckets, _PREFIXES):
            if model.restrictions_at(bucket).block_public_policy:
                continue
            step = cls(bucket, prefix)
            is_stored = any(one.prefix == prefix and not one.denies for one in model.policies.get(bucket, ()))
            if step._is_shared(episode) or (is_stored and step._directory not in model.shares):
                yield step

    @property
    def _directory(self) -> str:
        return f"{self.bucket}/{self.prefix}".rstrip("/")

    def _is_shared(self, episode: Episode) -> bool:
        model = episode.model
        shares = model.effective_shares(self._directory)
        return self._directory in model.directories and any(one.path == self._directory for one in shares)

    def apply(self, episode: Episode) -> None:
        model = episode.model
        shown = _read(episode, self.bucket, "minio")
        remaining = [one for one in shown if not documents.is_for_prefix(one, self.bucket, self.prefix)]
        if not remaining:
            _delete(episode, self.bucket, "minio")
            return
        outcome = _write(episode, self.bucket, "minio", remaining)
        model.shares.pop(self._directory, None)
        has_other_shares = any(is_within(path, self.bucket) for path in model.shares)
        if not (has_other_shares and outcome.error == "InvalidBucketState"):  # which says that they remain
            outcome.expect()
        kept = {one for one in model.policies.pop(self.bucket, ()) if one.prefix != self.prefix or one.denies}
        if kept:
            model.policies[self.bucket] = kept
