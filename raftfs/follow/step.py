"""Advances a standby from one source revision to another. A step is a single transaction if its changes fit; otherwise
it is several, which are hidden from readers until the last one commits."""

from __future__ import annotations

from contextlib import aclosing
from typing import Final

import msgspec

from raftfs import limits
from raftfs.client import Held, Slice, Transaction
from raftfs.client.export_pages import TreeEntry
from raftfs.errors import ChunkUnavailable, InvalidPath, RaftfsError
from raftfs.follow.bandwidth_limit import Pace
from raftfs.follow.contents import Content, Link, fetch
from raftfs.follow.failures import too_long
from raftfs.follow.target import Target
from raftfs.follow.tree_comparison import Difference, Side, differences
from raftfs.models import Change
from raftfs.models.replication import Marker
from raftfs.models.transactions import RevertOperation, WriteOperation

_GROUP: Final = 250  # queued changes whose contents are fetched together
_GROUP_BYTES: Final = 1024**3  # also the commit interval of a step that is split anyway
_COMPOSED_MAX: Final = 100  # per transaction, because the leader composes them sequentially
_OPERATION_BYTES: Final = 300  # excluding paths and metadata; also the size of three parts of a file
_ROOM_BYTES: Final = limits.TRANSACTION_BODY_BYTES_MAX * 3 // 4


class Step:
    """Collects changes and commits them to the standby. ``goal``: the source revision at which the next replicator
    completes the step after an interruption. ``newest_ms``: the latest modification time written. ``failures``: the
    standby's skipped files after the step. ``skipped``: the number of files that this step skipped."""

    def __init__(self, link: Link, target: Target, goal: int | None) -> None:
        self._link, self._target, self._goal = link, target, goal
        self.before = target.side
        self.newest_ms = self.skipped = 0
        self.failures = target.failures()
        self._is_undo = link.source is target.client and target.status.identity is not None  # needs format 5
        self._waiting: list[Change | Difference] = []
        self._waiting_bytes, self._is_divided = 0, target.status.is_hidden or target.marker.revision is None
        self._begin()

    def _begin(self) -> None:
        self._asked, self._dates = Transaction(), list[tuple[int, int, int]]()
        self._json_bytes = self._file_bytes = self._composed = 0

    async def add(self, item: Change | Difference) -> None:
        """Queue a rename, copy, removal or differing entry. Items are applied in the order in which they are added."""
        entry = item.new or item.old if isinstance(item, Difference) else None
        if entry is not None and (reason := too_long(entry.path)):
            return self._skip(entry.path, reason, InvalidPath)
        self._waiting.append(item)
        self._waiting_bytes += item.new.size if isinstance(item, Difference) and item.new is not None else 0
        if len(self._waiting) >= _GROUP or self._waiting_bytes >= _GROUP_BYTES:
            await self._add_waiting()
        return None

    def _skip(self, path: str, reason: str, kind: type[RaftfsError]) -> None:
        """Record a skipped file; raise ``kind`` if the standby cannot. An undo never raises: promotion must succeed."""
        if self._target.status.failures is None and self._link.source is not self._target.client:
            raise kind(
                f"cannot replicate {path}: {reason}. To skip such files, finish the upgrade of the target, which needs "
                "data format 5 to record them"
            )
        self.skipped += 1
        self.failures.add(path, reason)

    async def add_tree(self, source: Side, path: str) -> None:
        """Add all differences at and below a path. The step must not have changed that subtree yet."""
        async with aclosing(differences(source, self.before, path)) as found:
            async for difference in found:
                await self.add(difference)

    async def save(self) -> None:
        """Commit the changes so far, hidden from readers. Only the initial copy is visible while incomplete."""
        await self._add_waiting()
        await self._save()

    async def finish(self, marker: Marker) -> None:
        """Commit the last transaction together with ``marker``, which makes the whole step visible."""
        await self._add_waiting()
        failures = None if self._target.status.failures in (None, entries := self.failures.entries) else entries
        if failures:
            await self._make_room(0, sum(len(one.model_dump_json().encode()) for one in failures))
        await self._target.commit(marker, self._asked, is_hidden=False, dates=self._dates, failures=failures)

    async def _save(self) -> None:
        target, asked, dates = self._target, self._asked, self._dates
        self._begin()
        self._is_divided = True
        is_hidden = target.status.is_hidden or target.marker.revision is not None
        await target.commit(target.marked(goal=self._goal), asked, is_hidden=is_hidden, dates=dates)

    async def _add_waiting(self) -> None:
        waiting, self._waiting, self._waiting_bytes = self._waiting, [], 0
        files = [one for one in waiting if isinstance(one, Difference) and _has_new_bytes(one)]
        failed: dict[tuple[str, int], str] = {}
        contents = iter(await fetch(self._link, self.before, files, failed))
        for item in waiting:
            if isinstance(item, Change):
                await self._add_move(item)
            elif item.new is None:
                assert item.old is not None
                await self._add_move(Change(change="removed", path=item.old.path))
            elif _has_new_bytes(item) and (reason := failed.get((item.new.path, item.revision))):
                next(contents)
                self._skip(item.new.path, reason, ChunkUnavailable)
            else:
                if _has_new_bytes(item):
                    await self._add_file(item.new, next(contents))
                else:
                    await self._add_labels(item.new, item.old)
                self._dates.append((len(self._asked.operations) - 1, item.new.created_ms, item.new.modified_ms))
                self.newest_ms = max(self.newest_ms, item.new.modified_ms)
        if self._is_divided and self._file_bytes >= _GROUP_BYTES:
            await self._save()

    async def _add_move(self, change: Change) -> None:
        await self._make_room(1, len(msgspec.json.encode((change.path, change.source))))
        self.failures.apply(change)
        if change.source is None:
            self._asked.remove(change.path, recursive=True)
        else:
            how = self._asked.rename if change.change == "renamed" else self._asked.copy
            how(change.source, change.path, replace=change.replaced, parents=True)

    async def _add_labels(self, new: TreeEntry, old: TreeEntry | None) -> None:
        """Add a directory, or the content type and metadata of a file whose contents are unchanged."""
        gone = dict.fromkeys(key for key in (old.metadata if old else ()) if key not in new.metadata)
        has_labels = bool(new.metadata) or new.type == "file"
        count = (old is None) + bool(gone) + has_labels
        await self._make_room(count, len(msgspec.json.encode((count * [new.path], gone, new.metadata))))
        if old is None:
            self._asked.mkdir(new.path, parents=True, exist_ok=True)
        if gone:  # a separate operation, because old and new keys together may exceed the limit of one
            self._asked.set_metadata(new.path, gone)
        if has_labels:
            self._asked.set_metadata(new.path, new.metadata, content_type=new.content_type)

    async def _add_file(self, new: TreeEntry, content: Content) -> None:
        path, kind, metadata = new.path, new.content_type, new.metadata
        size = len(msgspec.json.encode((path, kind, metadata)))
        if isinstance(content, bytes):
            # While the step may still be a single transaction, contents that do not fit in the request become uploads.
            await self._make_room(1, size + len(content) * self._is_divided)
            self._asked.write(path, content, content_type=kind, metadata=metadata, parents=True)
        elif self._is_undo and isinstance(old := content[0], Slice) and old.revision is not None:
            await self._make_room(1, size)
            self._asked.operations.append(RevertOperation(path=path, revision=old.revision))
        elif len(content) == 1 and isinstance(held := content[0], Held):
            await self._make_room(1, size)
            self._asked.operations.append(WriteOperation(
                path=path, upload=held.upload, size=new.size, content_type=kind, metadata=metadata, parents=True
            ))  # fmt: skip
        else:
            named = sum(len(path.encode()) * isinstance(part, Slice) + _OPERATION_BYTES // 3 for part in content)
            await self._make_room(1, size + named + new.size * (new.size <= limits.INLINE_BYTES_MAX))  # in the log
            self._asked.compose(path, content, content_type=kind, metadata=metadata, parents=True)
            self._composed += 1
        self._file_bytes += new.size

    async def _make_room(self, operations: int, json_bytes: int) -> None:
        """Commit the current transaction first if these operations would not fit into it."""
        json_bytes += operations * _OPERATION_BYTES
        is_full = len(self._asked.operations) + operations > limits.TRANSACTION_OPERATIONS_MAX
        is_full |= self._json_bytes + json_bytes > _ROOM_BYTES or self._composed >= _COMPOSED_MAX
        if is_full and self._asked.operations:
            await self._save()
        self._json_bytes += json_bytes


def _has_new_bytes(item: Change | Difference) -> bool:
    if isinstance(item, Change) or item.new is None or item.new.type != "file":
        return False
    old = item.old
    is_relabelled = old is not None and old.chunks == item.new.chunks and old.modified_ms == item.new.modified_ms
    return not is_relabelled


async def undo_hidden(target: Target, marker: Marker) -> None:
    """Revert the standby to the tree that its readers see, using its own history, and store ``marker``."""
    shown = Side(target.client, target.status.shown)
    step = Step(Link(target.client, Pace(()), 1), target, target.marker.goal)
    for top in marker.paths:
        await step.add_tree(shown, top)
    await step.finish(marker)
