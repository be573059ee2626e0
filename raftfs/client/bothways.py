"""``sync_both``: a local directory and one in the store get the changes of each other.

A record on this machine has all files as both sides had them after the last run. A file that differs from it on one
side was changed there, and one that is missing was removed there. If a file has changed on both sides, the local one
gets another name, and both are kept. Nothing is replaced or removed that has changed since it was compared.

A run that was interrupted leaves an old record. That does no harm, as files that are equal on both sides are never
judged by it.
"""

from __future__ import annotations

import asyncio
import itertools
import os
import platform
import stat as stat_flags
import tempfile
import time
from collections.abc import Container
from contextlib import suppress
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec
from blake3 import blake3

from raftfs import limits, paths
from raftfs.client import localnames, transfer
from raftfs.client.excluding import Excluded
from raftfs.client.localfiles import keep_rights
from raftfs.client.progress import Report, Tally, reporting
from raftfs.client.storesync import find_cluster_id
from raftfs.client.transfer import BothSummary
from raftfs.client.treesync import changed_ns, has_chunks, list_stored, parents_of, remove_stored
from raftfs.disk.fileattributes import is_executable, kept_of_file
from raftfs.disk.remembered import remembering
from raftfs.errors import InvalidRequest

if TYPE_CHECKING:
    from raftfs.client.asyncclient import AsyncClient
    from raftfs.client.tree import TreeEntry

_TICK_NS: Final = 20_000_000  # two changes of a file within this time may leave the same times
STAGED: Final = ".raftfs-sync-"
"""the beginning of the name of the local folder for files that are being fetched"""


class Turn(Enum):
    """The step that makes a file the same on both sides."""

    NOTHING = "both sides have the same"
    FETCH = "the store has changed it"
    SEND = "this machine has changed it"
    REMOVE_HERE = "the store has removed it"
    REMOVE_THERE = "this machine has removed it"
    KEEP_BOTH = "both have changed it"


def decide(*, here: bool, there: bool, changed_here: bool, changed_there: bool, known: bool) -> Turn:
    """Return what to do with a file that is not the same on both sides. ``here``, ``there``: this machine and the store
    have it. ``known``: both had it after the last run; the two ``changed`` say that it is another one now."""
    if here and there:
        if known and not changed_here:
            return Turn.FETCH
        return Turn.SEND if known and not changed_there else Turn.KEEP_BOTH
    if here:
        return Turn.REMOVE_HERE if known and not changed_here else Turn.SEND
    if there:
        return Turn.REMOVE_THERE if known and not changed_there else Turn.FETCH
    return Turn.NOTHING


class _Known(msgspec.Struct, array_like=True, frozen=True):
    """A file as both sides had it. ``identity`` tells without reading that the local one is unchanged."""

    revision: int
    content: str
    identity: tuple[int, ...]


class _Record(msgspec.Struct):
    files: dict[str, _Known] = {}
    folders: set[str] = set()


async def both(
    client: AsyncClient, local: Path, top: str, excluded: Excluded, *,
    dry_run: bool, progress: bool | Report | None, concurrency: int, on_error: transfer.OnError | None,
) -> BothSummary:  # fmt: skip
    """Implements ``AsyncClient.sync_both``."""
    place = str(await asyncio.to_thread(local.resolve))
    with remembering("syncs", await find_cluster_id(client), top, place) as kept:
        run = _Run(client, local, top, excluded, concurrency, kept, on_error)
        await run.compare()
        if not dry_run:
            with reporting(progress, top) as report:
                await run.carry_out(report)
        return run.summary()


class _Run:
    """One run of ``sync_both``. Names are paths relative to the two directories."""

    def __init__(
        self, client: AsyncClient, local: Path, top: str, excluded: Excluded, concurrency: int, kept: Path,
        on_error: transfer.OnError | None,
    ) -> None:  # fmt: skip
        self._client, self._local, self._top, self._excluded = client, local, top, excluded
        self._concurrency, self._kept, self._on_error = concurrency, kept, on_error
        self._record = _Record()
        with suppress(FileNotFoundError, msgspec.DecodeError):  # a power cut can leave the record empty
            self._record = msgspec.msgpack.decode(kept.read_bytes(), type=_Record)
        self._here: dict[str, transfer.LocalFile] = {}
        self._there: dict[str, TreeEntry] = {}  # files and directories
        self._folders_here: set[str] = set()
        self._folders_there: set[str] = set()
        self._refused: set[str] = set()  # local paths of which nothing but the name is known
        self._revision = 0  # of the list of the store
        self._sizes: dict[str, int] = {}  # of local files
        self._seen: dict[str, tuple[int, ...]] = {}  # identities of the local files when they were compared
        self._contents: dict[str, str] = {}  # digests of the local files, by ``_content``
        self._turns: dict[Turn, list[str]] = {turn: [] for turn in Turn}
        self._renamed: dict[str, str] = {}  # files that make way for those of the store, with their new names
        self._late: set[str] = set()

    def summary(self) -> BothSummary:
        turns = {turn: sorted({*names} - self._late) for turn, names in self._turns.items()}
        sent = sorted({*turns[Turn.SEND], *self._renamed.values()} - self._late)
        fetched = sorted([*turns[Turn.FETCH], *turns[Turn.KEEP_BOTH]])
        return BothSummary(
            sent, fetched, turns[Turn.REMOVE_HERE], turns[Turn.REMOVE_THERE], dict(sorted(self._renamed.items())),
            sorted(self._late), len(turns[Turn.NOTHING]),
            sum(self._sizes[name] for name in sent) + sum(self._there[name].size for name in fetched),
        )  # fmt: skip

    # Comparing

    async def compare(self) -> None:
        """Find out what has to happen to each file. Raises InvalidRequest if one side is empty and was not."""
        self._there, self._revision = await list_stored(self._client, self._top, may_lack=True, excluded=self._excluded)
        self._folders_there = {name for name, entry in self._there.items() if entry.type == "directory"}
        tree = transfer.LocalTree([], [], [], 0)
        if self._local.exists():
            tree = await asyncio.to_thread(transfer.scan, self._local, self._top, self._excluded)
        for path, error in tree.refused:
            self._refuse(path, error)
            self._refused.add(path.relative_to(self._local).as_posix())
        self._here = {paths.below(file[1], self._top): file for file in tree.files}
        empty = [paths.below(folder, self._top) for folder in tree.empty]
        self._folders_here = {above for name in (*self._here, *self._refused, *empty) for above in parents_of(name)}
        self._folders_here.update(empty)
        self._check_mounted()
        names = {*self._here, *self._there} - (self._folders_there - self._here.keys())
        await transfer.each(sorted(filter(self._is_readable, names)), self._judge, self._concurrency)
        self._find_removed_folders()
        in_the_way = [name for name in self._turns[Turn.SEND] if name in self._folders_there]
        self._turns[Turn.SEND] = [name for name in self._turns[Turn.SEND] if name not in in_the_way]
        self._sizes = {name: file[2] for name, file in self._here.items()}
        for name in (*self._turns[Turn.KEEP_BOTH], *in_the_way):
            self._renamed[name] = new = _other_name(name, {*self._here, *self._there, *self._renamed.values()})
            self._sizes[new], self._contents[new] = self._sizes[name], self._contents[name]

    def _refuse(self, path: Path, error: Exception) -> None:
        if self._on_error is None:
            raise error
        self._on_error(path, error)

    def _check_mounted(self) -> None:
        files_there = len(self._there) - len(self._folders_there)
        if self._record.files and bool(self._here) != bool(files_there):
            empty, other = (self._top, self._local) if self._here else (self._local, self._top)
            raise InvalidRequest(
                f"{empty} is empty, as it is when a disk is not mounted: nothing was removed. To empty {other}, too, "
                "remove what is in it"
            )

    def _is_readable(self, name: str) -> bool:
        return not self._refused or self._refused.isdisjoint((name, *parents_of(name)))

    async def _judge(self, name: str) -> None:
        """Compare a file that at least one side has."""
        file, entry, known = self._here.get(name), self._there.get(name), self._record.files.get(name)
        if entry is not None and entry.type == "directory":
            entry = None
        if file is not None:
            try:
                self._seen[name] = _identity(file[0])
                is_known = known is not None and known.identity == self._seen[name] != ()
                self._contents[name] = (
                    known.content if known and is_known else await asyncio.to_thread(_content, file[0])
                )
            except OSError:  # it has just been removed, or cannot be read
                self._late.add(name)
                return
        content = self._contents.get(name, "")
        changed_here = known is None or content != known.content
        changed_there = known is None or entry is None or entry.revision != known.revision
        if file is not None and entry is not None:
            is_same = not changed_here and not changed_there
            if not is_same and entry.size == file[2] and is_executable(entry.metadata) == content.endswith("x"):
                is_same = await asyncio.to_thread(has_chunks, file[0], entry.chunks)
            if is_same:
                self._turns[Turn.NOTHING].append(name)
                self._record.files[name] = _Known(entry.revision, content, _settled(self._seen[name]))
                return
        turn = decide(
            here=file is not None, there=entry is not None, changed_here=changed_here, changed_there=changed_there,
            known=known is not None,
        )  # fmt: skip
        self._turns[turn].append(name)

    def _find_removed_folders(self) -> None:
        """Add the directories that one side has removed, unless something in them stays."""
        removed = {*self._turns[Turn.REMOVE_HERE], *self._turns[Turn.REMOVE_THERE]}
        files = {*self._here, *self._there} - self._folders_there
        staying = {above for name in files - removed for above in parents_of(name)}
        for turn, only in (
            (Turn.REMOVE_HERE, self._folders_here - self._folders_there),
            (Turn.REMOVE_THERE, self._folders_there - self._folders_here),
        ):
            self._turns[turn] += filter(self._is_readable, only & self._record.folders - staying)

    # Carrying out

    async def carry_out(self, report: Report | None) -> None:
        """Make both sides equal. What was done is remembered, also after an error."""
        try:
            await self._keep_both()
            await self._remove()
            await self._make_folders()
            await self._fetch(report)
            await self._send(report)
            self._record.folders = {*self._folders_here, *self._folders_there}
        finally:
            gone = self._record.files.keys() - self._here.keys() - self._there.keys()
            for name in filter(self._is_readable, gone):
                del self._record.files[name]
            await asyncio.to_thread(self._save)

    def _save(self) -> None:
        new = self._kept.with_suffix(".new")
        new.write_bytes(msgspec.msgpack.encode(self._record))
        new.replace(self._kept)

    async def _keep_both(self) -> None:
        """Give files of this machine another name if the store has something else there that has to stay."""
        for name, new in [*self._renamed.items()]:
            path, _, size = self._here[name]
            if _identity(path) != self._seen[name]:
                self._late.add(name)
                del self._renamed[name]
                continue
            os.rename(path, self._local / new)
            del self._here[name]
            self._seen[new] = _identity(self._local / new)
            self._here[new] = self._local / new, paths.join(self._top, new), size
        for name in self._turns[Turn.FETCH]:
            if name in self._folders_here:  # the next run fetches it
                source, new = paths.join(self._top, name), _other_name(name, {*self._here, *self._there})
                await self._client.rename(source, paths.join(self._top, new), if_match=self._there[name].revision)
                self._late.add(name)

    async def _remove(self) -> None:
        here, there = sorted(self._turns[Turn.REMOVE_HERE]), sorted(self._turns[Turn.REMOVE_THERE])
        gone_here = await asyncio.to_thread(self._remove_here, here)
        gone_there = await remove_stored(self._client, [self._there[name] for name in there], self._top)
        for name in gone_here:
            self._here.pop(name, None)
        for name in gone_there:
            del self._there[name]
        self._folders_here.difference_update(gone_here)
        self._folders_there.difference_update(gone_there)
        self._late |= {*here, *there} - {*gone_here, *gone_there}

    def _remove_here(self, names: list[str]) -> list[str]:
        gone = []
        for name in reversed(names):
            path = self._local / name
            with suppress(OSError):
                if name not in self._here:
                    path.unlink() if path.is_symlink() else path.rmdir()
                elif _identity(path) == self._seen[name]:
                    path.unlink()
                else:
                    continue
                gone.append(name)
        return gone

    async def _make_folders(self) -> None:
        def make_here() -> None:
            for name in ["", *self._find_missing(self._folders_there, self._folders_here)]:
                localnames.local_path(self._local, name).mkdir(parents=True, exist_ok=True)

        async def make_there(name: str) -> None:
            await self._client.mkdir(paths.join(self._top, name) if name else self._top, parents=True, exist_ok=True)

        await asyncio.to_thread(localnames.check, self._local, self._there)
        await asyncio.to_thread(make_here)
        if self._top != paths.ROOT:
            await make_there("")
        await transfer.each(self._find_missing(self._folders_here, self._folders_there), make_there, self._concurrency)

    def _find_missing(self, folders: set[str], there: set[str]) -> list[str]:
        """Return the folders that the other side lacks, as far as this machine can read them."""
        return sorted(filter(self._is_readable, folders - there))

    async def _fetch(self, report: Report | None) -> None:
        """Fetch files into a folder beside the others, and put each into its place if that has not changed."""
        names = {*self._turns[Turn.FETCH], *self._turns[Turn.KEEP_BOTH]} - self._late
        entries = [self._there[name] for name in sorted(names)]
        if not entries:
            return
        with tempfile.TemporaryDirectory(prefix=STAGED, dir=self._local, ignore_cleanup_errors=True) as staged:
            tally = Tally(report, sum(entry.size for entry in entries), len(entries))
            places = {entry.path: Path(staged, str(number)) for number, entry in enumerate(entries)}
            await self._client.fetch_files(
                self._top, {entry.path: entry.size for entry in entries}, places.__getitem__, tally, self._concurrency,
                revision=self._revision, together=2 * len(entries) > len(self._there),
                changed_ns={entry.path: changed_ns(entry) for entry in entries},
            )  # fmt: skip
            for entry in entries:
                await asyncio.to_thread(self._put_into_place, entry, places[entry.path])

    def _put_into_place(self, entry: TreeEntry, fetched: Path) -> None:
        name = paths.below(entry.path, self._top)
        target = Path(os.path.realpath(localnames.local_path(self._local, name)))
        there = name in self._here
        if there != target.exists() or (there and _identity(target) != self._seen[name]):
            self._late.add(name)
            return
        if there:  # the rights of the replaced file stay, but for that to execute it
            old = target.stat()
            with fetched.open("rb") as new:
                keep_rights(new.fileno(), target, old)
            fetched.chmod(_with_execution(old.st_mode, is_executable(entry.metadata)))
        content = _content(fetched)
        os.replace(fetched, target)
        self._record.files[name] = _Known(entry.revision, content, _settled(_identity(target)))

    async def _send(self, report: Report | None) -> None:
        """Send files, unless the store has something else at their paths by now."""
        names = [name for name in (*self._turns[Turn.SEND], *self._renamed.values()) if name not in self._late]
        conditions: dict[str, dict[str, Any]] = {}
        for name in names:
            entry = self._there.get(name)
            conditions[self._here[name][1]] = {"if_absent": True} if entry is None else {"if_match": entry.revision}

        def refuse(path: Path, error: Exception) -> None:
            self._late.add(path.relative_to(self._local).as_posix())
            if not isinstance(error, transfer.UNMET):
                self._refuse(path, error)

        await self._client.send_files(
            [self._here[name] for name in names], [], report, self._concurrency, "quorum", refuse, kept_of_file,
            conditions=conditions, on_sent=self._note_sent,
        )  # fmt: skip

    def _note_sent(self, path: str, revision: int) -> None:
        """Remember a file that the store has. If the local one has changed since it was compared, it is not known which
        bytes the store got, and the next run compares them."""
        name = paths.below(path, self._top)
        seen = self._seen[name]
        is_quiet = _identity(self._here[name][0]) == seen
        self._record.files[name] = _Known(revision, self._contents[name] if is_quiet else "", _settled(seen))


def _identity(path: Path) -> tuple[int, ...]:
    """Return the attributes by which a changed file is recognised; none if it is gone."""
    try:
        found = path.stat()
    except OSError:
        return ()
    return found.st_ino, found.st_size, found.st_mode, found.st_mtime_ns, found.st_ctime_ns


def _settled(identity: tuple[int, ...]) -> tuple[int, ...]:
    """Return the identity of a file, or nothing if it is so new that a further change could leave the same."""
    return identity if identity and time.time_ns() - max(identity[-2:]) > _TICK_NS else ()


def _content(path: Path) -> str:
    """Return a digest of a file's bytes, with an ``x`` at its end if it is executable. Raises OSError."""
    hashed = blake3()
    with path.open("rb", buffering=0) as file:
        is_executable_ = os.fstat(file.fileno()).st_mode & stat_flags.S_IXUSR
        while block := file.read(limits.CLIENT_BLOCK_BYTES):
            hashed.update(block)
    return hashed.hexdigest() + ("x" if is_executable_ else "")


def _with_execution(mode: int, is_executable_: bool) -> int:
    mode = stat_flags.S_IMODE(mode)
    return mode | (mode & 0o444) >> 2 if is_executable_ else mode & ~0o111


def _other_name(name: str, taken: Container[str]) -> str:
    """Return a free name for the version of this machine: ``report (anna-laptop 2026-12-22 14.30).txt``."""
    mark = f"{platform.node().replace('/', '-')[:60]} {time.strftime('%Y-%m-%d %H.%M')}"
    for number in itertools.count(1):
        found = paths.with_note(name, mark if number == 1 else f"{mark} {number}")
        if found not in taken:
            break
    return found
