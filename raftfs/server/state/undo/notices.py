"""Reports the effects of an author's work that an undo does not reverse, so that it never looks complete by mistake."""

import shlex
import sqlite3
from collections.abc import Iterator, Sequence

from raftfs.common import buckets, paths
from raftfs.server.state.lifecycle.purges import list_purges
from raftfs.server.state.lifecycle.table import AuthoredRule, list_authored_rules
from raftfs.server.state.queries.events import Event
from raftfs.server.state.tables.authorship import LIFECYCLE, author_id, is_delayed
from raftfs.server.state.undo.changes import Selection, has_changes
from raftfs.server.state.undo.decisions import UndoStep
from raftfs.server.state.undo.path_states import PathState, state_at


def find_reconfigured_buckets(
    db: sqlite3.Connection, selection: Selection, current: int, event: Event
) -> Iterator[UndoStep]:
    """Yield a notice for each bucket that still has a setting as the author's ``event`` has changed it, which includes
    a bucket that was deleted and created again."""
    changed = {one.path for one in event.changes if one.is_directory and buckets.is_bucket_path(one.path)}
    for path in sorted(changed):
        before = state_at(db, path, event.since)
        if not before.is_directory or is_delayed(db, event.revision):
            continue
        original = state_at(db, path, selection.since)
        if not original.is_directory:
            if _was_created_by_author(db, selection, before.named):
                continue
            original = before
        after = state_at(db, path, event.revision)
        latest = state_at(db, path, current)
        if not latest.is_directory:  # the undo restores it as it was last
            latest = after if after.is_directory else original
        for name, key in buckets.SETTING_KEYS.items():
            was_changed = before.configuration.get(key) != after.configuration.get(key)
            if was_changed and latest.configuration.get(key) != original.configuration.get(key):
                old_value = original.configuration.get(key, "not set")
                detail = (
                    f"the author changed the bucket's setting {name}, which an undo leaves as it is: correct it with "
                    f"`raftfs bucket set`. It was {old_value}"
                )
                yield UndoStep(path, "skipped", detail)


def _was_created_by_author(db: sqlite3.Connection, selection: Selection, revision: int) -> bool:
    return revision > selection.since and has_changes(db, selection._replace(since=revision - 1, until=revision))


def find_active_rules(
    db: sqlite3.Connection, selection: Selection, steps: Sequence[UndoStep], *, is_last_page: bool
) -> Iterator[UndoStep]:
    """Yield a notice for each enabled rule of the author that can delete what ``steps`` restore. On the last page, also
    for those that the author may have set within the range."""
    restored = [step.path for step in steps if step.result in ("restored", "moved")]
    if not (restored or is_last_page):
        return
    for found in list_authored_rules(db):
        if not (found.rule.enabled and selection.is_author(found.author)):
            continue
        is_new = is_last_page and selection.since <= found.set_at <= selection.until
        if is_new or any(_may_expire(found, path) for path in restored):
            command = shlex.join(["raftfs", "rule", "disable", found.path, found.rule.id])
            detail = (
                f"the author's lifecycle rule {found.rule.id!r} is still enabled, and can delete restored files or "
                f"their versions. Unless you want that, run `{command}` and repeat the undo"
            )
            yield UndoStep(found.path, "skipped", detail)


def _may_expire(found: AuthoredRule, path: str) -> bool:
    """Return True if a rule can delete the file at a path, or those in the directory at that path."""
    rule = found.rule
    if (rule.expire_s is None and rule.expire_at_ms is None) or not paths.is_inside(path, found.path):
        return False
    key = paths.relative_to(path, found.path)
    return key.startswith(rule.prefix) or rule.prefix.startswith(f"{key}/")


def find_deletions_by_rules(db: sqlite3.Connection, selection: Selection) -> Iterator[UndoStep]:
    """Yield notices for the deletions by lifecycle rules that are not among the author's events."""
    for purge in list_purges(db, selection.since, selection.until):
        if selection.is_author(purge.author):
            detail = "the author's lifecycle rules have permanently deleted old versions in this directory"
            yield UndoStep(purge.path, "lost", detail)
    unknown = selection._replace(author=author_id(LIFECYCLE))
    if unknown != selection and has_changes(db, unknown):
        detail = (
            "lifecycle rules whose author is not recorded have deleted files in this range: review them with "
            f"`raftfs changes {unknown.author} --since {selection.since}`, and undo that author if necessary"
        )
        yield UndoStep(paths.ROOT, "skipped", detail)


def find_lost_quota(
    db: sqlite3.Connection, selection: Selection, current: int, before: PathState
) -> Iterator[UndoStep]:
    """Yield a notice if a directory that the author has removed had a quota, which a new one at its path lacks."""
    if not before.is_directory or before.named > selection.since:
        return
    query = "SELECT files, bytes FROM quota WHERE inode = ?"
    quota = db.execute(query, (before.inode,)).fetchone()
    if quota is None or db.execute(query, (state_at(db, before.path, current).inode,)).fetchone() is not None:
        return
    files, size = ("none" if limit is None else str(limit) for limit in quota)
    command = shlex.join(["raftfs", "quota", before.path, "--files", files, "--bytes", size])
    yield UndoStep(before.path, "skipped", f"the directory had a quota, which is not restored: run `{command}`")
