"""Local files as sources and targets of transfers.

Some paths name a file descriptor of this process: /dev/stdin, /dev/stdout, or /dev/fd/63 for a shell's ``<(...)``. The
descriptor is used directly: reopening the path would fail for a socket, and truncate the file in ``>> log``.

A completed download is flushed to disk, and then replaces a regular file atomically. A file that a rename cannot
replace, such as a mount point, is overwritten at the end instead, except on Windows. Pipes and devices receive data as
it arrives.
"""

import errno
import io
import os
import stat as stat_flags
import sys
import tempfile
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import IO, Final, Literal, Self, TypeAlias

from raftfs.client.local import durability, modes
from raftfs.client.local.stored_links import is_created_link
from raftfs.client.local.temporary_files import mark_in_use, new_partial_path
from raftfs.common.disk import fsync, portability
from raftfs.common.native_threads import native_lock
from raftfs.errors import RaftfsError
from raftfs.limits import CLIENT_BLOCK_BYTES

_SYMLINK_DEPTH_MAX: Final = 40
_CANNOT_RENAME_ERRNOS: Final = frozenset(
    (errno.EACCES, errno.EPERM, errno.EROFS, errno.EBUSY, errno.EXDEV, errno.ENOENT)
)
_ACL_XATTR: Final = "system.posix_acl_access"
_CAPABILITIES_XATTR: Final = "security.capability"  # a program's capabilities must not pass to its replacement

WINDOWS_IN_USE: Final = "cannot be replaced: it is open in another program, or write-protected"

MayReplace: TypeAlias = Callable[[Path], bool]
"""Called with the local path just before a finished download is moved there. If it returns False, the download is
discarded."""


@dataclass(frozen=True, slots=True)
class DownloadTarget:
    target: Path
    file: IO[bytes]  # receives the data
    temporary: Path | None = None  # the path of ``file`` until ``finish`` renames it; None if ``file`` is the target
    mtime_ns: int | None = None  # the modification time to set; None for the current time
    mode: int | None = None  # the mode to set in ``finish``; None if it is already set
    may_finish: Callable[[], bool] | None = None  # see ``MayReplace``
    stored_mode: int | None = None  # the mode of the file in the store

    def finish(self) -> None:
        """Flush the file and move it into place. Call this after all data is written and ``file`` is closed. The name
        is durable only once the caller has flushed the directory. Raises OSError."""
        flush_downloads([self])
        self.install()

    def set_attributes(self) -> None:
        assert self.temporary is not None
        if self.mtime_ns is not None:
            os.utime(self.temporary, ns=(self.mtime_ns, self.mtime_ns))
        if self.mode is not None:
            with suppress(OSError):  # some file systems have no modes
                self.temporary.chmod(self.mode)

    def install(self) -> None:
        """Move the file into place, after ``flush_downloads``. Raises OSError."""
        if self.temporary is None:
            return
        if self.may_finish is not None and not self.may_finish():
            self.temporary.unlink()
            return
        try:
            os.replace(self.temporary, self.target)
        except OSError as error:
            if not _may_overwrite_after(error) or self.target.is_symlink() or not self.target.is_file():
                raise self._replacement_error(error) from None
            _overwrite_in_place(self.temporary, self.target, self.stored_mode)
            self.temporary.unlink()

    def _replacement_error(self, error: OSError) -> OSError:
        """Return the error of the rename with the name of the target, instead of the temporary file's."""
        reason = error.strerror
        if sys.platform == "win32" and isinstance(error, PermissionError):
            reason = WINDOWS_IN_USE
        return OSError(error.errno, reason, str(self.target))

    def discard(self) -> None:
        """Close and delete the unfinished file. A regular file at the target is left unchanged."""
        with suppress(OSError):  # closing writes the buffer, which fails on a full disk
            self.file.close()
        if self.temporary is not None:
            self.temporary.unlink(missing_ok=True)


def flush_downloads(downloads: Iterable[DownloadTarget]) -> None:
    """Make closed downloads durable under their temporary names. Otherwise a power cut could leave empty files under
    their final names, which a sync would take for edits. Raises OSError."""
    temporaries = []
    for download in downloads:
        if download.temporary is not None:
            download.set_attributes()
            temporaries.append(download.temporary)
    durability.flush_files(temporaries)


def _overwrite_in_place(source: Path, target: Path, stored_mode: int | None) -> None:
    """Copy a file over another. It takes the additional space first, so that a full disk leaves the old contents."""
    with source.open("rb") as new, open(os.open(target, os.O_WRONLY), "wb", buffering=0) as file:
        old = os.fstat(file.fileno())
        size = os.fstat(new.fileno()).st_size
        overlap = min(size, old.st_size)
        mode = modes.for_replaced_file(old.st_mode, stored_mode)
        if mode != old.st_mode & 0o777:
            target.chmod(mode)
        try:
            _allocate_holes(file.fileno(), overlap)
            _copy_durably(new, file.fileno(), overlap, size)
        except OSError:
            file.truncate(old.st_size)
            with suppress(OSError):  # a sync with ``update`` must not take it for an edit
                os.utime(target, ns=(old.st_atime_ns, old.st_mtime_ns))
            raise
        try:
            _copy_durably(new, file.fileno(), 0, overlap)
            file.truncate(size)
            fsync.sync_disposable(file.fileno())
        except OSError as error:
            error.strerror = f"{error.strerror}; the file is partly overwritten, so download it again"
            raise


def _allocate_holes(file: int, size: int) -> None:
    if sys.platform == "linux" and size:
        try:
            os.posix_fallocate(file, 0, size)
        except OSError as error:
            if error.errno in (errno.ENOSPC, errno.EDQUOT):  # other errors mean that the call is not supported
                raise


def _copy_durably(source: IO[bytes], target: int, start: int, stop: int) -> None:
    source.seek(start)
    for offset in range(start, stop, CLIENT_BLOCK_BYTES):
        fsync.write_all(target, source.read(min(CLIENT_BLOCK_BYTES, stop - offset)), offset)
    fsync.sync_disposable(target)


class DownloadTargetOpener:
    """A context manager that opens a download target in a worker thread. If the block raises an exception, the
    unfinished file is deleted, even if the thread has not created it yet."""

    def __init__(
        self,
        local: Path,
        *,
        stored_mode: int | None = None,
        changed_ns: int | None = None,
        may_replace: MayReplace | None = None,
    ) -> None:
        self._may_finish = None if may_replace is None else partial(may_replace, local)
        self._mtime_ns = changed_ns
        self._local = local
        self._stored_mode = stored_mode
        self._lock = native_lock()
        self._target: DownloadTarget | None = None
        self._is_discarded = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if error is None:
            return
        self.discard()
        if isinstance(error, OSError) and not isinstance(error, RaftfsError) and error.filename is None:
            error.filename = str(self._local)  # the error of a failed write names no file

    def open_target(self) -> DownloadTarget:
        """Open the download target. Blocks. Raises OSError."""
        found = open_download_target(self._local, self._stored_mode)
        found = replace(found, mtime_ns=self._mtime_ns, may_finish=self._may_finish, stored_mode=self._stored_mode)
        with self._lock:
            self._target = found
            if self._is_discarded:
                found.discard()
        return found

    def discard(self) -> None:
        """Delete the unfinished file, either now or as soon as it is created."""
        with self._lock:
            self._is_discarded = True
            if self._target is not None:
                self._target.discard()


def open_download_target(local: Path, stored_mode: int | None = None) -> DownloadTarget:
    """Open the file that a download to ``local`` is written to. For a named pipe, block until another process opens it
    for reading. Raises OSError."""
    mode = modes.for_new_file(stored_mode)
    if is_created_link(local):
        return _create_temporary_target(local, local.parent, mode)
    if descriptor_for_path(str(local)) is not None:
        return DownloadTarget(local, open_existing_unbuffered(str(local), "wb"))
    try:
        old = os.stat(local)
    except FileNotFoundError:
        created = Path(os.path.realpath(local)) if local.is_symlink() else local
        return _create_temporary_target(created, created.parent, mode)
    target = Path(os.path.realpath(local))
    if not stat_flags.S_ISREG(old.st_mode) or not target.exists():  # the latter: an open file that was deleted
        return DownloadTarget(local, open_existing_unbuffered(str(local), "wb"))
    try:
        download = _create_temporary_target(target, target.parent, 0o600)
    except OSError as error:
        if not _may_overwrite_after(error):
            raise
        os.close(os.open(target, os.O_WRONLY))  # fail before the download if overwriting is impossible as well
        return _create_temporary_target(target, Path(tempfile.gettempdir()), 0o600)
    copy_permissions(download.file.fileno(), target, old, stored_mode)
    return replace(download, mode=None)


def _may_overwrite_after(error: OSError) -> bool:
    """On Windows, the same errors mean that a program has the file open. It would read a mixture of two versions."""
    return sys.platform != "win32" and error.errno in _CANNOT_RENAME_ERRNOS


def _create_temporary_target(target: Path, directory: Path, mode: int) -> DownloadTarget:
    """Create the temporary file for a download. Only its owner can read the file until it is complete."""
    temporary = new_partial_path(directory, target.name)
    try:
        file = open(temporary, "xb", opener=lambda path, flags: os.open(path, flags, mode))  # noqa: SIM115 - see finish
    except OSError as error:
        error.filename = str(target)
        raise
    mark_in_use(file.fileno())
    usual = stat_flags.S_IMODE(os.fstat(file.fileno()).st_mode)
    portability.set_mode(file.fileno(), 0o600)
    return DownloadTarget(target, file, temporary, mode=usual)


def default_file_mode(target: Path, stored_mode: int | None) -> int:
    """Return the mode that the umask or default ACL gives a new file in the target's directory. Raises OSError."""
    probe = _create_temporary_target(target, target.parent, modes.for_new_file(stored_mode))
    probe.discard()
    assert probe.mode is not None
    return probe.mode


def copy_permissions(new: int, target: Path, old: os.stat_result, stored_mode: int | None = None) -> None:
    """Copy the old file's owner, group, mode and ACLs to the descriptor ``new``, as far as this process is permitted.
    The new file is never readable by a user who could not read the old one, or whom ``stored_mode`` excludes."""
    if sys.platform == "win32":  # the new file inherits the permissions of its directory
        return
    mode = modes.for_replaced_file(old.st_mode, stored_mode)
    try:
        os.fchown(new, old.st_uid, old.st_gid)
    except OSError:
        try:
            os.fchown(new, -1, old.st_gid)
        except OSError:  # the group differs, so it gets the permissions of "others"
            mode = mode & 0o707 | (mode & 0o007) << 3
    if sys.platform == "linux":
        try:
            os.removexattr(new, _ACL_XATTR)  # inherited from the directory
        except OSError as error:
            if error.errno not in (errno.ENODATA, errno.ENOTSUP) and _ACL_XATTR in os.listxattr(new):
                raise  # it would give access to users whom the old file excluded
        with suppress(OSError):
            for name in set(os.listxattr(target)) - {_CAPABILITIES_XATTR}:
                with suppress(OSError):  # only root may set some of them
                    os.setxattr(new, name, os.getxattr(target, name))
    portability.set_mode(new, mode)  # last, or the group would get the ACL's permissions


def write_all(file: IO[bytes], pieces: Iterable[bytes]) -> None:
    for piece in pieces:
        view = memoryview(piece)
        while view:  # an unbuffered file may write only a part
            written: int | None = file.write(view)
            if written is None and not isinstance(file, io.RawIOBase):
                break  # many file-like objects return nothing
            view = view[written or 0 :]


def open_existing_unbuffered(path: str, mode: Literal["rb", "wb"]) -> io.FileIO:
    """Open an existing path unbuffered. Opening a named pipe for writing blocks until it is read. Raises OSError."""
    number = descriptor_for_path(path)
    if number is not None:
        return open(os.dup(number), mode, buffering=0)
    return open(path, mode, buffering=0, opener=_open_existing)


def _open_existing(path: str, flags: int) -> int:
    # With O_CREAT, Linux rejects opening another user's existing file in a directory such as /tmp.
    flags &= ~os.O_CREAT
    if sys.platform == "win32" or flags & os.O_WRONLY or not stat_flags.S_ISFIFO(os.stat(path).st_mode):
        return os.open(path, flags)
    # Wait for the pipe's writer in the first read, which can be cancelled, instead of here.
    number = os.open(path, flags | os.O_NONBLOCK)
    os.set_blocking(number, True)
    return number


def descriptor_for_path(path: str) -> int | None:
    """Return this process's file descriptor that a path such as /dev/stdin refers to, or None."""
    for _ in range(_SYMLINK_DEPTH_MAX):
        directory, name = os.path.split(path)
        if name.isdecimal() and os.path.realpath(directory) in (f"/proc/{os.getpid()}/fd", "/dev/fd"):  # Linux, macOS
            return int(name)
        try:
            link = os.readlink(path)
        except OSError:
            return None
        path = os.path.join(os.path.realpath(directory), link)
    return None
