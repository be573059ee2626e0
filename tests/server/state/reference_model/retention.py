"""Checks the result of pruning directly in the tables, against an independent statement of the rules."""

from dataclasses import dataclass

from raftfs.common.disk.file_attributes import MOUNT_MARK
from raftfs.limits import HISTORY_AGE_S_DEFAULT, HISTORY_READ_S, HISTORY_VERSIONS_DEFAULT
from raftfs.server.state import Reader
from tests.fault_injection.simulation.checks.tables import check_tables
from tests.server.state.reference_model.entries import ModelEntry
from tests.server.state.reference_model.namespace import Model

# Each query finds rows that pruning should have deleted.
_SCANNED = """n.inode = p.inode AND n.ended_ms <= :read_ms
    AND NOT EXISTS (SELECT 1 FROM forgotten WHERE inode = n.inode AND revision = n.rev_from)"""
_SAME = "n.content IS p.content AND n.size = p.size"
_IS_UNMARKED = f"NOT instr(coalesce(n.metadata, x''), CAST('{MOUNT_MARK}' AS BLOB))"
_NEWER_CONTENTS = f"""
    SELECT count(DISTINCT n.content || ' ' || n.size) FROM version_past n WHERE {_SCANNED}
    AND n.rev_from >= (SELECT max(n.rev_from) FROM version_past n WHERE {_SCANNED} AND {_SAME})"""
_SHOWN = "EXISTS (SELECT 1 FROM snapshot WHERE revision >= p.rev_from AND revision < p.rev_to)"
# Excludes files whose last version was forgotten.
_IS_WHOLE = "({0}.gone OR {0}.inode = 0 OR {0}.inode IN (SELECT inode FROM version))"
_OVERDUE = {
    "work that was left": "SELECT content FROM content_freed UNION ALL SELECT inode FROM directory_gone",
    "a version past its time": f"SELECT * FROM version_past p WHERE ended_ms <= :age_ms AND NOT {_SHOWN}",
    "a name past its time": f"SELECT * FROM dirent_past p WHERE ended_ms <= :age_ms AND NOT {_SHOWN}",
    "other metadata of the same bytes too many": f"""
        SELECT * FROM version_past p WHERE NOT {_SHOWN} AND :versions < (
            SELECT count(*) FROM version_past n WHERE {_SCANNED} AND {_SAME} AND n.rev_from >= p.rev_from)""",
    # The successor's content may be among these, and does not count.
    "a version too many": f"""
        SELECT * FROM version_past p WHERE NOT {_SHOWN} AND :versions + 1 < ({_NEWER_CONTENTS} AND {_IS_UNMARKED})""",
    "a save of a mount too many": f"""
        SELECT * FROM version_past p WHERE NOT {_SHOWN} AND 2 * :versions + 1 < ({_NEWER_CONTENTS})""",
    "a version that was forgotten": f"""
        SELECT * FROM version_past p JOIN forgotten f ON f.inode = p.inode AND f.revision = p.rev_from
        WHERE ended_ms <= :read_ms AND NOT {_SHOWN}""",
    "a removed file too many": f"""
        SELECT * FROM dirent_past p WHERE inode != 0 AND NOT {_SHOWN} AND {_IS_WHOLE.format("p")} AND :versions < (
            SELECT count(*) FROM dirent_past n WHERE {_IS_WHOLE.format("n")}
            AND n.parent = p.parent AND n.name = p.name AND n.rev_from >= p.rev_from AND n.ended_ms <= :read_ms)
        AND p.inode NOT IN (
            SELECT inode FROM version WHERE content IS NULL UNION
            SELECT inode FROM version_past WHERE content IS NULL)""",
}


def _assert_no_rows(reader: Reader, rules: dict[str, str], **values: int) -> None:
    for complaint, query in rules.items():
        found = reader._db.execute(query, values).fetchall()
        assert not found, f"{complaint}: {found}"


def _cutoffs(model: Model) -> tuple[int, int]:
    age_ms = model.settings.get("history_age_s", HISTORY_AGE_S_DEFAULT) * 1000
    return model.now_ms - age_ms, model.now_ms - min(age_ms, HISTORY_READ_S * 1000)


def check_nothing_overdue(reader: Reader, model: Model) -> None:
    """Assert that no prunable row remains. Call this when no pruning is due."""
    age_ms, read_ms = _cutoffs(model)
    versions = model.settings.get("history_versions", HISTORY_VERSIONS_DEFAULT)
    _assert_no_rows(reader, _OVERDUE, age_ms=age_ms, read_ms=read_ms, versions=versions)


def check_nothing_else_is_left(reader: Reader, model: Model) -> None:
    """Assert that, without history, there is one row for each file, directory and content."""
    tables = (
        "dirent_past",
        "version_past",
        "version",
        "dirent",
        "content_share",
        "content_freed",
        "directory_gone",
        "forgotten",
    )
    rows = {table: reader._db.execute(f"SELECT count(*) FROM {table}").fetchone()[0] for table in tables}
    live = len(model.tree)
    assert (rows["dirent_past"], rows["version_past"], rows["version"], rows["dirent"]) == (0, 0, live, live - 1), rows
    assert rows["forgotten"] == 0, "it is about nothing that is there"
    check_tables(reader)


def _last_saves(current: ModelEntry, older: list[ModelEntry], limit: int) -> list[int]:
    """Return the revisions of the newest old versions, if consecutive saves of one open file count as their last."""
    marks = [dict(current.metadata).get(MOUNT_MARK)]
    revisions = []
    counted = 0
    for version in older:
        mark = dict(version.metadata).get(MOUNT_MARK)
        if mark is None or mark != marks[-1]:
            counted += 1
        if counted <= limit and (mark is None or mark not in marks):
            revisions.append(version.revision)
        marks.append(mark)
    return revisions


@dataclass
class RetentionGuarantee:
    """The weakest retention settings that any Prune has used. Everything within them must still exist."""

    age_ms: int = 0
    read_ms: int = 0
    versions: int = HISTORY_VERSIONS_DEFAULT

    def record_prune(self, model: Model) -> None:
        age_ms, read_ms = _cutoffs(model)
        self.age_ms, self.read_ms = max(self.age_ms, age_ms), max(self.read_ms, read_ms)
        self.versions = min(self.versions, model.settings.get("history_versions", HISTORY_VERSIONS_DEFAULT))

    def check(self, reader: Reader, model: Model) -> None:
        """Assert that no revision was pruned early, and that the newest versions of current files still exist."""
        assert model.oldest == 0 or model.times[model.oldest] <= self.age_ms
        assert model.whole <= model.expired_until or model.times[model.whole] <= self.read_ms
        replaced: dict[int, list[ModelEntry]] = {}
        for revision in range(1, model.revision + 1):
            for names, node in model.history[revision - 1].items():
                after = model.history[revision].get(names)
                changed = after is not None and after.identity == node.identity and after.revision != node.revision
                if changed and not node.is_directory and model.times[revision] > self.age_ms:
                    replaced.setdefault(node.identity, []).append(node)
        forgotten = {revision for _, revision in model.forgotten}
        for node in model.tree.values():
            older = replaced.get(node.identity, [])[::-1]
            newest = [one.revision for one in older[: self.versions]] + _last_saves(node, older, self.versions)
            # A version that one command created and replaced is pruned with that command's final version.
            for revision in model.visible.difference(forgotten).intersection(newest):
                row = reader._db.execute("SELECT 1 FROM version_past WHERE rev_from = ?", (revision,)).fetchone()
                assert row is not None, f"version {revision} of {node} is among the newest {self.versions}, and gone"
