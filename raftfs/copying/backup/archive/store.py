"""A backup directory: one manifest per backup, and the objects (data files named by their digests) that all share.

Each file is written and fsynced under a temporary name, so a file with its final name is complete. The manifest is
renamed last: an interrupted backup is never listed, and the next backup reuses its objects.
"""

import fcntl
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final, Protocol

import msgspec
from blake3 import blake3

from raftfs import limits
from raftfs.client.options import StrPath
from raftfs.common.disk import fsync, remote_spellings
from raftfs.common.disk.private_files import open_private
from raftfs.common.disk.space import is_out_of_space
from raftfs.common.wording import describe_decode_error
from raftfs.copying.backup.archive.manifest import Info, is_digest, peek_backup_info
from raftfs.errors import Conflict, CorruptData, DataTooNew, InvalidRequest, NotFound, StorageFull

LAYOUT: Final = 1  # the version of the directory's layout; each manifest has a format of its own
MARKER_FILE: Final = "raftfs-backups.json"
SEAL_FILE: Final = "seal"
OBJECTS_DIR: Final = "objects"
BACKUPS_DIR: Final = "backups"
UNFINISHED_DIR: Final = "unfinished"
MANIFEST_SUFFIX: Final = ".jsonl"
_OPEN_FILES_MAX: Final = 32  # per thread that writes objects


class DirectoryMarker(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The content of the file that identifies a backup directory: its format and the ID of the backed-up cluster."""

    raftfs_backups: int
    cluster_id: str

    def encode(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"


class Source(Protocol):
    """A backup directory or tar file, opened for reading."""

    mark: DirectoryMarker
    """The format version of the backups, and the ID of their cluster."""

    def names(self) -> list[str]:
        """Return the names of the completed backups, oldest first."""

    def open_manifest(self, name: str) -> BinaryIO:
        """Open the manifest of a backup. Raises NotFound, OSError."""

    def objects(self) -> Iterator[str]:
        """Iterate over the digests of all objects, in the order that is fastest to read."""

    def read_object(self, digest: str) -> bytes:
        """Return the bytes of an object without verifying its digest. Raises NotFound, CorruptData if it exceeds the
        maximum object size, OSError."""

    def strange(self) -> Iterator[str]:
        """Iterate over the paths of unexpected files, which belong to no backup."""

    def notes(self) -> Iterator[str]:
        """Iterate over informational notes, such as one about an interrupted backup."""

    def close(self) -> None: ...


def local_backup_path(path: StrPath) -> Path:
    """Return the path of a backup directory or tar file. Raises InvalidPath if it looks like a remote location."""
    return remote_spellings.require_local(
        path, "To keep backups off site or in a bucket, use restic or rclone (docs/operations/off-site-backup.md)"
    )


@contextmanager
def translate_disk_full_error(path: Path) -> Iterator[None]:
    """Convert an out-of-space OSError in the block into a StorageFull error that names the local disk."""
    try:
        yield
    except OSError as error:
        if isinstance(error, StorageFull) or not is_out_of_space(error):  # StorageFull already names the full disk
            raise
        raise StorageFull(
            f"no space left on the local disk: {path}; free some space and run the backup again to resume it"
        ) from error


def object_path(digest: str) -> str:
    """Return the path of an object, relative to the backup directory."""
    return f"{OBJECTS_DIR}/{digest[:2]}/{digest}"


def parse_marker_file(data: bytes, where: str) -> DirectoryMarker:
    """Decode and validate the marker file of a backup directory. Raises CorruptData, DataTooNew."""
    try:
        mark = msgspec.json.decode(data, type=DirectoryMarker)
    except (msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CorruptData(f"{where} is corrupt: {describe_decode_error(error)}") from None
    if mark.raftfs_backups > LAYOUT:
        raise DataTooNew(f"{where} has format {mark.raftfs_backups}, but this release supports formats up to {LAYOUT}")
    if mark.raftfs_backups < 1 or mark.encode() != data:
        raise CorruptData(f"{where} is corrupt")
    return mark


class BackupDirectory:
    """An existing backup directory, locked while it is open: exclusively by one writer, or shared by readers."""

    def __init__(self, path: Path, *, exclusive: bool) -> None:
        """Raises NotFound, InvalidRequest if ``path`` is not a backup directory, Conflict if locked, CorruptData."""
        self.path = path
        marker = path / MARKER_FILE
        if not path.exists():
            raise NotFound(f"{path} does not exist")
        if not marker.exists():
            raise InvalidRequest(f"{path} is not a raftfs backup directory: {MARKER_FILE} is missing")
        # NFS needs O_RDWR for an exclusive lock.
        self._lock_fd = os.open(marker, os.O_RDWR if exclusive else os.O_RDONLY)
        try:
            fcntl.flock(self._lock_fd, (fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH) | fcntl.LOCK_NB)
            self.mark = parse_marker_file(marker.read_bytes(), str(marker))
        except BaseException as error:
            os.close(self._lock_fd)
            if isinstance(error, BlockingIOError | PermissionError):
                raise Conflict(f"{path} is in use by another backup, restore, verify or prune") from None
            raise

    @classmethod
    def open_or_create(cls, path: Path, cluster_id: str) -> BackupDirectory:
        """Open a backup directory for writing, creating it if necessary. Raises InvalidRequest if it contains unrelated
        files, Conflict if it is locked or holds backups of another cluster, StorageFull."""
        marker = path / MARKER_FILE
        with translate_disk_full_error(path):
            fsync.make_directory(path)
            if not marker.exists():
                # An interrupted first attempt leaves the marker under its temporary name.
                if any(name != f"{MARKER_FILE}.new" for name in os.listdir(path)):
                    raise InvalidRequest(
                        f"{path} is not empty and is not a raftfs backup directory: choose another directory"
                    )
                fsync.write_durably(marker, DirectoryMarker(LAYOUT, cluster_id).encode())
            found = cls(path, exclusive=True)
            if found.mark.cluster_id != cluster_id:
                found.close()
                raise Conflict(
                    f"{path} holds backups of cluster {found.mark.cluster_id}, not of {cluster_id}: choose "
                    "another directory"
                )
            for subdir in (OBJECTS_DIR, BACKUPS_DIR, UNFINISHED_DIR):
                fsync.make_directory(path / subdir)
        return found

    def __repr__(self) -> str:
        return f"<BackupDirectory {self.path}>"

    def close(self) -> None:
        """Release the lock. Closing the directory again has no effect."""
        if self._lock_fd >= 0:  # the number may belong to another file by now
            os.close(self._lock_fd)
            self._lock_fd = -1

    # Reading

    def names(self) -> list[str]:
        with suppress(FileNotFoundError):
            found = os.listdir(self.path / BACKUPS_DIR)
            return sorted(name.removesuffix(MANIFEST_SUFFIX) for name in found if name.endswith(MANIFEST_SUFFIX))
        return []

    def open_manifest(self, name: str) -> BinaryIO:
        path = self.path / BACKUPS_DIR / (name + MANIFEST_SUFFIX)
        if "/" in name or not path.exists():
            raise NotFound(f"there is no backup {name} in {self.path}")
        return path.open("rb")

    def list_backups(self) -> list[Info]:
        """Return the summaries of all backups, oldest first. Raises CorruptData."""
        found = []
        for name in self.names():
            with self.open_manifest(name) as file:
                found.append(peek_backup_info(file, name))
        return found

    def objects(self) -> Iterator[str]:
        for shard in self._shard_directories():
            for name in sorted(os.listdir(shard)):
                if _is_object_name(shard, name):
                    yield name

    def read_object(self, digest: str) -> bytes:
        path = self.path / object_path(digest)
        try:
            with path.open("rb") as file:
                if os.fstat(file.fileno()).st_size > limits.BACKUP_OBJECT_BYTES_MAX:
                    raise CorruptData(f"{path} exceeds the maximum object size")
                return file.read()
        except FileNotFoundError:
            raise NotFound(f"{path} is missing") from None

    def has_object(self, digest: str, length: int | None = None) -> bool:
        """Return True if an object exists and has ``length``, if given. Its content is not checked."""
        with suppress(OSError):
            found = os.stat(f"{self.path}/{object_path(digest)}")  # creating a Path takes longer than this call
            return length is None or found.st_size == length
        return False

    def strange(self) -> Iterator[str]:
        known = {MARKER_FILE, SEAL_FILE, OBJECTS_DIR, BACKUPS_DIR, UNFINISHED_DIR}
        yield from (name for name in sorted(os.listdir(self.path)) if name not in known)
        with suppress(FileNotFoundError):
            names = sorted(os.listdir(self.path / BACKUPS_DIR))
            yield from (f"{BACKUPS_DIR}/{name}" for name in names if not name.endswith(MANIFEST_SUFFIX))
        with suppress(FileNotFoundError):
            names = sorted(os.listdir(self.path / OBJECTS_DIR))
            yield from (f"{OBJECTS_DIR}/{name}" for name in names if not _is_shard_name(name))
        for shard in self._shard_directories():
            names = sorted(os.listdir(shard))
            yield from (f"{OBJECTS_DIR}/{shard.name}/{name}" for name in names if not _is_object_name(shard, name))

    def notes(self) -> Iterator[str]:
        with suppress(FileNotFoundError):
            if os.listdir(self.path / UNFINISHED_DIR):
                yield "a backup was interrupted: the next backup will reuse its data"

    def _shard_directories(self) -> list[Path]:
        with suppress(FileNotFoundError):
            return [shard for shard in sorted((self.path / OBJECTS_DIR).iterdir()) if _is_shard_name(shard.name)]
        return []

    # Writing

    def put_objects(self, objects: Mapping[str, bytes]) -> None:
        """Write and fsync objects, by digest. Their names are durable only after ``finish``. Raises StorageFull,
        OSError."""
        digests = list(objects)
        with translate_disk_full_error(self.path):
            for start in range(0, len(digests), _OPEN_FILES_MAX):
                self._write_objects({digest: objects[digest] for digest in digests[start : start + _OPEN_FILES_MAX]})

    def _write_objects(self, objects: Mapping[str, bytes]) -> None:
        """Write all files before the first fsync, so that they share a commit of the file system's journal."""
        temporaries = {digest: f"{self.path}/{UNFINISHED_DIR}/{digest}.part" for digest in objects}
        try:
            with ExitStack() as stack:
                descriptors = {}
                for digest, temporary in temporaries.items():
                    descriptors[temporary] = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600)
                    stack.callback(os.close, descriptors[temporary])
                    fsync.write_all(descriptors[temporary], objects[digest])
                for temporary, fd in descriptors.items():
                    fsync.sync_data(fd, temporary)
            for digest, temporary in temporaries.items():
                with suppress(FileExistsError):
                    os.mkdir(f"{self.path}/{OBJECTS_DIR}/{digest[:2]}", 0o700)
                os.replace(temporary, f"{self.path}/{object_path(digest)}")
        except OSError:
            for temporary in temporaries.values():
                with suppress(FileNotFoundError):
                    os.unlink(temporary)
            raise

    def has_intact_object(self, digest: str) -> bool:
        with suppress(CorruptData, NotFound, OSError):
            return blake3(self.read_object(digest)).hexdigest() == digest
        return False

    @property
    def bundle_journal(self) -> Path:
        """The path of the file in which a running or interrupted backup lists the contents of its bundles."""
        return self.path / UNFINISHED_DIR / f"bundles{MANIFEST_SUFFIX}"

    @property
    def unfinished_manifest(self) -> Path:
        """The path of the manifest of a running or interrupted backup."""
        return self.path / UNFINISHED_DIR / f"manifest{MANIFEST_SUFFIX}"

    def finish(self, manifest: BinaryIO, name: str) -> None:
        """Complete a backup: fsync everything, then rename ``manifest``, the open file at ``unfinished_manifest``."""
        with translate_disk_full_error(self.path):
            manifest.flush()
            fsync.sync_data(manifest.fileno(), self.unfinished_manifest)
            for shard in self._shard_directories():
                fsync.sync_directory(shard)
            fsync.sync_directory(self.path / OBJECTS_DIR)
            os.replace(self.unfinished_manifest, self.path / BACKUPS_DIR / (name + MANIFEST_SUFFIX))
            fsync.sync_directory(self.path / BACKUPS_DIR)
        self.delete_temporary_files()

    def delete_temporary_files(self, *, keep_journal: bool = False) -> None:
        """Delete the leftovers of an interrupted backup, except its objects."""
        for leftover in list((self.path / UNFINISHED_DIR).iterdir()):
            if not (keep_journal and leftover == self.bundle_journal):
                leftover.unlink()

    def seal(self, name: str) -> None:
        """Record that the backup ``name`` has all its objects now. A missing or torn seal only costs time."""
        with suppress(OSError), open_private(self.path / SEAL_FILE, "wb") as file:
            file.write(f"{name} {self._fingerprint()}\n".encode())

    def sealed_backup(self) -> str:
        """Return the name that was last sealed, or "" if objects may have been deleted since. This spares a backup from
        checking every object that it inherits."""
        with suppress(OSError):
            name, _, fingerprint = (self.path / SEAL_FILE).read_text(errors="replace").strip().rpartition(" ")
            if fingerprint == self._fingerprint():
                return name
        return ""

    def _fingerprint(self) -> str:
        """Adding or deleting a file changes the times of its directory, and no copy can preserve the ctime."""
        found = [(shard.name, shard.stat()) for shard in self._shard_directories()]
        times = [(name, stat.st_mtime_ns, stat.st_ctime_ns, stat.st_size) for name, stat in found]
        return blake3(msgspec.json.encode(times)).hexdigest()

    def remove_backups(self, names: Iterable[str]) -> None:
        fsync.sync_directory(self.path / BACKUPS_DIR)  # a killed run may not have flushed the name of their successor
        for name in names:
            (self.path / BACKUPS_DIR / (name + MANIFEST_SUFFIX)).unlink()
        fsync.sync_directory(self.path / BACKUPS_DIR)

    def object_size(self, digest: str) -> int:
        return (self.path / object_path(digest)).stat().st_size

    def remove_object(self, digest: str) -> None:
        (self.path / object_path(digest)).unlink()


def _is_shard_name(name: str) -> bool:
    """Return True for a valid name of a subdirectory of ``objects``: the first two hex digits of a digest."""
    return len(name) == 2 and set(name) <= set("0123456789abcdef")


def _is_object_name(shard: Path, name: str) -> bool:
    return is_digest(name) and name.startswith(shard.name)
