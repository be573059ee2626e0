"""Lists and describes an author's changes that the history does not cover; see ``tables.lasting_changes``."""

import shlex
import sqlite3
from collections.abc import Generator
from contextlib import closing
from itertools import islice
from typing import Final

from raftfs.common import paths
from raftfs.server.state.access.ancestors import without_importers
from raftfs.server.state.access.shares import list_shares, shares_of_token
from raftfs.server.state.storage.cancellation import raise_if_read_cancelled
from raftfs.server.state.storage.schema import INTEGER_MAX, load_meta
from raftfs.server.state.tables.lasting_changes import (
    UNDO_SNAPSHOT_PREFIX,
    Kind,
    LastingChange,
    Subject,
    are_lasting_changes_retained,
    iter_lasting_changes,
)
from raftfs.server.state.undo.changes import Selection
from raftfs.server.state.undo.decisions import UndoStep
from raftfs.server.state.undo.subject_states import KINDS_WITH_STATE, READABLE_KINDS, load_state

LISTED_CHANGES_MAX: Final = 10_000  # in one page of ``changes``, and among the notices of an undo

_NOUNS: Final = {
    Kind.TOKEN: "token, key or user {name}",
    Kind.BINDING: "binding {name}",
    Kind.ACCESS_POLICY: "access policy {name}",
    Kind.QUOTA: "quota",
    Kind.RULE: "lifecycle rule {name!r}",
    Kind.ALL_RULES: "lifecycle rules",
    Kind.HISTORY_POLICY: "history policy",
    Kind.OBJECT_LOCK: "object lock configuration",
    Kind.SNAPSHOT: "snapshot {name}",
    Kind.SETTING: "cluster setting {name}",
    Kind.CORS_ORIGINS: "cluster's CORS origins",
}
_SHARE_NOUNS: Final = {"link": "share link {name}", "public": "public share {name}", "policy": "bucket policy"}
_ACTIONS_WITHOUT_STATE: Final = {
    Kind.PERSON: "revoked the sessions and keys of {name}",
    Kind.DESCENDANTS: "revoked the descendants of {name}",
    Kind.VERSION_LOCK: "changed the retention or legal hold of a version",
    Kind.OLD_VERSION: "changed the tags of the version {name}",
    Kind.FORGOTTEN: "permanently deleted versions",
}
_COMMANDS: Final = {
    Kind.SHARE: "share",
    Kind.TOKEN: "token",
    Kind.BINDING: "binding",
    Kind.ACCESS_POLICY: "policy",
    Kind.QUOTA: "quota",
    Kind.RULE: "lifecycle",
    Kind.ALL_RULES: "lifecycle",
    Kind.HISTORY_POLICY: "history-policy",
    Kind.OBJECT_LOCK: "retention",
    Kind.SNAPSHOT: "snapshot",
    Kind.SETTING: "cluster settings",
    Kind.CORS_ORIGINS: "cluster cors",
}


def describe(change: LastingChange) -> str:
    """Return what the author did, such as "created the snapshot a"."""
    kind, _, name = change.subject
    if kind not in KINDS_WITH_STATE:
        return _ACTIONS_WITHOUT_STATE[kind].format(name=name)
    noun = _noun_of_share(change) if kind is Kind.SHARE else _NOUNS[kind]
    if kind is Kind.SETTING or (change.old is not None and change.new is not None):
        verb = "changed"
    else:
        verb = "created" if change.old is None else "deleted"
    return f"{verb} the {noun.format(name=name)}"


def _noun_of_share(change: LastingChange) -> str:
    state = change.new or change.old
    assert state is not None, "the two differ"
    return _SHARE_NOUNS[state.partition(" ")[0]]


def list_lasting_changes(db: sqlite3.Connection, selection: Selection, first: int) -> list[LastingChange]:
    """Return the newest selected changes from the revision ``first`` on: one more than LISTED_CHANGES_MAX at most."""
    with closing(_iter_selected(db, selection, first, newest_first=True)) as changes:
        return list(islice(changes, LISTED_CHANGES_MAX + 1))


def _iter_selected(
    db: sqlite3.Connection, selection: Selection, first: int, *, newest_first: bool = False
) -> Generator[LastingChange]:
    start = _find_start_of_undo(db, selection)
    with closing(iter_lasting_changes(db, selection.id, first, selection.until, newest_first=newest_first)) as changes:
        for change in changes:
            raise_if_read_cancelled()
            precedes_undo = change.revision == selection.since and change.number < start
            if change.subject.kind is not Kind.UNDO and not precedes_undo:
                yield change


def _find_start_of_undo(db: sqlite3.Connection, selection: Selection) -> int:
    """If the range begins with an undo by the author, return its row, or else 0. Reversing that undo must not report
    what its caller did just before it, such as revoking the stolen token."""
    marker = Subject(Kind.UNDO, paths.ROOT, f"{UNDO_SNAPSHOT_PREFIX}{selection.since}")
    with closing(iter_lasting_changes(db, selection.id, selection.since, selection.since)) as changes:
        return next((one.number for one in changes if one.subject == marker), 0)


def find_remaining_changes(db: sqlite3.Connection, selection: Selection) -> list[UndoStep]:
    """Return a notice for each selected change that is still in effect. Call this after the last step of an undo was
    applied, because shares, quotas and rules end with the files and directories that it removes."""
    now_ms = load_meta(db).clock_ms
    notices = _find_unrecorded_shares(db, selection)
    seen = set[Subject]()
    # Permanent deletions can be so many that they would hide the rest.
    others = list[UndoStep]()
    with closing(_iter_selected(db, selection, selection.since)) as changes:
        for change in changes:
            subject = change.subject
            if subject in seen:
                continue
            if subject.kind in KINDS_WITH_STATE:
                seen.add(subject)
                current = load_state(db, subject, now_ms)
                is_new_rule = subject.kind is Kind.RULE and change.old is None  # see ``find_active_rules``
                if current != change.old and not is_new_rule:
                    notices.append(_notice_of_state(change._replace(new=current)))
            elif len(others) <= LISTED_CHANGES_MAX and not _deletes_only_own_work(change, selection):
                seen.add(subject)
                others.append(_notice_without_state(change))
    notices += others
    if len(notices) > LISTED_CHANGES_MAX or not are_lasting_changes_retained(db, selection.since):
        detail = "there are too many changes of the configuration and permanent deletions to report all of them"
        return [*notices[:LISTED_CHANGES_MAX], UndoStep(paths.ROOT, "skipped", detail)]
    return notices


def _deletes_only_own_work(change: LastingChange, selection: Selection) -> bool:
    return change.subject.kind is Kind.FORGOTTEN and int(change.old or 0) > selection.since


def _notice_without_state(change: LastingChange) -> UndoStep:
    if change.subject.kind is Kind.FORGOTTEN:
        return UndoStep(change.subject.path, "lost", f"the author {describe(change)}")
    return UndoStep(change.subject.path, "skipped", f"the author {describe(change)}, which an undo leaves as it is")


def _notice_of_state(change: LastingChange) -> UndoStep:
    kind, path, name = change.subject
    if kind is Kind.SHARE and change.old is None:
        advice = _advise_revoking_share(name)
    else:
        advice = f"correct it with `raftfs {_COMMANDS[kind]}`"
    if kind in READABLE_KINDS:
        advice += f". It was {change.old or 'not set'}"
    return UndoStep(path, "skipped", f"the author {describe(change)}, which an undo leaves as it is: {advice}")


def _advise_revoking_share(name: str) -> str:
    return f"revoke it with `{shlex.join(['raftfs', 'share', 'delete', name])}`"


def _find_unrecorded_shares(db: sqlite3.Connection, selection: Selection) -> list[UndoStep]:
    """Return notices for the new shares that the author created in an earlier format, in another cluster, or with a
    service account."""
    query = "SELECT time_ms FROM event WHERE revision <= ? ORDER BY revision DESC LIMIT 1"
    (start_ms,) = db.execute(query, (selection.since,)).fetchone() or (0,)
    meta = load_meta(db)
    owned = {share.id for share in shares_of_token(db, selection.author, meta.format)}
    found = {}
    for share in list_shares(db, meta.clock_ms):
        creators = [one.id for one in without_importers(share.lineage)]
        if share.created_ms >= start_ms and (share.id in owned or creators[-1:] == [selection.id]):
            found[share.name] = share
    if found:
        for change in iter_lasting_changes(db, selection.id, selection.since, INTEGER_MAX):
            if change.subject.kind is Kind.SHARE:
                found.pop(change.subject.name, None)
    detail = "the author has shared it, which an undo leaves as it is"
    return [UndoStep(one.path, "skipped", f"{detail}: {_advise_revoking_share(name)}") for name, one in found.items()]
