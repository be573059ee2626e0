"""Records the changes that an undo cannot reverse, by comparing what a command names before and after it is applied."""

from collections.abc import Iterator, Sequence
from typing import Final

from raftfs.common import paths
from raftfs.compatibility.formats import Since
from raftfs.server.state import commands as c
from raftfs.server.state.access.shares import find_bucket_policy_shares, find_share, shares_of_token
from raftfs.server.state.applying.parts import StateParts
from raftfs.server.state.command_properties import Changes
from raftfs.server.state.context import CommandContext
from raftfs.server.state.rejections import Rejected, check_path
from raftfs.server.state.tables.authorship import author_id, load_authors
from raftfs.server.state.tables.lasting_changes import UNDO_SNAPSHOT_PREFIX, Kind, Subject, record_lasting_change
from raftfs.server.state.tables.lifecycle_rows import list_lifecycle_paths_in
from raftfs.server.state.undo.subject_states import load_rule_states, load_state, state_of_share

_REMOVING_COMMANDS: Final = (c.Remove, c.Rename, c.Copy, c.Undelete)
"""The commands for data that can take a file or directory from its path, and so end its shares and rules."""

type States = dict[Subject, str | None]


class LastingChangeRecorder:
    """One instance follows one command or operation. It must be created before that is applied, which may revoke the
    author's token."""

    def __init__(self, parts: StateParts, author: c.Author, command: c.Command) -> None:
        self._parts = parts
        self._db = parts.db
        self._author = author_id(author)
        self._command = command
        self._before = self._load_states([*self._find_subjects()])

    @classmethod
    def start(cls, parts: StateParts, context: CommandContext, command: c.Command) -> LastingChangeRecorder | None:
        if command.properties.changes is Changes.DATA and not isinstance(command, _REMOVING_COMMANDS):
            return None
        if parts.meta.format < Since.LASTING_CHANGES:
            return None
        author = parts.tokens.author_of(context.envelope)
        return None if author is None else cls(parts, author, command)

    def record_success(self, result: c.Result) -> None:
        after = self._load_states([*self._before])
        for subject in dict.fromkeys([*self._before, *after]):
            if self._before.get(subject) != after.get(subject):
                self._record(subject, self._before.get(subject), after.get(subject))
        if (without_state := _find_subject_without_state(self._command)) is not None:
            self._record(without_state, None, None)
        if isinstance(self._command, c.Forget) and result.operations:
            self._record_forgotten(self._command.path, [one.revision for one in result.operations])

    def record_ended_shares(self, shares: Sequence[c.Share]) -> None:
        for share in shares:
            if share.expires_at_ms is None or share.expires_at_ms > self._parts.meta.clock_ms:
                self._record(_subject_of_share(share), state_of_share(share), None)

    def _record_forgotten(self, path: str, revisions: list[int]) -> None:
        self._parts.rows.flush()
        authors = load_authors(self._db, revisions)
        are_own = all(one in authors and author_id(authors[one]) == self._author for one in revisions)
        self._record(Subject(Kind.FORGOTTEN, path), str(min(revisions) if are_own else 0), None)

    def _record(self, subject: Subject, old: str | None, new: str | None) -> None:
        self._parts.rows.flush()  # pruning the table reads the events
        record_lasting_change(self._db, self._parts.meta, self._author, subject, old, new)

    def _load_states(self, subjects: Sequence[Subject]) -> States:
        states: States = {
            subject: load_state(self._db, subject, self._parts.meta.clock_ms)
            for subject in subjects
            if subject.kind is not Kind.RULE
        }
        command = self._command
        if isinstance(command, c.SetLifecycle | c.ImportLifecycle | c.PauseLifecycle) and self._is_valid(command.path):
            for name, state in load_rule_states(self._db, command.path).items():
                states[Subject(Kind.RULE, command.path, name)] = state
        return states

    def _is_valid(self, path: str) -> bool:
        """The handler has not checked the command yet."""
        try:
            check_path(path, self._parts.meta.rules)
        except Rejected:
            return False
        return True

    def _find_subjects(self) -> Iterator[Subject]:
        """Yield what the command may change, except for single lifecycle rules."""
        match command := self._command:
            case c.Remove(kind="file"):
                return
            case c.Remove():
                yield from self._find_rules_within(command.path)
            case c.Rename():
                yield from self._find_rules_within(command.source)
                yield from self._find_rules_within(command.target)
            case c.Copy(replace=True):
                yield from self._find_rules_within(command.target)
            case c.ShareCreate() | c.ImportShare():
                yield Subject(Kind.SHARE, command.path, command.name)
            case c.ShareRevoke():
                if (share := find_share(self._db, name=command.name)) is not None:
                    yield _subject_of_share(share)
            case c.SetBucketPolicy():
                yield Subject(Kind.SHARE, command.path, command.name)
                if command.policy is None:
                    yield from map(_subject_of_share, find_bucket_policy_shares(self._db, command.path))
            case c.TokenRevoke():
                yield Subject(Kind.TOKEN, paths.ROOT, command.name)
                if command.shares:
                    yield from map(_subject_of_share, shares_of_token(self._db, command.name, self._parts.meta.format))
            case (
                c.TokenCreate()
                | c.SetUser()
                | c.CreateDependentKey()
                | c.CreatePersonalKey()
                | c.UpdateServiceAccount()
            ):
                yield Subject(Kind.TOKEN, paths.ROOT, command.name)
            case c.ImportToken():
                yield Subject(Kind.TOKEN, paths.ROOT, command.token.name)
            case c.SetBinding() | c.DeleteBinding():
                yield Subject(Kind.BINDING, paths.ROOT, command.name)
            case c.ImportBinding():
                yield Subject(Kind.BINDING, paths.ROOT, command.binding.name)
            case c.SetAccessPolicy():
                yield Subject(Kind.ACCESS_POLICY, paths.ROOT, command.policy.name)
            case c.DeleteAccessPolicy():
                yield Subject(Kind.ACCESS_POLICY, paths.ROOT, command.name)
            case c.SetQuota() if self._is_valid(command.path):
                yield Subject(Kind.QUOTA, command.path)
            case c.ImportQuota() if self._is_valid(command.quota.path):
                yield Subject(Kind.QUOTA, command.quota.path)
            case c.SetHistoryPolicy() | c.ImportHistoryPolicy():
                yield Subject(Kind.HISTORY_POLICY, command.path)
            case c.ConfigureObjectLock():
                yield Subject(Kind.OBJECT_LOCK, command.path)
            case c.SnapshotCreate() | c.SnapshotDelete():
                yield Subject(Kind.SNAPSHOT, paths.ROOT, command.name)
            case c.ImportSnapshot():
                yield Subject(Kind.SNAPSHOT, paths.ROOT, command.snapshot.name)
            case c.SetSettings():
                known = self._parts.meta.rules.settings
                yield from (Subject(Kind.SETTING, paths.ROOT, name) for name in command.values if name in known)
            case c.SetCorsOrigins():
                yield Subject(Kind.CORS_ORIGINS, paths.ROOT)

    def _find_rules_within(self, top: str) -> Iterator[Subject]:
        """Lifecycle rules end when their directory leaves its path, and do not return with it."""
        for path in list_lifecycle_paths_in(self._db, top):
            yield Subject(Kind.ALL_RULES, path)


def _find_subject_without_state(command: c.Command) -> Subject | None:
    match command:
        case c.RevokePerson():
            return Subject(Kind.PERSON, paths.ROOT, f"{command.provider}:{command.subject}")
        case c.TokenRevoke(descendants=True):
            return Subject(Kind.DESCENDANTS, paths.ROOT, command.name)
        case c.SetRetention() | c.SetLegalHold():
            return Subject(Kind.VERSION_LOCK, command.path)
        case c.TagVersion():
            return Subject(Kind.OLD_VERSION, command.path, command.version_id)
        case c.SnapshotCreate() if command.name.startswith(UNDO_SNAPSHOT_PREFIX):
            return Subject(Kind.UNDO, paths.ROOT, command.name)
    return None


def _subject_of_share(share: c.Share) -> Subject:
    return Subject(Kind.SHARE, share.path, share.name)
