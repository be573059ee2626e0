"""The JSON objects for listing and undoing one author's changes. The rules of ``raftfs.models`` apply to them, too."""

from pydantic import Field

from raftfs.common.revisions import StoreRevision
from raftfs.models.base import _Page, _Request, _Response, _StoreRevision
from raftfs.models.history import Change, WatchEvent


class AuthorChange(Change):
    """A change by an author. Besides those of a watch, ``change`` can be one of these, which an undo only reports:

    - "configured": a change of a share, bucket policy, credential, quota, rule, lock, snapshot or cluster setting.
      ``path`` is ``/`` if it concerns the whole cluster.
    - "erased": versions were permanently deleted.

    ``detail`` says what the author did, if ``change`` does not, as in "set the ACL public-read".
    """

    detail: str = ""


class AuthorEvent(WatchEvent):
    """The changes of one write. One that changes no file has the revision that was current, and is in every range that
    includes or begins at that revision."""

    changes: list[AuthorChange]  # type: ignore[assignment]


class ChangeList(_Page[AuthorEvent]):
    """One page of an author's changes, newest first. ``next`` is the ``until`` of the following page, or null after the
    last one. A page can be empty without being the last. ``since`` is the revision from the request."""

    __items_field__ = "events"
    events: list[AuthorEvent]
    next: StoreRevision | None
    since: StoreRevision


class UndoRequest(_Request):
    """Undo the changes of ``author`` after the revision ``since``, up to ``until`` (by default, up to now). ``author``
    is a token's name, ``person:PROVIDER:SUB`` or ``root:root``. ``cursor`` is the ``next`` value of the previous
    response; the author and the range must stay the same.

    ``if_plan``: change nothing unless this page still has the ``plan`` that a dry run with the same cursor returned.
    """

    author: str = Field(min_length=1)
    since: _StoreRevision
    until: _StoreRevision | None = None
    dry_run: bool = False
    cursor: str | None = None
    if_plan: str | None = None


class UndoneChange(_Response):
    """What an undo did at a path, or would do. ``detail`` explains ``result``, which is one of:

    - "restored": the path has its earlier content, metadata and public flag again.
    - "removed": the author had created it.
    - "moved": a rename was reversed, and ``path`` is the original name.
    - "conflict": left unchanged, because someone else changed it, or the path it was moved from, afterwards.
    - "lost": left unchanged, because its earlier version is no longer retained. Also reports that the author or
      their lifecycle rules have permanently deleted versions.
    - "skipped": left unchanged, because the change was copied from a backup or another cluster, and may be much older.
      Also reports each change of the configuration that is still in effect, such as a share, and a revoked public ACL.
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
    - ``plan``: identifies what one page changes; see ``if_plan``. Null if the page only completes, path by path, the
      move or restore of a whole directory that an earlier page had planned.
    """

    changes: list[UndoneChange]
    next: str | None
    started: StoreRevision
    revision: StoreRevision
    snapshot: str | None
    plan: str | None = None
