"""The universal-pathlib class for ``UPath("raftfs:///...")``, loaded through an entry point."""

import errno
from typing import Any, Self

import fsspec
from upath import UPath

from raftfs.client.local import modes
from raftfs.common import paths
from raftfs.fsspec import urls
from raftfs.fsspec.event_loop import sync
from raftfs.fsspec.private_names import require_names

# Without these overrides, ``move`` onto the same file would delete it, and ``rmdir`` could delete new entries.
require_names(UPath, "_copy_from", "_rmdir_empty", "_storage_options")

# UPath parses URLs with a filesystem class only if fsspec has loaded it. Otherwise it would take the host of a URL for
# a directory in the default cluster.
fsspec.get_filesystem_class("raftfs")


class RaftfsPath(UPath):
    """A path of the store that works like ``pathlib.Path``."""

    __slots__ = ()

    def __init__(self, *segments: Any, **options: Any) -> None:
        super().__init__(*segments, **options)
        # Derived and pickled paths are built from these options, and must show the same state.
        if not isinstance(self.storage_options.get("at"), int | None):
            self._storage_options = {**self.storage_options, "at": self.fs.storage_options["at"]}

    def __str__(self) -> str:
        """Include the host, which UPath omits, because the URL would otherwise mean the default cluster."""
        text: str = super().__str__()
        host = self.storage_options.get("host")
        if host and text.startswith(f"{urls.SCHEME}/"):
            return urls.SCHEME + host + text.removeprefix(urls.SCHEME)
        return text

    def with_segments(self, *segments: Any) -> Self:
        for segment in segments:
            self._reject_other_connection(segment)
        path: Self = super().with_segments(*segments)
        return path

    def _reject_other_connection(self, path: Any) -> None:
        """UPath would drop the name of the connection, and use the rest of the URL in this path's cluster."""
        host = urls.host_of(str(path))
        if host and host != self.storage_options.get("host"):
            urls.require_same_cluster(host, self.fs.client.options)

    def rename(self, target: Any, **options: Any) -> Self:
        """As in pathlib, the same as ``replace``. UPath would move this path into an existing directory."""
        self._reject_other_connection(target)
        if not options and str(target).startswith((urls.SCHEME, "/")):
            return self.replace(target)
        if isinstance(target, RaftfsPath) and target.is_absolute():
            self._path_in_same_cluster(target)
        renamed: Self = super().rename(target, **options)
        return renamed

    def replace(self, target: Any) -> Self:
        """Rename this path to exactly ``target`` atomically, and return that. As in pathlib, a file replaces a file,
        and a directory replaces an empty directory. Raises OSError if ``target`` is in another cluster."""
        destination = self._path_in_same_cluster(target)
        sync(self.fs.loop, self.fs._mv_file, self.path, destination.path)
        return destination

    def _path_in_same_cluster(self, target: Any) -> Self:
        text = str(target)
        if not text.startswith((urls.SCHEME, "/")):
            raise ValueError(f"the target must be an absolute path or a {urls.SCHEME} URL, not {text!r}")
        if isinstance(target, UPath):
            is_same = isinstance(target, RaftfsPath) and self._shares_a_server_with(target)
        elif urls.host_of(text) in ("", self.storage_options.get("host")):
            is_same = True
        else:
            is_same = self._shares_a_server_with(UPath(text))
        if not is_same:
            raise OSError(errno.EXDEV, f"{text} is not in the cluster of {self}: use move")
        found: Self = self.with_segments(text).resolve()
        return found

    def _shares_a_server_with(self, other: UPath) -> bool:
        return not set(self.fs.client.options.endpoints).isdisjoint(other.fs.client.options.endpoints)

    def copy(self, target: Any, **options: Any) -> Any:
        _reject_copy_options(options)
        return super().copy(target, **options)

    def _copy_from(self, source: Any, *arguments: Any, **options: Any) -> None:
        _reject_copy_options(options)
        if isinstance(source, RaftfsPath) and self._shares_a_server_with(source):
            _reject_copy_into_itself(source, self)
        super()._copy_from(source, *arguments, **options)

    def move(self, target: Any, **options: Any) -> Any:
        """Rename atomically within one filesystem. UPath would copy, and then also delete what was written since."""
        _reject_copy_options(options)
        if isinstance(target, str) and target.startswith(urls.SCHEME):
            target = self.with_segments(target)
        if isinstance(target, RaftfsPath) and target.fs == self.fs and not target.is_dir():
            _reject_copy_into_itself(self, target)
            return self.replace(target)
        return super().move(target, **options)

    def move_into(self, target_dir: Any, **options: Any) -> Any:
        _reject_copy_options(options)
        return super().move_into(target_dir, **options)

    def touch(self, mode: int = 0o666, exist_ok: bool = True) -> None:
        """Create the file atomically. UPath would drop ``mode``, and empty a file that another client has just made."""
        if sync(self.fs.loop, self.fs._pending_type, self.path) is not None:
            if exist_ok:
                return
            raise FileExistsError(errno.EEXIST, "File exists", str(self))
        try:
            self.fs.touch(self.path, if_absent=True, metadata=modes.metadata_for_new_file(mode))
        except FileExistsError:
            if not exist_ok:
                raise

    def _rmdir_empty(self) -> None:
        """For ``rmdir(recursive=False)``. UPath would delete the entries that were created since its check."""
        self.fs.rmdir(self.path)

    def unlink(self, missing_ok: bool = False) -> None:
        """Remove exactly this file, even if its name looks like a glob pattern."""
        try:
            self.fs.rm_file(self.path)
        except FileNotFoundError:
            if not missing_ok:
                raise


def _reject_copy_into_itself(source: RaftfsPath, target: RaftfsPath) -> None:
    """UPath compares only the URLs, and its ``move`` deletes the source after the copy."""
    if paths.is_inside(paths.normalize(target.resolve().path), paths.normalize(source.resolve().path)):
        raise OSError(errno.EINVAL, f"cannot copy or move {source} onto or into itself", str(target))


def _reject_copy_options(options: dict[str, Any]) -> None:
    """UPath's ``copy`` and ``move`` accept any option, but transfer only the bytes, and unconditionally."""
    for name, value in options.items():
        is_unset = value is None or (name == "preserve_metadata" and not value)
        if not is_unset and name not in ("follow_symlinks", "on_name_collision"):
            raise TypeError(f"UPath cannot copy or move with the option {name!r}: use cp, mv or put of its `fs`")
