"""Local files as source and target of transfers: opening them, and replacing them by a download.

Some paths name a file that this process has open: /dev/stdin, /dev/stdout, and /dev/fd/63, which a shell makes of
``<(...)``. Then that open file is used. To open the path again would fail for a socket, and would truncate the file
behind ``>> log``.

A download replaces a regular file in one step, when it is complete, and the new file gets the rights of the old one. A
file that cannot be renamed over, such as one that is a mount point, is overwritten when the download is complete.
Pipes, devices and the like get the bytes as they arrive.
"""

from __future__ import annotations

import errno
import io
import os
import secrets
import shutil
import stat as stat_flags
import sys
import tempfile
import threading
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Final, Literal, Self

from raftfs.client.local.temporary_files import mark_in_use
from raftfs.disk import portability
from raftfs.errors import RaftfsError
from raftfs.limits import CLIENT_BLOCK_BYTES

_LINKS_MAX: Final = 40
_NO_RENAME: Final = frozenset((errno.EACCES, errno.EPERM, errno.EROFS, errno.EBUSY, errno.EXDEV, errno.ENOENT))
_CAPABILITIES: Final = "security.capability"  # rights of a program must not pass to another program


@dataclass(frozen=True, slots=True)
class DownloadTarget:
    """The open file that a download is written to."""

    target: Path
    file: IO[bytes]  # takes the bytes
    temporary: Path | None = None  # path of ``file`` until ``finish`` renames it to ``target``; None: it is the target
    changed_ns: int | None = None  # modification time that the file gets; None: the present time
    mode: int | None = None  # mode that the file gets in ``finish``; None: it has it already

    def finish(self) -> None:
        """Put the file in its place. Call this when all bytes are written and ``file`` is closed. Raises OSError."""
        if self.temporary is None:
            return
        if self.changed_ns is not None:
            os.utime(self.temporary, ns=(self.changed_ns, self.changed_ns))
        if self.mode is not None:
            with suppress(OSError):  # some file systems have no modes
                self.temporary.chmod(self.mode)
        try:
            os.replace(self.temporary, self.target)
        except OSError as error:
            if error.errno not in _NO_RENAME or not self.target.is_file():
                raise
            with self.temporary.open("rb") as new, open_local(str(self.target), "wb") as old:
                shutil.copyfileobj(new, old, CLIENT_BLOCK_BYTES)
            self.temporary.unlink()

    def discard(self) -> None:
        """Close and delete the unfinished file. A regular file at the target stays as it was."""
        self.file.close()
        if self.temporary is not None:
            self.temporary.unlink(missing_ok=True)


class TargetOpener:
    """Opens the target of a download in a worker thread, within a ``with`` block. If an exception leaves the block, the
    unfinished file is deleted, also if the thread is still about to create it."""

    def __init__(self, local: Path, *, is_executable: bool = False, changed_ns: int | None = None) -> None:
        """``is_executable``: make the file executable if it is new."""
        self._changed_ns = changed_ns
        self._local, self._mode = local, 0o777 if is_executable else 0o666
        self._lock = threading.Lock()
        self._found: DownloadTarget | None = None
        self._is_discarded = False

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: object) -> None:
        if error is None:
            return
        self.discard()
        if isinstance(error, OSError) and not isinstance(error, RaftfsError) and error.filename is None:
            error.filename = str(self._local)  # the error of a failed write names no file

    def run(self) -> DownloadTarget:
        """Open the target. Blocks. Raises OSError."""
        found = replace(find_target(self._local, self._mode), changed_ns=self._changed_ns)
        with self._lock:
            self._found = found
            if self._is_discarded:
                found.discard()
        return found

    def discard(self) -> None:
        """Delete the unfinished file, as soon as there is one."""
        with self._lock:
            self._is_discarded = True
            if self._found is not None:
                self._found.discard()


def find_target(local: Path, mode: int = 0o666) -> DownloadTarget:
    """Open the file to which a download to ``local`` is written. Blocks for a named pipe until another process reads
    it. Raises OSError.

    ``mode``: of a new file, from which the umask is subtracted.
    """
    if descriptor(str(local)) is not None:
        return DownloadTarget(local, open_local(str(local), "wb"))
    try:
        old = os.stat(local)
    except FileNotFoundError:
        made = Path(os.path.realpath(local)) if local.is_symlink() else local
        return _new_file(made, made.parent, mode)
    target = Path(os.path.realpath(local))
    if not stat_flags.S_ISREG(old.st_mode) or not target.exists():  # the second: an open file that was deleted
        return DownloadTarget(local, open_local(str(local), "wb"))
    try:
        place = _new_file(target, target.parent, 0o600)
    except OSError as error:
        if error.errno not in _NO_RENAME:
            raise
        os.close(os.open(target, os.O_WRONLY))  # fails now, not after the download, if it cannot be overwritten either
        return _new_file(target, Path(tempfile.gettempdir()), 0o600)
    keep_rights(place.file.fileno(), target, old)
    return replace(place, mode=None)


def _new_file(target: Path, folder: Path, mode: int) -> DownloadTarget:
    """Create the temporary file for a download in ``folder``. Only its owner can read it until it is complete."""
    # A name has at most 255 bytes, and a character up to 4 of them.
    temporary = folder / f".{target.name[:50]}.{secrets.token_hex(6)}.part"
    try:
        file = open(temporary, "xb", opener=lambda path, flags: os.open(path, flags, mode))  # noqa: SIM115 - see finish
    except OSError as error:
        error.filename = str(target)
        raise
    mark_in_use(file.fileno())
    usual = stat_flags.S_IMODE(os.fstat(file.fileno()).st_mode)
    portability.set_mode(file.fileno(), 0o600)
    return DownloadTarget(target, file, temporary, mode=usual)


def default_mode(target: Path) -> int:
    """Return the mode that a new file beside the target gets from the umask, or from an access list of the directory.
    Raises OSError."""
    probe = _new_file(target, target.parent, 0o666)
    probe.discard()
    assert probe.mode is not None
    return probe.mode


def keep_rights(new: int, target: Path, old: os.stat_result) -> None:
    """Give a new file the owner, group, mode and access lists of the old one, as far as this process may. The new file
    is never readable for a user who could not read the old one."""
    if sys.platform == "win32":  # the new file has the rights of its directory
        return
    rights = old.st_mode & 0o777
    try:
        os.fchown(new, old.st_uid, old.st_gid)
    except OSError:
        try:
            os.fchown(new, -1, old.st_gid)
        except OSError:  # the group is another one: it gets the rights of all other users
            rights = rights & 0o707 | (rights & 0o007) << 3
    if sys.platform == "linux":
        with suppress(OSError):
            for name in set(os.listxattr(target)) - {_CAPABILITIES}:
                with suppress(OSError):  # only root may set some of them
                    os.setxattr(new, name, os.getxattr(target, name))
    portability.set_mode(
        new, rights
    )  # last, as without the access list, the mode would give its rights to the whole group


def open_local(path: str, mode: Literal["rb", "wb"]) -> io.FileIO:
    """Open an existing path, unbuffered. For writing, blocks for a named pipe until another process reads it. Raises
    OSError."""
    number = descriptor(path)
    if number is not None:
        return open(os.dup(number), mode, buffering=0)
    return open(path, mode, buffering=0, opener=_open)


def _open(path: str, flags: int) -> int:
    # With O_CREAT, Linux refuses to open an existing file of another user in a directory such as /tmp.
    """Open a path for Python's ``open``, without creating it."""
    flags &= ~os.O_CREAT
    if sys.platform == "win32" or flags & os.O_WRONLY or not stat_flags.S_ISFIFO(os.stat(path).st_mode):
        return os.open(path, flags)
    # Opening a pipe for reading does not wait for its writer here: reading does, and that can be cancelled.
    number = os.open(path, flags | os.O_NONBLOCK)
    os.set_blocking(number, True)
    return number


def descriptor(path: str) -> int | None:
    """Return the number of the open file of this process that a path names, or None if it names none."""
    for _ in range(_LINKS_MAX):
        folder, name = os.path.split(path)
        if name.isdecimal() and os.path.realpath(folder) in (f"/proc/{os.getpid()}/fd", "/dev/fd"):  # Linux, macOS
            return int(name)
        try:
            link = os.readlink(path)
        except OSError:
            return None
        path = os.path.join(os.path.realpath(folder), link)
    return None
