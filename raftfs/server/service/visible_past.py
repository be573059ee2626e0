"""Decides which part of a path's past the caller has access to: a grant excludes the earlier owners of its name.

Every read of the past and every command that names it asks ``VisiblePast``. Reads of the current state never do.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final

from raftfs.common import paths, permissions
from raftfs.common.buckets import bucket_of
from raftfs.errors import NotFound
from raftfs.limits import LOOP_HISTORY_STEPS_MAX
from raftfs.server.service.caller import Caller, current_caller
from raftfs.server.service.required_actions import Need
from raftfs.server.service.work_budget import run_within_budget
from raftfs.server.state import Reader
from raftfs.server.state.access.tokens import load_token
from raftfs.server.state.chunks.uploads import load_last_activity_ms
from raftfs.server.state.commands import Grant, Token, UploadState
from raftfs.server.state.queries.events import Event
from raftfs.server.state.queries.name_owners import Credential, HistoryEntry, NameOwner, owned_directory
from raftfs.server.state.queries.path_history import EntryFilter, Removal
from raftfs.server.state.reads.connection import ReadConnection

_S3_IMPORT_PREFIX: Final = "system:import-"  # of the ancestor that ``raftfs import`` gives its keys


class VisiblePast:
    """The past in which a caller (default: the current one) has ``needed``. Use it within one read transaction."""

    def __init__(self, reader: Reader, needed: Need, caller: Caller | None = None) -> None:
        self._reader = reader
        self._needed = needed
        self._caller = caller or current_caller()
        self._owners: dict[str, NameOwner] = {}
        self.is_complete = self._caller.has_role(needed, paths.ROOT)

    def includes_revision(self, path: str, revision: int) -> bool:
        return self._includes(path, revision, lambda owner: owner.owns_revision(path, revision))

    def require_revision(self, path: str, revision: int) -> None:
        if not self.includes_revision(path, revision):
            raise _missing_at(path, revision)

    def require_revisions_briefly(self, wanted: Iterable[tuple[str, int]]) -> None:
        """Like ``require_revision``, for the event loop. Raises OverBudget if that needs a long search."""

        def require_all() -> None:
            for path, revision in wanted:
                self.require_revision(path, revision)

        if not self.is_complete:
            self._reader.run_query(run_within_budget, LOOP_HISTORY_STEPS_MAX, require_all)

    def includes_entry(self, path: str, entry: HistoryEntry) -> bool:
        end = entry.revision if isinstance(entry, Removal) else entry.until
        return end is None or self._includes(path, end - 1, lambda owner: owner.owns_entry(entry))

    @property
    def entry_filter(self) -> EntryFilter | None:
        return None if self.is_complete else self.includes_entry

    def includes_event(self, path: str, event: Event) -> bool:
        return self._includes(path, event.since, lambda one: one.owns_event(event.since, event.revision, event.time_ms))

    def includes_upload(self, upload: UploadState) -> bool:
        if self.is_complete or self._caller.record is None:
            return True
        active_ms = self._reader.run_query(load_last_activity_ms, [upload.id]).get(upload.id)
        if active_ms is None or self._caller.record.created_ms <= active_ms:  # as for each upload of its own
            return True
        return self._includes(upload.path, self._reader.revision(), lambda owner: owner.owns_upload(active_ms))

    def _includes(self, path: str, revision: int, owns: Callable[[NameOwner], bool]) -> bool:
        if self.is_complete:
            return True
        grants = [grant for grant in self._caller.grants if permissions.applies_to(grant, path)]
        remaining = [grant for grant in grants if all(map(owns, self._owners_of(grant, path, revision)))]
        if len(remaining) == len(grants):  # whether they are enough is for the request to check
            return True
        allowed = permissions.actions_at(remaining, path)
        options = [self._needed] if isinstance(self._needed, str) else self._needed
        return any(permissions.actions_of(option) <= allowed for option in options)

    def _owners_of(self, grant: Grant, path: str, revision: int) -> list[NameOwner]:
        """Return the owners of the grant's directory and of its bucket. A file's past belongs to its directory."""
        directory = owned_directory(grant.prefix, path)
        if directory == path != paths.ROOT and self._owner(directory).is_for_file(revision):
            directory, _ = paths.split(directory)
        if directory == paths.ROOT:
            return []
        return [self._owner(one) for one in {directory, bucket_of(directory) or directory}]

    def _owner(self, directory: str) -> NameOwner:
        if directory not in self._owners:
            self._owners[directory] = self._reader.run_query(load_name_owner, directory, self._caller.record)
        return self._owners[directory]


def select_subtrees(
    reader: Reader, needed: Need, path: str, tops: Sequence[str], revision: int | None
) -> Sequence[str]:
    """Return those of the ``readable_subtrees`` of a path that a listing at ``revision`` (None: now) may show. Raises
    NotFound if that is nothing."""
    if revision is None:
        return tops
    past = VisiblePast(reader, needed)
    visible = [top for top in tops or [path] if past.includes_revision(top, revision)]
    if not visible:
        raise _missing_at(path, revision)
    return visible if tops else tops


def _missing_at(path: str, revision: int) -> NotFound:
    return NotFound(f"{path} does not exist at revision {revision}", outcome="not_applied")


def load_name_owner(db: ReadConnection, directory: str, token: Token | None) -> NameOwner:
    """A dependent key is as old as the token from which it has its permissions."""
    while token is not None and token.parent and (parent := load_token(db, token.parent)) is not None:
        token = parent
    credential = Credential(0)  # a visitor of a share, who can name only the versions that are current
    if token is not None:
        credential = Credential(token.created_ms, any(one.id.startswith(_S3_IMPORT_PREFIX) for one in token.lineage))
    return NameOwner(db, directory, db.visible_revision(), credential)
