"""``Forget``: permanently deletes single versions or removals from a file's history, regardless of retention.

The path's history stops listing them at once. Their rows are deleted as soon as no client can still be reading them and
no snapshot contains them; then their data is erased (see ``erasure``). A renamed file is still the same file, so the
versions also disappear from the history of its old path, but a file that is now at another path does not change.

If the current version is forgotten, the newest remaining version becomes current again, with its revision, timestamps
and metadata, as if the forgotten one had never been written. It gets a new inode, so that the history in between is
unchanged. Forgetting a file's last removal restores the file in the same way.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

from raftfs import paths
from raftfs.server.state.access.tokens import is_permitted
from raftfs.server.state.commands import Code, Done, Forget, Result
from raftfs.server.state.erasure.batches import enqueue
from raftfs.server.state.files.quotas import NOTHING, Amount
from raftfs.server.state.files.snapshots import HELD
from raftfs.server.state.files.standby import Following
from raftfs.server.state.files.tree import ResolvedPath, Tree, check_match
from raftfs.server.state.queries.path_history import Held, NameBinding, Past, Removal, name_bindings
from raftfs.server.state.rejections import Refused, check_path, check_range
from raftfs.server.state.storage import namespace
from raftfs.server.state.storage.forgotten import add_forgotten, load_forgotten
from raftfs.server.state.storage.namespace import VERSION_COLUMNS, Version
from raftfs.server.state.storage.revision_spans import first_with, last_shown_before
from raftfs.server.state.storage.schema import INTEGER_MAX, ROOT_INODE

_WANTED = "inode = :inode AND rev_from IN (SELECT value FROM json_each(:wanted)) AND content IS NOT NULL"


class _Part(NamedTuple):
    """A version that a path had during ``binding``, the period in which the path referred to the version's inode.
    ``until``: the revision at which the inode got its next version; INTEGER_MAX if it never did."""

    stay: NameBinding
    version: Version
    until: int

    @property
    def revision(self) -> int:
        return self.version.rev_from

    @property
    def since(self) -> int:
        """The first revision at which the path had this version."""
        return max(self.stay.since, self.revision)

    @property
    def end(self) -> int:
        """The first revision at which the path no longer had this version."""
        return min(self.stay.until, self.until)


class Forgetting:
    def __init__(self, tree: Tree, following: Following) -> None:
        self._tree, self._following = tree, following
        self._db, self._meta = tree.db, tree.meta

    def forget(self, command: Forget) -> Result:
        path, rules = command.path, self._meta.rules
        check_path(path, rules)
        check_range("number of revisions", len(command.revisions), 1, rules.transaction_operations_max)
        if path == paths.ROOT:
            raise Refused(Code.IS_A_DIRECTORY, "/ is a directory")
        place = self._resolve(path)
        if command.if_match is not None:
            check_match(path, place and place.present, command.if_match)
        wanted = frozenset(revision for revision in command.revisions if 0 < revision <= self._meta.revision)
        stays = self._stays(path, min(wanted, default=INTEGER_MAX))
        past, forgotten = Past(self._db, self._meta.revision), load_forgotten(self._db, path)
        ends = [
            stay.until
            for stay, newer in zip(stays, [None, *(stay.since for stay in stays)], strict=False)
            if stay.until in wanted and stay.until not in forgotten and past.shows_removal(path, stay, newer)
        ]
        before = self._meta.revision
        result = self._restore_previous(path, place, wanted, past)
        if self._meta.revision != before and stays[0].until == INTEGER_MAX:
            stays[0] = stays[0]._replace(until=self._meta.revision, ended_ms=self._meta.clock_ms)
        done = {end: Done(Code.OK, False, 0, 0, end) for end in ends}
        for end in ends:
            add_forgotten(self._db, path, end, end)
        parts = [part for stay in stays for part in self._parts(stay, wanted) if self._is_readable(part)]
        for part in parts:
            if part.revision not in forgotten or part.since >= forgotten[part.revision].until:
                done[part.revision] = Done(Code.OK, False, part.version.inode, part.version.size, part.revision)
        # A file that was removed and restored has the same version in several bindings; the last one counts.
        last = {(part.version.inode, part.revision): part for part in reversed(parts)}
        for part in list(last.values()):
            last |= {(part.version.inode, each.revision): each for each in self._same_command_versions(part)}
        detail = self._forget_versions(path, last.values())
        return msgspec.structs.replace(result, done=[done[revision] for revision in sorted(done)], detail=detail)

    def _resolve(self, path: str) -> ResolvedPath | None:
        """Resolve the path; return None if an ancestor is a file, so that the path cannot exist now."""
        try:
            return self._tree.resolve(path, parents=True)
        except Refused:
            return None

    def _stays(self, path: str, oldest: int) -> list[NameBinding]:
        """Return the path's bindings to inodes, newest first, except those that ended before revision ``oldest``."""
        found: list[NameBinding] = []
        for looked_at, stay in enumerate(name_bindings(self._db, path)):
            if looked_at >= self._meta.rules.undelete_rows_max:
                raise Refused(Code.INVALID, f"the history of {path} is too long to search for revision {oldest}")
            if stay is not None:
                if stay.until < oldest:
                    break
                found.append(stay)
        return found

    def _restore_previous(self, path: str, place: ResolvedPath | None, wanted: frozenset[int], past: Past) -> Result:
        """If the path's newest version or removal is being forgotten, make the newest remaining one current."""
        told = (
            one for one in past.history_of(path) if isinstance(one, Removal) or (isinstance(one, Held) and one.is_file)
        )
        newest = next(told, None)
        unchanged = Result(Code.OK, self._meta.revision)
        if place is None or newest is None or newest.revision not in wanted:
            return unchanged
        present = place.present
        if isinstance(newest, Held) != (present is not None) or (present is not None and present.is_directory):
            return unchanged
        self._following.check_change(path)
        left = next((one for one in told if one.revision not in wanted), None)
        if isinstance(left, Held):
            return self._restore_version(path, place, left)
        if present is None:
            return unchanged
        revision = self._meta.next_revision()
        self._tree.end_name(place, revision)
        add_forgotten(self._db, path, revision, revision)
        return Result(Code.OK, revision, namespace.to_stat(path, present))

    def _restore_version(self, path: str, place: ResolvedPath, old: Held) -> Result:
        """Make an old version current, under a new inode."""
        self._tree.check_room(path, place, Amount(1, old.version.size))
        revision = self._meta.next_revision()
        if place.present is not None:
            self._tree.end_name(place, revision)
        again = old.version._replace(inode=self._meta.next_inode())
        self._tree.contents.share(again.content)
        namespace.add_version(self._db, again)
        self._tree.add_name(place, again, revision)
        assert old.until is not None, "it was not there"
        add_forgotten(self._db, path, old.revision, old.until, back=revision, since=old.since)
        return Result(place.done, revision, namespace.to_stat(path, again))

    def _parts(self, stay: NameBinding, wanted: frozenset[int]) -> list[_Part]:
        """Return the ``requested`` versions that the path had during a binding."""
        rows = self._db.execute(
            f"SELECT {VERSION_COLUMNS}, :never FROM version WHERE {_WANTED} AND rev_from < :until UNION ALL"
            f" SELECT {VERSION_COLUMNS}, rev_to FROM version_past"
            f" WHERE {_WANTED} AND rev_from < :until AND rev_to > :since",
            {"inode": stay.inode, "since": stay.since, "until": stay.until, "never": INTEGER_MAX,
             "wanted": msgspec.json.encode(sorted(wanted)).decode()},
        )  # fmt: skip
        return [_Part(stay, Version(*columns), until) for *columns, until in rows.fetchall()]

    def _is_readable(self, part: _Part) -> bool:
        """Return True if any revision shows the version; the command that wrote it may also have replaced it."""
        return last_shown_before(self._db, part.end) >= part.since

    def _same_command_versions(self, part: _Part) -> list[_Part]:
        """Return the file's earlier versions from the same command: they have the same data, or were never readable."""
        rows = self._db.execute(
            f"SELECT {VERSION_COLUMNS}, rev_to FROM version_past WHERE inode = ? AND rev_from >= ? AND rev_from < ?",
            (part.version.inode, first_with(self._db, part.revision), part.revision),
        )
        return [_Part(part.stay, Version(*columns), until) for *columns, until in rows.fetchall()]

    def _forget_versions(self, path: str, parts: Iterable[_Part]) -> str:
        """Remove the versions from the path's history, and delete them or leave them to pruning. A version that moved
        with its file to another path stays there. Return a message about a snapshot that still contains one, or ""."""
        detail = ""
        by_number = self._db.execute("SELECT by_number FROM pruning").fetchone()[0]
        for part in parts:
            inode, until = part.version.inode, part.end
            keeper = self._snapshot_in(part.revision, until)
            if part.until > part.stay.until and not self._end_removed_file(path, part):
                add_forgotten(self._db, path, part.revision, until)
            elif until <= by_number and keeper is None:
                enqueue(self._db, self._meta, part.version, until)
                self._db.execute("DELETE FROM version_past WHERE inode = ? AND rev_from = ?", (inode, part.revision))
                self._tree.contents.release(part.version.content)
                self._db.execute("UPDATE pruning SET whole = max(whole, ?)", (until,))
            else:  # pruning has not reached it yet, or will rescan it when the snapshot is deleted
                enqueue(self._db, self._meta, part.version, until)
                add_forgotten(self._db, path, part.revision, until, inode=inode)
            if keeper is not None and keeper.startswith(HELD):
                detail = detail or f"revision {part.revision} of {path} will be deleted when active downloads finish"
            elif keeper is not None:
                is_named = is_permitted(self._db, self._meta.token, "reader", paths.ROOT)
                snapshot = f"snapshot {keeper!r}" if is_named else "a snapshot"
                detail = (
                    f"revision {part.revision} of {path} remains readable in {snapshot} until that snapshot is deleted"
                )
        return detail

    def _snapshot_in(self, since: int, until: int) -> str | None:
        """Return the name of a snapshot of a revision in [since, until), if any."""
        row = self._db.execute(
            "SELECT name FROM snapshot WHERE revision >= ? AND revision < ? ORDER BY name GLOB ?, name LIMIT 1",
            (since, until, f"{HELD}*"),
        ).fetchone()
        return None if row is None else row[0]

    def _end_removed_file(self, path: str, part: _Part) -> bool:
        """Move a removed file's last version to the past tables; otherwise it would stay among the live rows until it
        is pruned. Return False if the file was moved rather than removed, and so may still be live."""
        stay, directory, above, was_removed = part.stay, ROOT_INODE, list[int](), False
        for name in paths.components(path):
            if was_removed:
                above.append(directory)
            else:
                ended = self._db.execute(
                    "SELECT gone FROM dirent_past WHERE parent = ? AND name = ? AND rev_to = ?",
                    (directory, name, stay.until),
                ).fetchone()
                if ended is not None and not ended[0]:
                    return False
                was_removed = ended is not None
            parent, inode = directory, namespace.lookup_at(self._db, directory, name, stay.until - 1)
            assert inode is not None, "the path was there"
            directory = inode
        if not was_removed:
            return False
        assert stay.ended_ms is not None, "it has ended"
        if above:  # it was removed with a directory, and must not reappear if that directory is restored
            namespace.end_name(self._db, parent, name, stay.until, stay.ended_ms, moved=True)
            self._tree.quotas.add(above, NOTHING.minus(Amount(1, part.version.size)))
        else:
            self._db.execute(
                "UPDATE dirent_past SET gone = 0 WHERE parent = ? AND name = ? AND rev_to = ?",
                (parent, name, stay.until),
            )
        self._db.execute("DELETE FROM version WHERE inode = ?", (part.version.inode,))
        self._db.execute(
            "INSERT INTO version_past VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", (*part.version, stay.until, stay.ended_ms)
        )
        return True
