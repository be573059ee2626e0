"""The expected contents of a bucket: its files, the versions of each path, and its state after each earlier step.

Paths are relative to the bucket. A directory counts only while it contains a file, because the interfaces differ in
whether they remove empty directories.
"""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from typing import NamedTuple

DIRECTORIES = ("d", "e")
PATHS = ("a", "b", "d/a", "d/b", "e/a", "e/b")
NULL_ID = "null"


@dataclass(eq=False)
class Version:
    """A content at a path. The store chooses the other fields, so they are filled in after the step."""

    content: bytes
    origin: int | None = None
    """The revision at which the content was written. A rename preserves it."""
    version_id: str = NULL_ID
    etags: dict[str, str] = field(default_factory=dict)
    """By interface."""


@dataclass(frozen=True)
class Deletion:
    has_marker: bool
    """Whether S3 lists it, which it does if the bucket had versioning."""


@dataclass(frozen=True)
class Drafts:
    """Any number of versions that the model does not predict, such as the empty file that a mount creates."""


HistoryEntry = Version | Deletion | Drafts


@dataclass(frozen=True)
class Checkpoint:
    """The files after the step with this number."""

    step: int
    revision: int
    files: dict[str, Version]


class BucketSettings(NamedTuple):
    has_versioning: bool = False
    tags: dict[str, str] | None = None
    cors_origin: str | None = None


@dataclass
class Model:
    histories: dict[str, tuple[HistoryEntry, ...]] = field(default_factory=lambda: dict.fromkeys(PATHS, ()))
    """Newest first."""
    checkpoints: tuple[Checkpoint, ...] = ()
    """Newest first."""
    forgotten: frozenset[int | None] = frozenset()
    """The origins of permanently deleted versions."""
    paths_with_forgotten: frozenset[str] = frozenset()
    """The paths at which a version was permanently deleted."""
    settings: BucketSettings = field(default_factory=BucketSettings)
    tags: dict[Version, dict[str, str]] = field(default_factory=dict)
    """Of the versions that were tagged. Others may have inherited tags."""
    public_flags: dict[Version, bool] = field(default_factory=dict)
    """Of the versions that were made public or private."""
    published: frozenset[tuple[str, bytes]] = frozenset()
    """Each path and content that was ever public."""
    knows_versions: bool = True
    """If False, only the current files are known, and the episode ends after they are compared."""

    def copy(self) -> Model:
        return replace(self, histories=dict(self.histories), tags=dict(self.tags), public_flags=dict(self.public_flags))

    @property
    def has_versioning(self) -> bool:
        return self.settings.has_versioning

    @property
    def files(self) -> dict[str, Version]:
        newest = {path: history[0] for path, history in self.histories.items() if history}
        return {path: entry for path, entry in newest.items() if isinstance(entry, Version)}

    def content(self, path: str) -> bytes | None:
        return content_of(self.files.get(path))

    def checkpoint(self, step: int) -> Checkpoint:
        """Return the state after a step, or after the one before it if shrinking has removed that step. If
        that state was pruned, return the oldest one."""
        return next((checkpoint for checkpoint in self.checkpoints if checkpoint.step <= step), self.checkpoints[-1])

    def may_be_lost(self, version: Version | None) -> bool:
        return version is not None and version.origin in self.forgotten

    def may_have_removed(self, directory: str) -> bool:
        """Return True if the directory had files and has none now."""
        had_files = any(history for path, history in self.histories.items() if path.startswith(f"{directory}/"))
        return had_files and not files_in(self.files, directory)

    def write(self, path: str, content: bytes) -> None:
        self._add(path, Version(content))

    def remove(self, path: str) -> None:
        self._add(path, Deletion(self.has_versioning))

    def allow_drafts(self, path: str) -> None:
        """Allow unpredicted versions before the next change of ``path``, which must follow in the same step."""
        self._add(path, Drafts())

    def replace_directory(self, directory: str, contents: dict[str, bytes]) -> None:
        """Make ``contents``, by name, the only files of a directory."""
        for name in files_in(self.files, directory).keys() - contents.keys():
            self.remove(f"{directory}/{name}")
        for name, content in contents.items():
            self.write(f"{directory}/{name}", content)

    def replace_files(self, files: dict[str, Version]) -> None:
        """Make the contents of ``files`` the only ones in the bucket."""
        for path in PATHS:
            if path in files:
                self.write(path, files[path].content)
            elif path in self.files:
                self.remove(path)

    def enable_versioning(self) -> None:
        """What a current file has replaced does not become a version."""
        self.settings = self.settings._replace(has_versioning=True)
        for path, version in self.files.items():
            self.histories[path] = (version,)

    def prune(self) -> None:
        """Drop all of the history that versioning does not keep."""
        self.checkpoints = ()
        for path, history in self.histories.items():
            if Deletion(has_marker=False) in history:
                self.histories[path] = history[: history.index(Deletion(has_marker=False))]

    def set_public(self, path: str, *, is_public: bool) -> None:
        version = self.files[path]
        self.public_flags[version] = is_public
        if is_public:
            self.published |= {(path, version.content)}

    def allowed_public_flags(self, path: str) -> tuple[bool, ...]:
        """A restore that replaces a public file with the same data keeps its flag. The model knows only the content."""
        version = self.files[path]
        if version in self.public_flags:
            return (self.public_flags[version],)
        return (False, True) if (path, version.content) in self.published else (False,)

    def displaced_null_version(self, path: str) -> Version | None:
        """Return the null version over which another one was moved. It stays, and gets an ID of its own."""
        newest, *older = self.histories[path]
        if not self.has_versioning or newest.version_id != NULL_ID:
            return None
        displaced = (entry for entry in _listed(older) if isinstance(entry, Version) and entry.version_id == NULL_ID)
        return next((version for version in displaced if version.origin != newest.origin), None)

    def forget(self, path: str, version_id: str) -> None:
        """Permanently delete a version. If it was current, the entry before it takes its place."""
        history = self.histories[path]
        deleted = [entry for entry in history if isinstance(entry, Version) and entry.version_id == version_id]
        origins = {version.origin for version in deleted}
        self.histories[path] = tuple(
            entry for entry in history if not (isinstance(entry, Version) and entry.origin in origins)
        )
        self.forgotten |= origins
        self.paths_with_forgotten |= {path}
        for other in PATHS:
            if other != path:
                self._doubt_versions(other, origins)

    def _doubt_versions(self, path: str, origins: set[int | None]) -> None:
        """A renamed version is also deleted from the history of its other paths. The model does not track renames, so
        it stops predicting all old versions that were written at the same revision."""
        entries = list(self.histories[path])
        has_doubtful_null = False
        for index, entry in enumerate(entries):
            if index == 0 or not isinstance(entry, Version):
                continue
            is_null = entry.version_id == NULL_ID
            if entry.origin in origins or (is_null and has_doubtful_null):  # only the newest null version is listed
                entries[index] = Drafts()
                has_doubtful_null |= is_null
        self.histories[path] = tuple(entries)

    def allow_hiding(self, path: str, version_id: str) -> None:
        """A draft may have this ID, and then hides the path's older version with the same ID."""
        newest, *older = self.histories[path]
        for index, entry in enumerate(older):
            if isinstance(entry, Version) and entry.version_id == version_id:
                older[index] = Drafts()
        self.histories[path] = (newest, *older)

    def listed(self, path: str) -> list[HistoryEntry]:
        """Return the entries of a path that S3 lists, newest first."""
        return _listed(self.histories[path])

    def listed_versions(self, path: str) -> list[Version]:
        return [entry for entry in self.listed(path) if isinstance(entry, Version)]

    def _add(self, path: str, entry: HistoryEntry) -> None:
        if (replaced := self.files.get(path)) in self.public_flags:
            self.public_flags[replaced] = False  # also if it becomes current again
        self.histories[path] = (entry, *self.histories[path])


def _listed(history: Iterable[HistoryEntry]) -> list[HistoryEntry]:
    """A version that returns to a path is listed only at its new position."""
    entries: list[HistoryEntry] = []
    seen_origins = set()
    for entry in history:
        if entry == Deletion(has_marker=False):
            break
        if not isinstance(entry, Version):
            entries.append(entry)
        elif entry.origin not in seen_origins:
            entries.append(entry)
            seen_origins.add(entry.origin)
    return entries


def content_of(version: Version | None) -> bytes | None:
    return None if version is None else version.content


def files_in(files: dict[str, Version], directory: str) -> dict[str, bytes]:
    """Return the contents of a directory's files by name."""
    prefix = f"{directory}/"
    return {path.removeprefix(prefix): file.content for path, file in files.items() if path.startswith(prefix)}
