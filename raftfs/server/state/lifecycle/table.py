"""The ``lifecycle`` table: the rules of each directory, and the schedule of its passes.

Rules end when their directory leaves its path, unless a restore replaces it. Deleting and renaming do not look at this
table, so such a row stays until its next pass is due. It is recognized by a name on its path newer than the row.

Paused rules keep their schedule, so that this cleanup and the dating of revisions continue, but their passes are empty.
The pause is a flag of the row, not of its rules, because S3 clients read their rules back and write them again.
"""

import sqlite3
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import msgspec

from raftfs.compatibility.formats import Since
from raftfs.server.state.commands import (
    Author,
    Code,
    Envelope,
    HistoryPolicy,
    ImportLifecycle,
    PauseLifecycle,
    Result,
    SetLifecycle,
)
from raftfs.server.state.context import CommandContext
from raftfs.server.state.files.tree import require_existing
from raftfs.server.state.lifecycle.ages import date_current_revision, last_undated_revision
from raftfs.server.state.lifecycle_records import Lifecycle, LifecycleRule, PassTotals
from raftfs.server.state.rejections import Rejected, check_path, check_range
from raftfs.server.state.rules import Rules
from raftfs.server.state.storage.active_format import active_format
from raftfs.server.state.storage.schema import StateMeta
from raftfs.server.state.tables import namespace
from raftfs.server.state.tables.authorship import is_valid_author
from raftfs.server.state.tables.lifecycle_rows import has_lifecycle_table, rows_in_effect
from raftfs.server.state.tables.settings import load_settings
from raftfs.server.state.version_tables.history_policies import find_history_policy

_encode: Final = msgspec.msgpack.Encoder(order="deterministic").encode
_decode_rules: Final = msgspec.msgpack.Decoder(list[LifecycleRule]).decode
_decode_authors: Final = msgspec.msgpack.Decoder(dict[str, Author]).decode
_decode_totals: Final = msgspec.msgpack.Decoder(PassTotals).decode


def load_lifecycle(db: sqlite3.Connection, path: str) -> Lifecycle | None:
    columns = "version, rules, totals, dated_after, set_ms, due_ms, late_ms, passed_ms"
    for _, version, rules, totals, *times in list(rows_in_effect(db, columns, "path = ?", path)):
        dated_after, set_ms, due_ms, late_ms, passed_ms = times
        return Lifecycle(
            path,
            version,
            _decode_rules(rules),
            dated_after,
            set_ms,
            due_ms,
            late_ms,
            passed_ms,
            totals and _decode_totals(totals),
            _is_paused(db, path),
        )
    return None


def _is_paused(db: sqlite3.Connection, path: str) -> bool:
    if active_format(db) < Since.PAUSED_RULES:
        return False
    return db.execute("SELECT 1 FROM lifecycle WHERE path = ? AND is_paused", (path,)).fetchone() is not None


def load_rule_authors(db: sqlite3.Connection, path: str) -> dict[str, Author]:
    """Return who has set each rule of a directory, by rule id, as far as it is known. Requires format 6."""
    row = db.execute("SELECT authors FROM lifecycle WHERE path = ?", (path,)).fetchone()
    return {} if row is None or row[0] is None else _decode_authors(row[0])


def lifecycle_version(db: sqlite3.Connection, path: str) -> int:
    """Return the version of a directory's rules; 0 if it has none."""
    return int(dict(rows_in_effect(db, "version", "path = ?", path)).get(path, 0))


def list_lifecycle_paths(db: sqlite3.Connection, after: str) -> list[str]:
    return [path for path, _ in rows_in_effect(db, "version", "path > ? ORDER BY path", after)]


class AuthoredRule(NamedTuple):
    """A rule of the directory ``path``. ``set_at``: the revision at which any of its rules was last changed."""

    path: str
    rule: LifecycleRule
    author: Author
    set_at: int


def list_authored_rules(db: sqlite3.Connection) -> list[AuthoredRule]:
    """Return all rules whose author is known."""
    if active_format(db) < Since.RULE_AUTHORS:
        return []
    found = []
    for path, since, rules, encoded in rows_in_effect(db, "since, rules, authors", "authors IS NOT NULL"):
        authors = _decode_authors(encoded)
        found += [AuthoredRule(path, one, authors[one.id], since) for one in _decode_rules(rules) if one.id in authors]
    return found


def longest_overdue_ms(db: sqlite3.Connection, now_ms: int) -> int:
    for _, late_ms in rows_in_effect(db, "late_ms", "due_ms < ? AND late_ms < ? ORDER BY late_ms", now_ms, now_ms):
        return int(now_ms - late_ms)
    return 0


def list_due_passes(db: sqlite3.Connection, now_ms: int, limit: int) -> list[tuple[str, int]]:
    """Return (path, version) of the rows whose pass is due, even if their directory is gone."""
    query = "SELECT path, version FROM lifecycle WHERE due_ms <= ? ORDER BY due_ms LIMIT ?"
    return db.execute(query, (now_ms, limit)).fetchall() if has_lifecycle_table(db) else []


class LifecycleTable:
    """Applies ``SetLifecycle``, which does not change the tree's revision, and records the ends of passes.
    ``author`` returns the author of a command."""

    def __init__(self, db: sqlite3.Connection, meta: StateMeta, author: Callable[[Envelope], Author | None]) -> None:
        self._db, self._meta = db, meta
        self._author = author

    def rule_authors(self, path: str) -> dict[str, Author]:
        return {} if self._meta.format < Since.RULE_AUTHORS else load_rule_authors(self._db, path)

    def _authors_after(
        self, context: CommandContext, command: SetLifecycle, old_rules: Sequence[LifecycleRule]
    ) -> dict[str, Author]:
        """Clients write all rules to change one, so an unchanged rule keeps its author."""
        before = self.rule_authors(command.path)
        caller = self._author(context.envelope)
        authors = {rule.id: before.get(rule.id) if rule in old_rules else caller for rule in command.rules}
        return {rule_id: author for rule_id, author in authors.items() if author is not None}

    def set(self, context: CommandContext, command: SetLifecycle) -> Result:
        path, meta = command.path, self._meta
        present = self._load_present(path)
        version, old_rules = (0, []) if present is None else (present.version, present.rules)
        if command.if_version not in (None, version):
            raise Rejected(
                Code.PRECONDITION_FAILED,
                f"the lifecycle rules of {path} have version {version}, but {command.if_version} was expected",
            )
        if command.rules == old_rules:
            return Result(Code.OK, meta.revision)
        check_rules(command.rules, meta.rules)
        self._require_within_retention(path, [rule for rule in command.rules if rule not in old_rules])
        is_paused = present is not None and present.is_paused
        self._store(
            ImportLifecycle(path, command.rules, self._authors_after(context, command, old_rules), is_paused), present
        )
        return Result(Code.OK, meta.revision)

    def import_rules(self, _context: CommandContext, command: ImportLifecycle) -> Result:
        """Unlike ``set``, accept rules that would keep more than the history does: the other cluster may have shortened
        its history after they were set."""
        present = self._load_present(command.path)
        check_rules(command.rules, self._meta.rules)
        ids = {rule.id for rule in command.rules}
        for rule_id, author in command.authors.items():
            if rule_id not in ids or not is_valid_author(author, self._meta.rules):
                raise Rejected(Code.INVALID, f"the author of rule {rule_id!r} is invalid")
        self._store(command, present)
        return Result(Code.OK, self._meta.revision)

    def pause(self, _context: CommandContext, command: PauseLifecycle) -> Result:
        present = self._load_present(command.path)
        if present is None:
            raise Rejected(Code.NOT_FOUND, f"{command.path} has no lifecycle rules")
        if present.is_paused != command.is_paused:
            authors = self.rule_authors(command.path)
            self._store(ImportLifecycle(command.path, present.rules, authors, command.is_paused), present)
        return Result(Code.OK, self._meta.revision)

    def _load_present(self, path: str) -> Lifecycle | None:
        check_path(path, self._meta.rules)
        if not require_existing(path, namespace.find(self._db, path)).is_directory:
            raise Rejected(Code.NOT_A_DIRECTORY, f"{path} is a file")
        return load_lifecycle(self._db, path)

    def _store(self, new: ImportLifecycle, present: Lifecycle | None) -> None:
        """Replace the row of a directory with one that has a new version and schedule."""
        path, meta = new.path, self._meta
        others = self._db.execute("SELECT count(*) FROM lifecycle WHERE path != ?", (path,)).fetchone()[0]
        if new.rules and others >= meta.rules.lifecycle_directories_max:
            raise Rejected(
                Code.INVALID,
                f"{others} directories have lifecycle rules, which is the limit: set rules with prefixes on a common "
                "parent instead",
            )
        self._db.execute("DELETE FROM lifecycle WHERE path = ?", (path,))
        if not new.rules:
            return
        dated_after = last_undated_revision(self._db, meta) if present is None else present.dated_after
        times = self._schedule(new.rules, meta.clock_ms + meta.rules.lifecycle_first_pass_ms)
        self._db.execute(
            "INSERT INTO lifecycle (path, since, dated_after, set_ms, due_ms, late_ms, rules)"
            " VALUES (?, ?, ?, ?, ?, ?, ?)",
            (path, meta.revision, dated_after, meta.clock_ms, *times, _encode(new.rules)),
        )
        if meta.format >= Since.RULE_AUTHORS:
            row = (_encode(new.authors), new.is_paused, path)
            self._db.execute("UPDATE lifecycle SET authors = ?, is_paused = ? WHERE path = ?", row)

    def _require_within_retention(self, path: str, rules: Sequence[LifecycleRule]) -> None:
        """Reject rules that promise to keep more history than both pruning and the directory's policy leave."""
        settings = load_settings(self._db, self._meta.rules)
        stored = find_history_policy(self._db, path)
        policy = HistoryPolicy(0, 0) if stored is None or not stored.policy.keeps_anything else stored.policy
        for rule in rules:
            bounds = (
                ("history_age_s", rule.noncurrent_s, policy.age_s),
                ("history_versions", rule.noncurrent_keep, policy.versions),
            )
            for setting, value, by_policy in bounds:
                if value is not None and by_policy is not None and value > max(settings[setting], by_policy):
                    raise Rejected(
                        Code.INVALID,
                        f"rule {rule.id!r} keeps more noncurrent versions than the cluster does ({setting} is "
                        f"{settings[setting]}): shorten the rule, give {path} a longer history policy, or run "
                        f"`raftfs cluster settings {setting}={value}`",
                    )

    def finish_pass(self, lifecycle: Lifecycle, totals: PassTotals) -> None:
        now_ms = self._meta.clock_ms
        dates = [rule.expire_at_ms for rule in lifecycle.rules if rule.expire_at_ms and rule.expire_at_ms > now_ms]
        times = self._schedule(lifecycle.rules, min([now_ms + self._interval_ms(lifecycle.rules), *dates]))
        result = (None, None) if lifecycle.is_paused else (now_ms, _encode(totals))
        self._db.execute(
            "UPDATE lifecycle SET due_ms = ?, late_ms = ?, passed_ms = ?, totals = ? WHERE version = ?",
            (*times, *result, lifecycle.version),
        )
        date_current_revision(self._db, self._meta)

    def delete_ended(self, path: str) -> None:
        self._db.execute("DELETE FROM lifecycle WHERE path = ?", (path,))

    def _schedule(self, rules: Sequence[LifecycleRule], due_ms: int) -> tuple[int, int]:
        """Return ``due_ms`` and the time by which that pass should be complete."""
        return due_ms, due_ms + max(self._interval_ms(rules), self._meta.rules.lifecycle_pass_ms_min)

    def _interval_ms(self, rules: Sequence[LifecycleRule]) -> int:
        bounds = self._meta.rules
        ages_s = [age_s for rule in rules if rule.enabled for age_s in (rule.expire_s, rule.noncurrent_s) if age_s]
        intervals_ms = [age_s * 1000 // bounds.lifecycle_passes_per_age for age_s in ages_s]
        return max(bounds.lifecycle_interval_ms_min, min([bounds.lifecycle_interval_ms_max, *intervals_ms]))


def check_rules(rules: Sequence[LifecycleRule], bounds: Rules) -> None:
    check_range("number of lifecycle rules", len(rules), 0, bounds.lifecycle_rules_max)
    ids = set[str]()
    for rule in rules:
        if rule.id in ids:
            raise Rejected(Code.INVALID, f"two lifecycle rules have the id {rule.id!r}")
        ids.add(rule.id)
        # Some S3 clients omit a bound of 0 when they write a rule back, which would then select all files.
        if rule.smaller_than is not None and rule.smaller_than <= (rule.larger_than or 0):
            raise Rejected(Code.INVALID, f"rule {rule.id!r}: its upper size bound must be greater than the lower one")
        for name, age_s in (("expire_s", rule.expire_s), ("noncurrent_s", rule.noncurrent_s)):
            if age_s is not None:
                check_range(name, age_s, 1, bounds.lifecycle_age_s_max)
        check_range("expire_at_ms", rule.expire_at_ms or 0, 0, bounds.clock_ms_max)
        check_range("noncurrent_keep", rule.noncurrent_keep, 0, bounds.settings["history_versions"].high)
