"""Changes to files, directories and buckets that do not ask for public access."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import product
from typing import Self

from tests.system.exposure.actions.base import Action, NoEffect
from tests.system.exposure.differences import Difference, Kind
from tests.system.exposure.episode import FILE_KEYS, Episode
from tests.system.exposure.model import is_bucket, is_within

_DEPTH_MAX = 4


def delete_object(episode: Episode, path: str) -> None:
    """S3 removes a directory with its last key, unless it is shared."""
    model = episode.model
    episode.site.s3("DELETE", path).expect()
    for share in [*model.shares.values(), *model.links.values()]:
        if share.path != path and is_within(path, share.path) and not episode.site.fs.exists(share.path):
            raise Difference(Kind.WITHHELD, f"the shared directory {share.path} was deleted with its last key")


@dataclass(frozen=True)
class Write(Action):
    """Also reuses the name of a bucket, without a request to create one."""

    weight = 3
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        yield from (cls(path, "write") for path in episode.file_targets())
        yield from (cls(path, "append") for path in sorted(episode.model.files))
        yield from (cls(f"{name}/{key}", "new bucket") for name, key in product(episode.unused_names, FILE_KEYS))

    def apply(self, episode: Episode) -> None:
        write = episode.site.fs.append if self.via == "append" else episode.site.fs.write
        write(self.path, f"step {len(episode.revisions)}".encode(), parents=True)
        episode.model.end_acls(self.path)


@dataclass(frozen=True)
class Move(Action):
    """Replaces the target, if there is one. It keeps its shares, links and history, and a bucket its settings."""

    weight = 4
    source: str
    target: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        model = episode.model
        for source, target in product(sorted(model.files), episode.file_targets()):
            if source != target:
                yield cls(source, target, "file")
        for source, target in product(sorted(model.directories), episode.directory_targets()):
            if is_within(source, target) or is_within(target, source):
                continue
            moved = [target + path.removeprefix(source) for path in model.paths if is_within(path, source)]
            if all(path.count("/") <= _DEPTH_MAX for path in moved):
                yield cls(source, target, "bucket" if is_bucket(source) or is_bucket(target) else "directory")

    def apply(self, episode: Episode) -> None:
        episode.site.fs.rename(self.source, self.target, replace=True, parents=True)
        episode.model.end_acls(self.source)
        episode.model.end_acls(self.target)
        episode.adopt_restrictions()
        episode.last_move = (self.source, self.target)


@dataclass(frozen=True)
class MoveBack(Move):
    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        return (step for step in super().candidates(episode) if (step.target, step.source) == episode.last_move)


@dataclass(frozen=True)
class Copy(Move):
    weight = 1

    def apply(self, episode: Episode) -> None:
        episode.site.fs.copy(self.source, self.target, replace=True, parents=True)
        episode.model.end_acls(self.target)
        episode.adopt_restrictions()


@dataclass(frozen=True)
class ChangeType(Action):
    """Replaces a file with a directory, or a directory with a file."""

    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for path in episode.model.paths:
            if not is_bucket(path) and path.count("/") < _DEPTH_MAX:
                yield cls(path, "directory" if path in episode.model.files else "file")

    def apply(self, episode: Episode) -> None:
        episode.site.command("rm", "-r", self.path).expect()
        episode.site.fs.write(f"{self.path}/x" if self.via == "directory" else self.path, b"other type", parents=True)
        episode.model.end_acls(self.path)


@dataclass(frozen=True)
class Recreate(Action):
    """Deletes a file or a directory in a bucket, and creates another one with its name at once."""

    weight = 2
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        for path, via in product(episode.model.paths, ("rm", "transaction")):
            if not is_bucket(path) and path.count("/") < _DEPTH_MAX:
                yield cls(path, via)

    def apply(self, episode: Episode) -> None:
        file = self.path if self.path in episode.model.files else f"{self.path}/x"
        if self.via == "rm":
            episode.site.fs.remove(self.path, recursive=True)
            episode.site.fs.write(file, b"next owner", parents=True)
        else:
            with episode.site.fs.transaction() as changes:
                changes.remove(self.path, recursive=True)
                changes.write(file, b"next owner", parents=True)
        episode.model.end_access(self.path)
        episode.past.note_reuse(self.path)


@dataclass(frozen=True)
class Delete(Action):
    weight = 2
    path: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        yield from (cls(path, "s3") for path in sorted(episode.model.files))
        yield from (cls(path, "rm") for path in episode.model.paths if not is_bucket(path))

    def apply(self, episode: Episode) -> None:
        if self.via == "s3":
            delete_object(episode, self.path)
        else:
            episode.site.command("rm", "-r", self.path).expect()


@dataclass(frozen=True)
class DeleteBucket(Action):
    weight = 2
    bucket: str
    via: str

    @classmethod
    def candidates(cls, episode: Episode) -> Iterator[Self]:
        ways = ("s3", "s3 with force", "command", "rm", "transaction")
        return (cls(bucket, via) for bucket, via in product(episode.model.buckets, ways))

    def apply(self, episode: Episode) -> None:
        site = episode.site
        match self.via:
            case "s3":
                self._empty_and_delete(episode)
            case "s3 with force":
                site.s3("DELETE", self.bucket, headers={"x-minio-force-delete": "true"}).expect()
            case "command":
                site.command("bucket", "delete", self.bucket[1:], "--force", "--yes").expect()
            case "rm":
                site.command("rm", "-r", self.bucket).expect()
            case "transaction":  # no reader sees the name unused
                with site.fs.transaction() as changes:
                    changes.remove(self.bucket, recursive=True)
                    changes.write(f"{self.bucket}/d/x", b"next tenant", parents=True)
        episode.model.end_bucket(self.bucket)
        episode.past.note_reuse(self.bucket)

    def _empty_and_delete(self, episode: Episode) -> None:
        for entry in list(episode.site.fs.list(self.bucket)):
            episode.site.command("rm", "-r", entry.path).expect()
        outcome = episode.site.s3("DELETE", self.bucket)
        if outcome.error == "BucketNotEmpty":  # it has versions
            raise NoEffect
        outcome.expect()
