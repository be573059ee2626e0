"""The JSON objects for listing and undoing one author's changes. The rules of ``raftfs.models`` apply to them, too."""

from pydantic import Field

from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Page, _Request, _Response, _StoreRevision
from raftfs.models.history import WatchEvent


class ChangeList(_Page[WatchEvent]):
    """One page of an author's changes, newest first. ``next`` is the ``until`` of the following page, or null after the
    last one. A page can be empty without being the last. ``since`` is the revision from the request."""

    __items_field__ = "events"
    events: list[WatchEvent]
    next: StoreRevision | None
    since: StoreRevision


class UndoRequest(_Request):
    """Undo the changes of ``author`` after the revision ``since``, up to ``until`` (by default, up to now). ``author``
    is a token's name, ``person:PROVIDER:SUB`` or ``root:root``. ``cursor`` is the ``next`` value of the previous
    response; the other fields must stay the same."""

    author: str = Field(min_length=1)
    since: _StoreRevision
    until: _StoreRevision | None = None
    dry_run: bool = False
    cursor: str | None = None


class UndoneChange(_Response):
    """What an undo did at a path, or would do. ``detail`` explains ``result``, which is one of:

    - "restored": the path has its earlier content, metadata and public flag again.
    - "removed": the author had created it.
    - "moved": a rename was reversed, and ``path`` is the original name.
    - "conflict": left unchanged, because someone else changed it, or the path it was moved from, afterwards.
    - "lost": left unchanged, because its earlier version is no longer retained. For a directory, it can mean that the
      author's lifecycle rules have deleted old versions in it.
    - "skipped": left unchanged, because the change was copied from a backup or another cluster, and may be much older.
      Also reports a bucket's setting or a lifecycle rule that needs your attention, and a revoked public ACL.
    - "failed": left unchanged, because the change was rejected, for example by object lock or a quota.
    """

    path: str
    result: str
    detail: str


class UndoResult(_Response):
    """The result of an undo, or of one page of it.

    - ``next``: the cursor for the next request; null when the undo is complete.
    - ``started``, ``revision``: the revisions before the undo and now. Undoing the caller's changes between them
      reverses the undo.
    - ``snapshot``: the snapshot taken before the first change, if any. It expires after seven days.
    """

    changes: list[UndoneChange]
    next: str | None
    started: StoreRevision
    revision: StoreRevision
    snapshot: str | None
