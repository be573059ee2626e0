"""The private directory with the local copies of files that mounts could not save. Each copy is a subdirectory with:

- ``bytes/NAME`` if the copy is the whole file, or else ``partial``, which has the changed bytes at their offsets;
- ``changes.json``, a ``Manifest``;
- ``about.json``, which is written last. Older releases reject unknown fields in it.

Releases up to 0.4.0 wrote no manifest, and used ``bytes/NAME`` for partial copies too. If the disk has no space for a
copy, an empty *loss marker* takes its place, whose name tells which file it was.

``unsaved_writer`` writes copies, ``unsaved_limits`` decides which to evict, and ``unsaved_recovery`` saves them.
"""

import fcntl
import json
import os
import re
import shutil
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Literal, NamedTuple, TypeAlias
from urllib.parse import quote, unquote

import msgspec

from raftfs.client.local.durability import flush_directories, make_directories
from raftfs.common.disk.flocks import is_locked
from raftfs.common.disk.private_files import replace_private
from raftfs.interfaces.mount.content import unsaved_limits
from raftfs.interfaces.mount.content.unsaved_changes import Manifest

ABOUT_FILE: Final = "about.json"
MANIFEST_FILE: Final = "changes.json"
PARTIAL_FILE: Final = "partial"

_DATA_DIRECTORY: Final = "bytes"
_DELETED_SUFFIX: Final = ".deleted"
_COPY_NAME: Final = re.compile(r"[0-9]{8}-[0-9]{6}-")
_LOSS_MARKER: Final = re.compile(r"[0-9-]+lost-(?P<owner>[0-9a-f]{12})-(?P<path>.*)\.lost")
_MARKER_PATH_CHARS_MAX: Final = 180
_LOCK_FILE_PREFIX: Final = "mounted-"  # of the files that ``hold_mount_running_lock`` locks
_POLL_INTERVAL_S: Final = 0.05

CopyState: TypeAlias = Literal["whole", "changes", "fragments", "damaged", "lost"]
"""The store can complete ``changes``, but not ``fragments``. ``lost`` is the state of a loss marker."""


class About(msgspec.Struct):
    path: str
    mount: str
    why: str
    time_s: float
    missing_bytes: int


class UnsavedFileRecord(NamedTuple):
    """Describes the local ``copy`` of an unsaved file: its ``path`` in the store, and the ``mount`` point through which
    it was written. Either is empty if it is unknown. ``file`` is None unless the copy is the whole file."""

    copy: Path
    state: CopyState
    path: str = ""
    mount: str = ""
    why: str = ""
    time_s: float = 0.0
    missing_bytes: int = 0
    file: Path | None = None

    def may_be_from(self, mount: str) -> bool:
        if marker := _LOSS_MARKER.fullmatch(self.copy.name):
            return marker["owner"] == unsaved_limits.owner_of(mount)
        return self.mount in (mount, "")

    def describe(self) -> str:
        reason = f": {self.why}" if self.why else ""
        return f"{self.path or 'a file'} could not be saved{reason}. {self.advice()}"

    def advice(self) -> str:
        match self.state:
            case "whole":
                return f"Save it with `raftfs mount save`. Its contents are in {self.file}"
            case "changes":
                return f"Save it with `raftfs mount save`. Only its changes are kept, in {self.copy}"
            case "fragments":
                return (
                    f"Only fragments are kept, with zeros in place of {self.missing_bytes} bytes, so do not upload "
                    f"them. Write the file again, or extract what you need, and then delete {self.copy}"
                )
            case "damaged":
                return (
                    "Its local copy is damaged or unfinished, so do not upload it. Extract what you need, and then "
                    f"delete {self.copy}"
                )
            case "lost":
                return (
                    "No copy is kept, because the local disk was full or failed. Write the file again, and then "
                    f"delete {self.copy}"
                )


def default_unsaved_directory() -> Path:
    if state := os.environ.get("XDG_STATE_HOME"):
        return Path(state, "raftfs", "unsaved").absolute()
    return Path("/var/lib/raftfs-mount") if os.getuid() == 0 else Path.home() / ".local/state/raftfs/unsaved"


def list_unsaved(directory: Path) -> Iterator[UnsavedFileRecord]:
    """Yield the unsaved files in a directory, oldest first. Raise PermissionError if it belongs to another user."""
    try:
        copies = sorted(directory.iterdir())  # ``glob`` would treat an unreadable directory as empty
    except FileNotFoundError, NotADirectoryError:
        return
    for copy in copies:
        if (record := read_record(copy)) is not None:
            yield record


def read_record(copy: Path) -> UnsavedFileRecord | None:
    """Return None for a copy that is being written or deleted, and for anything else in the directory."""
    if marker := _LOSS_MARKER.fullmatch(copy.name):
        return UnsavedFileRecord(copy, "lost", unquote(marker["path"]))
    if copy.name.endswith(_DELETED_SUFFIX):
        return None
    record = UnsavedFileRecord(copy, "damaged")
    try:
        if not (copy / ABOUT_FILE).exists() and not _was_abandoned(copy):
            return None
        about = msgspec.convert(json.loads((copy / ABOUT_FILE).read_bytes()), About)
        record = record._replace(**msgspec.structs.asdict(about))
        return _with_state(record)
    except OSError, ValueError, msgspec.DecodeError:
        return record if copy.is_dir() else None


def _was_abandoned(copy: Path) -> bool:
    return bool(_COPY_NAME.match(copy.name)) and any(copy.iterdir()) and not is_locked(copy)


def _with_state(record: UnsavedFileRecord) -> UnsavedFileRecord:
    manifest = read_manifest(record.copy)
    if record.missing_bytes and (manifest is None or manifest.changes.lost):
        return record._replace(state="fragments")
    data = record.copy / PARTIAL_FILE if record.missing_bytes else whole_file_path(record.copy, record.path)
    size = data.stat().st_size
    if manifest is not None and size != manifest.size:
        return record._replace(state="damaged")
    if record.missing_bytes:
        return record._replace(state="changes")
    return record._replace(state="whole", file=data)


def read_manifest(copy: Path) -> Manifest | None:
    """Return None for a copy of release 0.4.0 or earlier."""
    try:
        return msgspec.json.decode((copy / MANIFEST_FILE).read_bytes(), type=Manifest)
    except FileNotFoundError:
        return None


def write_manifest(copy: Path, manifest: Manifest) -> None:
    replace_private(copy / MANIFEST_FILE, msgspec.json.encode(manifest))
    flush_directories([copy])


def whole_file_path(copy: Path, path: str) -> Path:
    return copy / _DATA_DIRECTORY / path.rpartition("/")[2]


def loss_marker_name(time_prefix: str, owner: str, path: str) -> str:
    quoted = quote(path, safe="")
    if len(quoted) > _MARKER_PATH_CHARS_MAX:
        quoted = "..." + quoted[-_MARKER_PATH_CHARS_MAX:]
    return f"{time_prefix}lost-{owner}-{quoted}.lost"


def delete_copy(copy: Path) -> None:
    """Delete a copy or loss marker durably. An interruption leaves nothing that looks like a damaged copy."""
    if copy.is_dir():
        with suppress(OSError):  # a full disk may have no space for the new name
            copy = copy.rename(copy.with_name(copy.name + _DELETED_SUFFIX))
            flush_directories([copy.parent])
        shutil.rmtree(copy)
    else:
        copy.unlink(missing_ok=True)
    flush_directories([copy.parent])


def finish_deletions(directory: Path) -> None:
    for copy in directory.glob(f"*{_DELETED_SUFFIX}"):
        shutil.rmtree(copy, ignore_errors=True)


@contextmanager
def hold_mount_running_lock(directory: Path, mount: Path) -> Iterator[str | None]:
    """Hold a lock on a file that names the mount point, for as long as the process may have unsaved data. Yield the
    file's name."""
    name = None
    with ExitStack() as stack:
        with suppress(OSError):  # the machine may have no writable location for it
            make_directories(directory, mode=0o700)
            prefix = _lock_file_prefix(mount)
            file = stack.enter_context(tempfile.NamedTemporaryFile("wb", buffering=0, prefix=prefix, dir=directory))
            fcntl.flock(file, fcntl.LOCK_EX)
            name = Path(file.name).name
            file.write(os.fsencode(mount))
        yield name


def _lock_file_prefix(mount: Path) -> str:
    """The name identifies the mount even if a full disk leaves the file empty. Older releases use only the contents."""
    return f"{_LOCK_FILE_PREFIX}{unsaved_limits.owner_of(str(mount))}-"


def wait_for_mount_exit(directory: Path, mount: Path, within_s: float) -> bool:
    """Wait until the mount's processes have saved everything and exited. Return False on timeout."""
    deadline_s = time.monotonic() + within_s
    while any(_is_lock_held_by_mount(file, mount) for file in directory.glob(f"{_LOCK_FILE_PREFIX}*")):
        if time.monotonic() > deadline_s:
            return False
        time.sleep(_POLL_INTERVAL_S)
    return True


def _is_lock_held_by_mount(file: Path, mount: Path) -> bool:
    """Return True if the lock file belongs to this mount point and its process is still running."""
    try:
        with file.open() as opened:
            if not file.name.startswith(_lock_file_prefix(mount)) and opened.read() != str(mount):
                return False
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except FileNotFoundError:
        return False
    file.unlink(missing_ok=True)  # its process was killed
    return False
