"""Imports, standbys and backups. A copy never gives more access than its source did."""

import json
import tempfile
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from itertools import product
from pathlib import Path
from typing import Self

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.system.exposure import aws_source, documents
from tests.system.exposure.actions.base import Action
from tests.system.exposure.anonymous import compare_site
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Backup, Episode, Standby
from tests.system.exposure.model import ROOT, Model, Restrictions, Statement, is_bucket, is_within


@dataclass(frozen=True)
class Import(Action):
    weight = 2
    bucket: str
    is_listable: bool
    ignores_acls: bool
    statement: Statement | None

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        statements = (None, Statement("d/", lists=True))
        if ROOT not in episode.model.shares:  # the command would reject that
            yield from (cls(*one) for one in product(episode.unused_names, (False, True), (False, True), statements))

    def apply(self, episode: Episode) -> None:
        model = episode.model
        policy = None
        if self.statement is not None:
            policy = documents.policy_document(documents.to_json(self.bucket, self.statement))
            model.policies[self.bucket] = {self.statement}
        responses = aws_source.bucket_responses(
            self.bucket, is_listable=self.is_listable, ignores_acls=self.ignores_acls, policy=policy
        )
        with aws_source.serving(responses) as url:
            credentials = {"AWS_ACCESS_KEY_ID": "source", "AWS_SECRET_ACCESS_KEY": "source-secret"}
            outcome = episode.site.command("import", "--quiet", url, self.bucket[1:], **credentials)
        if not episode.site.fs.exists(f"{self.bucket}/{aws_source.PRIVATE_KEY}"):  # it also fails for what it omits
            raise Difference(Kind.REJECTED, outcome.output + outcome.error)
        model.restrictions[self.bucket] = Restrictions(ignore_public_acls=self.ignores_acls)
        if not self.ignores_acls:
            model.acls.add(f"{self.bucket}/{aws_source.PUBLIC_KEY}")
        if self.is_listable and episode.site.fs.stat(self.bucket).public:  # it may also omit that ACL
            model.acls.add(self.bucket)


def _without_root_share(model: Model, top: str) -> Model:
    """Return the part of the model that belongs to one bucket."""
    part = deepcopy(model)
    part.shares.pop(ROOT, None)
    part.files = {path for path in model.files if is_within(path, top)}
    part.directories = {path for path in model.directories if is_within(path, top)}
    part.links = {link: share for link, share in model.links.items() if is_within(share.path, top)}
    return part


@dataclass(frozen=True)
class StartStandby(Action):
    weight = 0.5
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.standby is None:
            yield cls(ROOT, "everything")
            for path in sorted(episode.model.directories):
                yield cls(path, "bucket" if is_bucket(path) else "directory")

    def apply(self, episode: Episode) -> None:
        episode.standby = Standby(episode.deployment.empty_spare(), self.path)
        UpdateStandby().apply(episode)


@dataclass(frozen=True)
class UpdateStandby(Action):
    weight = 3

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.standby is not None:
            yield cls()

    def apply(self, episode: Episode) -> None:
        assert episode.standby is not None
        site, path = episode.standby
        target = ("--to", site.url, "--to-token", f"@{site.cluster.token}")
        episode.site.command("replicate", "run", path, *target, "--once").expect()
        if path == ROOT:
            at_least = episode.model
        elif is_bucket(path):
            at_least = _without_root_share(episode.model, path)
        else:
            at_least = Model()  # a directory comes without the settings of its bucket, so it may be all private
        compare_site(site, episode.links, at_most=episode.model, at_least=at_least)


@dataclass(frozen=True)
class EraseFromStandby(Action):
    """Replicates a secret, and then deletes its version permanently at the source."""

    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for path, via in product(sorted(episode.model.files), ("current", "overwritten")):
            if episode.standby is not None and is_within(path, episode.standby.path):
                yield cls(path, via)

    def apply(self, episode: Episode) -> None:
        assert episode.standby is not None
        fs = episode.site.fs
        secret = f"secret {episode.step}".encode()
        leaked = fs.write(self.path, secret)
        episode.model.end_acls(self.path)
        UpdateStandby().apply(episode)
        if self.via == "overwritten":
            fs.write(self.path, b"cleaned")
        fs.history.delete(self.path, leaked.revision)
        episode.read_tree()
        UpdateStandby().apply(episode)

        standby = episode.standby.site
        history = standby.get(f"/v1/history{self.path}", standby.root_token)
        for version in json.loads(history)["versions"] if history else ():
            if standby.read_at(self.path, version["at"], standby.root_token) == secret:
                raise Difference(Kind.PAST_EXPOSED, f"the standby serves it at revision {version['at']}")


@dataclass(frozen=True)
class CreateBackup(Action):
    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.model.files:
            yield cls()

    def apply(self, episode: Episode) -> None:
        deployment = episode.deployment
        if episode.backup is None:
            directory = Path(tempfile.mkdtemp(dir=deployment.scratch))
        else:
            directory = episode.backup.directory  # incremental
        for snapshot in episode.site.fs.snapshots.list():  # restores create them, and they would only take time
            episode.site.fs.snapshots.delete(snapshot.name)
        options = ["--recipient", deployment.backup_recipient, "-q"]
        if FORMAT_VERSION >= 11:  # the checker also runs earlier releases, which lack the option
            options.append("--no-former-versions")
        episode.site.command("backup", "create", directory, *options).expect()
        episode.backup = Backup(directory, deepcopy(episode.model))


@dataclass(frozen=True)
class RestoreCluster(Action):
    weight = 0.5

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.backup is not None:
            yield cls()

    def apply(self, episode: Episode) -> None:
        assert episode.backup is not None
        directory, saved = episode.backup
        episode.standby = None
        site = episode.deployment.empty_spare()
        site.command("backup", "restore", directory, "--identity", episode.deployment.backup_identity, "-q").expect()
        compare_site(site, episode.links, at_most=saved, at_least=saved)


@dataclass(frozen=True)
class RestoreBucket(Action):
    """Restores a bucket from the backup to an unused name, with its restrictions, but without any access."""

    weight = 3
    source: str
    target: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        if episode.backup is not None and ROOT not in episode.model.shares:  # the command would reject that
            yield from (cls(*names) for names in product(episode.backup.model.buckets, episode.unused_names))

    def apply(self, episode: Episode) -> None:
        assert episode.backup is not None
        directory, saved = episode.backup
        model = episode.model
        episode.site.command("backup", "restore", directory, "--path", self.source, "--to", self.target, "-q").expect()
        model.restrictions[self.target] = saved.restrictions_at(self.source)
