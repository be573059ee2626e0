"""The ways to get an earlier state back. None of them publishes anything.

They may fail or stop halfway, for example at a conflict. The model therefore looks at which files they have touched.
"""

from abc import abstractmethod
from collections.abc import Iterator
from copy import deepcopy
from dataclasses import dataclass
from itertools import product
from typing import ClassVar, Self
from xml.etree import ElementTree

from raftfs.models import Entry
from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.actions.policies import PutPolicy
from tests.system.exposure.actions.shares import CreateLink, CreateShare, ShareAsToken
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import Episode
from tests.system.exposure.model import ROOT, bucket_of, is_bucket, key_of

_STEPS_BACK_MAX = 8


def _recent_steps(episode: Episode) -> range:
    """Return the numbers of the steps to which a restore can return, starting from 1."""
    last = len(episode.revisions)
    return range(max(1, last - _STEPS_BACK_MAX), last)


def _revision_after(episode: Episode, step: int) -> str:
    return str(episode.revision_after(step))


def _allow_endings(episode: Episode, before: dict[str, Entry]) -> None:
    """A share or a link may have ended if its path could have been missing for a moment."""
    model = episode.model
    if before != episode.entries:
        for path in {share.path for share in [*model.shares.values(), *model.links.values()]} - {ROOT}:
            episode.allow_end_of_share(path)
            episode.allow_end_of_links(path)


class _Restore(Action):
    is_atomic: ClassVar[bool] = True
    """Otherwise it can exchange an entry for another by deleting it first, instead of replacing it in place."""

    @abstractmethod
    def restore(self, episode: Episode) -> None: ...

    def apply(self, episode: Episode) -> None:
        model = episode.model
        before = episode.entries
        published = {path: episode.site.fs.read(path) for path in model.acls & model.files}
        self.restore(episode)
        episode.read_tree()
        episode.past.note_restore(is_atomic=self.is_atomic)
        after = episode.entries

        for path in sorted(model.acls):
            if after[path].revision == before[path].revision and not is_bucket(path):
                continue
            # The same data exposes nothing new, and the ACL of a bucket is one of its settings.
            may_stay_public = is_bucket(path) or episode.site.fs.read(path) == published[path]
            if not (may_stay_public and after[path].public):
                model.acls.discard(path)
        if not self.is_atomic:
            _allow_endings(episode, before)
        for bucket in model.buckets:
            is_another = bucket in before and after[bucket].created_ms != before[bucket].created_ms
            if not self.is_atomic and is_another and not episode.has_stored_shares(bucket):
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
    is_atomic = False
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
class UndoPublication(Action):
    """An undo leaves a share, a link or a policy. It must name it and fail, and ``raftfs changes`` must show it."""

    publication: CreateShare | CreateLink | PutPolicy
    path: str
    author: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for via, action in (("share", CreateShare), ("share", ShareAsToken), ("link", CreateLink)):
            yield from (cls(one, one.path, one.author or "root:root", via) for one in action.candidates(episode))
        yield from (cls(one, one.bucket, episode.site.key.id, "policy") for one in PutPolicy.candidates(episode))

    def apply(self, episode: Episode) -> None:
        # Shares have no revision of their own, so the undo would also cover those of the steps just before.
        episode.site.fs.mkdir("/mark")
        episode.site.fs.remove("/mark", recursive=True)
        since = str(episode.site.fs.revision())
        before = deepcopy(episode.model)
        self.publication.apply(episode)
        if episode.model == before:
            raise NoEffect
        changes = episode.site.command("changes", self.author, "--since", since)
        changes.expect()
        undone = episode.site.command("undo", self.author, "--since", since, "--yes")
        if undone.succeeded or not undone.names(self.path):
            raise Difference(Kind.SILENT_REMAINDER, f"the undo says: {undone.text}")
        if not changes.names(self.path):
            raise Difference(Kind.SILENT_REMAINDER, f"the changes are: {changes.text}")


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
