"""The types with which the jobs of the survey are written."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from itertools import batched
from pathlib import Path
from typing import Any, NamedTuple

from bench.signing import BUCKET
from bench.survey.site import Contents, Site, read_local
from raftfs import limits
from raftfs.common.revisions import StoreRevision


@dataclass(frozen=True)
class Work:
    """The input of a job. ``source`` and ``target`` are paths in the store. ``contents`` are the files that are
    concerned. ``before`` is the revision after which ``author`` has changed them."""

    contents: Contents
    source: str = ""
    target: str = ""
    local: Path = field(default_factory=Path)
    before: StoreRevision = field(default=StoreRevision(0))
    author: str = ""

    @property
    def sources(self) -> list[str]:
        return [f"{self.source}/{name}" for name in self.contents]

    @property
    def targets(self) -> dict[str, bytes]:
        return {f"{self.target}/{name}": content for name, content in self.contents.items()}

    @property
    def pairs(self) -> list[tuple[str, str]]:
        return list(zip(self.sources, self.targets, strict=True))


type Way = Callable[[Site, Work], object]
type Prepare = Callable[[Site], Work]


class Job(NamedTuple):
    """``is_correct`` also gets the result of the way. The first way is always measured, as the reference for the
    others. ``prepare_for``: the ways that need a preparation of their own."""

    name: str
    prepare: Prepare
    is_correct: Callable[[Site, Work, Any], bool]
    ways: Mapping[str, Way]
    prepare_for: Mapping[str, Prepare] = {}


def has_target_contents(site: Site, work: Work, _result: object) -> bool:
    return site.read_stored(work.target) == work.contents


def has_local_contents(_site: Site, work: Work, _result: object) -> bool:
    return read_local(work.local) == work.contents


def key_of(path: str) -> str:
    return path.removeprefix(f"/{BUCKET}/")


def delete_objects(site: Site, bucket: str, objects: list[dict[str, str]]) -> None:
    for batch in batched(objects, limits.S3_OBJECTS_DELETED_MAX, strict=False):
        site.s3.delete_objects(Bucket=bucket, Delete={"Objects": batch, "Quiet": True})
