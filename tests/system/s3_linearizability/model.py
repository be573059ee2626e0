"""The sequential specification of an S3 bucket.

Every write has a unique ``name``, which it stores as the object's metadata. An object's ``content`` is the name of the
put or upload that its bytes came from, and stands for its ETag. A result is an S3 error code, or begins with ``OK``.
"""

import itertools
from collections.abc import Iterable
from typing import NamedTuple

from msgspec import Struct

OK = "OK"
NO_KEY = "NoSuchKey"
NO_UPLOAD = "NoSuchUpload"
FAILED = "PreconditionFailed"


class Put(Struct, frozen=True):
    key: str
    name: str
    if_absent: bool = False
    if_match: str | None = None


class Copy(Struct, frozen=True):
    """Copy the content, and replace the metadata. ``source`` may be ``key``."""

    key: str
    name: str
    source: str
    if_source_match: str | None = None


class Delete(Struct, frozen=True):
    key: str
    if_match: str | None = None


class DeleteVersion(Struct, frozen=True):
    key: str
    name: str


class Complete(Struct, frozen=True):
    key: str
    name: str
    if_absent: bool = False


class Abort(Struct, frozen=True):
    key: str
    name: str


class ListParts(Struct, frozen=True):
    key: str
    name: str


class Get(Struct, frozen=True):
    key: str


class Head(Struct, frozen=True):
    key: str


class List(Struct, frozen=True):
    prefix: str = ""
    delimiter: str = ""


class ListVersions(Struct, frozen=True):
    key: str


Read = Get | Head | List | ListVersions | ListParts
Call = Read | Put | Copy | Delete | DeleteVersion | Complete | Abort


class Version(NamedTuple):
    """A version of an object. A delete marker has neither name nor content."""

    key: str
    name: str = ""
    content: str = ""

    def __repr__(self) -> str:
        return f"{self.key}={self.content or 'marker'}({self.name})"


class Bucket(NamedTuple):
    is_versioned: bool
    versions: tuple[Version, ...] = ()
    """Sorted by key, and then from the newest to the oldest."""
    completed: frozenset[str] = frozenset()
    aborted: frozenset[str] = frozenset()
    delete_parity: bool = False
    """The search applies an operation early if it changes nothing and has the recorded result. The result of a delete
    does not show whether the key existed, so every delete must change the state."""

    def versions_of(self, key: str) -> list[Version]:
        return [version for version in self.versions if version.key == key]

    def current(self, key: str) -> Version | None:
        versions = self.versions_of(key)
        return versions[0] if versions and versions[0].content else None

    def with_version(self, new: Version) -> Bucket:
        versions = [old for old in self.versions if self.is_versioned or old.key != new.key]
        if self.is_versioned or new.content:
            versions.insert(0, new)
        return self._replace(versions=tuple(sorted(versions, key=lambda version: version.key)))

    def without_order_of_old_versions(self) -> Bucket:
        """Forget what only ``DeleteVersion`` can reveal."""
        versions = []
        for key, (newest, *older) in itertools.groupby(self.versions, lambda version: version.key):
            versions.append(newest)
            versions += sorted(Version(key, content=old.content) for old in older)
        return self._replace(versions=tuple(versions))

    def has_ended(self, upload: str) -> bool:
        return upload in self.completed or upload in self.aborted


def success(words: Iterable[str]) -> str:
    return " ".join([OK, *words])


def describe_versions(contents: Iterable[str], latest: str, markers: int) -> str:
    return success([*sorted(contents), f"latest={latest}", f"markers={markers}"])


def apply(bucket: Bucket, call: Call) -> tuple[Bucket, set[str]]:
    """Return the bucket after a call, and the results that S3 allows for it."""
    match call:
        case Put(key, name, if_absent, if_match):
            if error := _condition_error(bucket.current(key), if_match, if_absent=if_absent):
                return bucket, {error}
            return bucket.with_version(Version(key, name, name)), {OK}
        case Copy():
            return _copy(bucket, call)
        case Delete(key, if_match):
            if error := _condition_error(bucket.current(key), if_match):
                return bucket, {error}
            return bucket.with_version(Version(key))._replace(delete_parity=not bucket.delete_parity), {OK}
        case DeleteVersion(_, name):
            return bucket._replace(versions=tuple(old for old in bucket.versions if old.name != name)), {OK}
        case Complete():
            return _complete(bucket, call)
        case Abort(_, name):
            if bucket.has_ended(name):
                return bucket, {OK, NO_UPLOAD}
            return bucket._replace(aborted=bucket.aborted | {name}), {OK}
        case _:
            return bucket, {_read(bucket, call)}


def _condition_error(current: Version | None, if_match: str | None, *, if_absent: bool = False) -> str | None:
    if current is None:
        return None if if_match is None else NO_KEY
    if if_absent or if_match not in (None, current.content):
        return FAILED
    return None


def _copy(bucket: Bucket, copy: Copy) -> tuple[Bucket, set[str]]:
    source = bucket.current(copy.source)
    if source is None:
        return bucket, {NO_KEY}
    if error := _condition_error(source, copy.if_source_match):
        return bucket, {error}
    new = Version(copy.key, copy.name, source.content)
    return bucket.with_version(new), {success([new.content])}


def _complete(bucket: Bucket, call: Complete) -> tuple[Bucket, set[str]]:
    if call.name in bucket.aborted:
        return bucket, {NO_UPLOAD}
    if call.name in bucket.completed:  # a repetition may succeed, but writes nothing
        return bucket, {OK, NO_UPLOAD}
    if error := _condition_error(bucket.current(call.key), None, if_absent=call.if_absent):
        return bucket, {error}
    written = bucket.with_version(Version(call.key, call.name, call.name))
    return written._replace(completed=bucket.completed | {call.name}), {OK}


def _read(bucket: Bucket, call: Read) -> str:
    match call:
        case Get(key) | Head(key):
            current = bucket.current(key)
            return NO_KEY if current is None else success([current.content, current.name])
        case List():
            return success(sorted(_listed_entries(bucket, call)))
        case ListVersions(key):
            versions = bucket.versions_of(key)
            contents = [version.content for version in versions if version.content]
            latest = versions[0].content if versions else ""
            return describe_versions(contents, latest, len(versions) - len(contents))
        case ListParts(_, name):
            return NO_UPLOAD if bucket.has_ended(name) else OK


def _listed_entries(bucket: Bucket, call: List) -> set[str]:
    entries = set()
    for key in {version.key for version in bucket.versions if version.key.startswith(call.prefix)}:
        current = bucket.current(key)
        if current is None:
            continue
        rest = key.removeprefix(call.prefix)
        if call.delimiter and call.delimiter in rest:
            entries.add(call.prefix + rest.partition(call.delimiter)[0] + call.delimiter)
        else:
            entries.add(f"{key}={current.content}")
    return entries
