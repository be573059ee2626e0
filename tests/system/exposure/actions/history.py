"""The ways to get an earlier state back. None of them publishes anything.

They may fail or stop halfway, for example at a conflict. The model therefore looks at which files they have touched.
"""

from abc import abstractmethod
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import ClassVar, Self
from xml.etree import ElementTree

from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, bucket_of, is_bucket, key_of

_STEPS_BACK_MAX = 8


def _recent_steps(episode: Episode) -> range:
    """Return the numbers of the steps to which a restore can return, starting from 1."""
    last = len(episode.revisions)
    return range(max(1, last - _STEPS_BACK_MAX), last)


def _revision_after(episode: Episode, step: int) -> str:
    return str(episode.revisions[step - 1])


class _Restore(Action):
    may_recreate_buckets: ClassVar[bool] = False
    """It can exchange a bucket for another by deleting it first, instead of replacing it in place."""

    @abstractmethod
    def restore(self, episode: Episode) -> None: ...

    def apply(self, episode: Episode) -> None:
        model = episode.model
        before = episode.entries
        published = {path: episode.site.fs.read(path) for path in model.acls}
        self.restore(episode)
        episode.read_tree()
        after = episode.entries

        for path in sorted(model.acls):
            if after[path].revision == before[path].revision:
                continue
            may_stay_public = episode.site.fs.read(path) == published[path]  # that exposes nothing new
            if not (may_stay_public and after[path].public):
                model.end_acls(path)
        for bucket in model.buckets:
            is_another = bucket in before and after[bucket].created_ms != before[bucket].created_ms
            if self.may_recreate_buckets and is_another and not episode.has_stored_shares(bucket):
                model.end_bucket(bucket)
        episode.adopt_restrictions()
        if after == before:
            raise NoEffect


@dataclass(frozen=True)
class RestoreFromTrash(_Restore):
    weight = 3
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        existed = {path for tree in episode.trees for path in tree}
        for path in sorted(existed.difference(episode.model.paths)):
            yield cls(path, "bucket" if is_bucket(path) else "path")

    def restore(self, episode: Episode) -> None:
        episode.site.command("trash", "restore", self.path)


@dataclass(frozen=True)
class RestoreInPlace(_Restore):
    weight = 2
    path: str
    step: int
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for step, path in product(_recent_steps(episode), episode.model.paths):
            if path in episode.trees[step - 1]:
                yield cls(path, step, "bucket" if is_bucket(path) else "path")

    def restore(self, episode: Episode) -> None:
        revision = _revision_after(episode, self.step)
        episode.site.command("trash", "restore", self.path, "--revision", revision, "--replace")


@dataclass(frozen=True)
class RestoreSnapshot(_Restore):
    weight = 2
    path: str
    step: int

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for step, path in product(_recent_steps(episode), [ROOT, *episode.directory_targets()]):
            if path == ROOT or path in episode.trees[step - 1]:
                yield cls(path, step)

    def restore(self, episode: Episode) -> None:
        episode.site.command("snapshot", "restore", self.path, "--revision", _revision_after(episode, self.step))


@dataclass(frozen=True)
class Undo(_Restore):
    weight = 2
    may_recreate_buckets = True
    step: int
    via: str
    """Whose changes are undone: those of the S3 key, or those of the command and the library."""

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (cls(step, via) for step, via in product(_recent_steps(episode), ("s3", "root")))

    def restore(self, episode: Episode) -> None:
        author = episode.site.key.id if self.via == "s3" else "root:root"
        episode.site.command("undo", author, "--since", _revision_after(episode, self.step), "--yes")


@dataclass(frozen=True)
class DeleteLatestVersion(_Restore):
    """Deletes a version or a delete marker, so that the version before it becomes current."""

    weight = 2
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        yield from (cls(path, "command") for path in sorted(episode.model.files))
        existed = {path for tree in episode.trees for path in tree}
        yield from (cls(path, "s3") for path in episode.file_targets() if path in existed)

    def restore(self, episode: Episode) -> None:
        if self.via == "command":
            revision = str(episode.entries[self.path].revision)
            episode.site.command("history", "delete", self.path, "--revision", revision)
            return
        versions = episode.site.s3("GET", f"{bucket_of(self.path)}?versions")
        versions.expect()
        for one in ElementTree.fromstring(versions.output):
            if one.findtext("{*}Key") == key_of(self.path) and one.findtext("{*}IsLatest") == "true":
                episode.site.s3("DELETE", f"{self.path}?versionId={one.findtext('{*}VersionId')}").expect()
