"""Checks version IDs, history policies and bucket settings, whatever commands are applied.

- A version ID never names other bytes.
- Under an unlimited history policy, a version stays readable until a command reports its deletion.
- A bucket's setting changes only by a ``ConfigureBucket`` that names it, by object lock, or by a replicator.
- An import of noncurrent entries leaves the files unchanged. The export of versions has whatever must stay, in order.
- The invariants of the tables hold after every command, even a rejected one.
"""

from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from raftfs import limits
from raftfs.common import buckets, paths
from raftfs.common.buckets import NULL_ID, MalformedSetting
from raftfs.compatibility.formats import Since
from raftfs.errors import RaftfsError
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.files.standby import overlaps_replicated_paths
from raftfs.server.state.queries.path_history import PastVersion
from raftfs.server.state.queries.version_export import ExportedVersion, VersionExportRequest
from raftfs.server.state.queries.version_lookup import with_version_id
from raftfs.server.state.reads.exports import export_histories
from raftfs.server.state.reads.history import find_version_by_id, list_path_history
from raftfs.server.state.reads.listings import list_entries
from raftfs.server.state.version_tables.history_policies import list_history_policies_in
from raftfs.server.state.version_tables.kept_versions import has_keeping_jobs
from raftfs.server.state.versioning.importing import leaves_tree_unchanged
from tests.fault_injection.checkers.invariants import Violation
from tests.fault_injection.simulation.checks.retention import RetentionChecker
from tests.fault_injection.simulation.checks.tables import check_tables


class VersionChecker:
    """Follows a state machine, given each command right after ``files`` has observed it."""

    def __init__(self, files: RetentionChecker) -> None:
        self._files = files
        self._current: dict[str, c.Stat] = {}  # the files after the last command that was observed
        self._origins: dict[int, int] = {}  # revision of a version → revision at which its data was written
        self._data_by_id: dict[tuple[str, str], bytes] = {}  # by path and version ID
        self._kept: dict[tuple[str, int], c.Stat] = {}  # what must stay, by path and origin
        self._settings: dict[str, dict[str, str]] = {}  # the reserved keys of each bucket
        self._bucket_inodes: dict[str, int] = {}
        self._inherited = set[tuple[str, int]]()  # keys of ``_kept`` that a later bucket with the same name may hide
        self._is_active = False  # format 6 was active before the command

    @property
    def _reader(self) -> Reader:
        return self._files.reader

    def observe(self, envelope: c.Envelope, result: c.Result) -> None:
        check_tables(self._reader)
        if result.code >= c.Code.NOT_FOUND or result.replayed:
            return
        command = envelope.command
        if isinstance(command, c.Forget | c.Expire | c.DeleteKeys):
            deleted = {self._origins.get(one.revision) for one in result.operations}
            self._kept = {key: stat for key, stat in self._kept.items() if stat.contents_revision not in deleted}
        self._check_import(command)
        self._follow_moved_directories(command)
        self._follow_settings(command)
        self._is_active = self._reader.applied_position().format >= Since.KEPT_VERSIONS
        self._follow_files()
        self._follow_bucket_names(command)

    def _follow_bucket_names(self, command: c.Command) -> None:
        before = self._bucket_inodes
        entries = self._reader.run_query(list_entries, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX).entries
        self._bucket_inodes = {one.path: one.inode for one in entries}
        taken = {path for path, inode in self._bucket_inodes.items() if before.get(path) != inode}
        taken.update(one.target for one in _operations_of(command) if isinstance(one, c.Rename))
        self._inherited.update(key for key in self._kept if buckets.bucket_of(key[0]) in taken)
        self._inherited -= {(path, stat.contents_revision) for path, stat in self._current.items()}

    def _check_import(self, command: c.Command) -> None:
        if isinstance(command, c.Transaction) and command.marker is not None:  # it may reveal earlier steps
            return
        has_changed_files = _revisions_of(self._files.files) != _revisions_of(self._current)
        if has_changed_files and all(map(leaves_tree_unchanged, _operations_of(command))):
            raise Violation("imported versions", f"{command} changed the current files")

    def _follow_moved_directories(self, command: c.Command) -> None:
        """A directory takes its policy along, so its current files need not stay at their old paths."""
        for operation in _operations_of(command):
            if isinstance(operation, c.Rename):
                for path, stat in self._current.items():
                    if operation.source in paths.ancestors(path):
                        self._kept.pop((path, stat.contents_revision), None)

    def _follow_settings(self, command: c.Command) -> None:
        before = self._settings
        entries = self._reader.run_query(list_entries, paths.ROOT, limit=limits.PAGE_ENTRIES_MAX).entries
        self._settings = {one.path: buckets.reserved_part(one.metadata) for one in entries if one.is_directory}
        is_replicated = isinstance(command, c.Transaction) and command.marker is not None
        if is_replicated or not self._is_active:
            return
        for bucket in sorted(before.keys() & self._settings.keys()):
            for name, key in buckets.SETTING_KEYS.items():
                old = before[bucket].get(key)
                new = self._settings[bucket].get(key)
                if old not in (None, new) and not _may_change(command, bucket, name):
                    raise Violation("bucket settings", f"{command} changed {name} of {bucket} from {old} to {new}")

    def _follow_files(self) -> None:
        self._current = self._files.files
        for stat in [*self._files.inserted, *self._current.values()]:
            path = stat.path
            self._origins[stat.revision] = stat.contents_revision
            self._kept[path, stat.contents_revision] = stat
            version_id = self._shown_id(stat)
            if self._is_active and stat.version_id == version_id and version_id not in ("", NULL_ID):
                data = self._files.data_of(stat)
                if self._data_by_id.setdefault((path, version_id), data) != data:
                    raise Violation("version IDs", f"{path} has got the ID {version_id} again, for other bytes")
        policies = {
            one.path: one.policy
            for one in self._reader.run_query(list_history_policies_in, paths.ROOT)
            if one.ended_ms is None
        }
        self._kept = {key: stat for key, stat in self._kept.items() if self._must_stay(stat, policies)}

    def _must_stay(self, stat: c.Stat, policies: dict[str, c.HistoryPolicy]) -> bool:
        """The null version need not, because the next one replaces it. A standby follows its source."""
        if self._reader.run_query(overlaps_replicated_paths, stat.path):
            return False
        nearest = next((policies[each] for each in paths.ancestors(stat.path) if each in policies), None)
        return nearest == c.HistoryPolicy() and self._shown_id(stat) != NULL_ID

    def _shown_id(self, stat: c.Stat) -> str:
        try:
            versioning = buckets.decode_versioning(self._settings.get(buckets.bucket_of(stat.path) or "", {}))
        except MalformedSetting:
            return NULL_ID
        return with_version_id(stat, versioning).version_id

    def check(self, reader: Reader) -> None:
        """Raise ``Violation`` unless a state that has applied the same commands has all these properties."""
        if not self._is_active:
            return
        with reader.transaction():
            check_tables(reader)
            for stat in self._kept.values():
                self._check_kept(reader, stat)
            for (path, version_id), data in self._data_by_id.items():
                self._check_id(reader, path, version_id, data)
            self._check_export(reader)

    def _check_export(self, reader: Reader) -> None:
        exported = list(_export_in_small_pages(reader))
        order = [(path, -one.position) for path, one in exported]
        if order != sorted(set(order)):
            raise Violation("version export", f"the entries are repeated or out of order: {order}")
        if reader.revision() != reader.newest_revision() or reader.run_query(has_keeping_jobs):
            return  # a standby hides a partly applied change, or a job has yet to keep some versions
        found = {(path, one.file.stat.contents_revision) for path, one in exported if one.file is not None}
        for key, stat in self._kept.items():
            if key not in found and key not in self._inherited:
                raise Violation("version export", f"{stat} is under an unlimited policy, but not exported")

    def _check_kept(self, reader: Reader, stat: c.Stat) -> None:
        history = reader.run_query(list_path_history, stat.path, limit=limits.PAGE_ENTRIES_MAX).entries
        listed = next((one for one in history if one.stat.contents_revision == stat.contents_revision), None)
        if listed is None:
            raise Violation("kept versions", f"{stat} is under an unlimited policy, but not in the history")
        self._require_data(reader, listed, self._files.data_of(stat), "kept versions")
        self._files.counts["kept version read"] += listed.is_kept
        if (stat.path, stat.contents_revision) in self._inherited:
            return
        if (
            self._shown_id(stat) == stat.version_id != ""
            and reader.run_query(find_version_by_id, stat.path, stat.version_id) is None
        ):
            raise Violation("version IDs", f"{stat} is kept, but is not found by its ID")

    def _check_id(self, reader: Reader, path: str, version_id: str, data: bytes) -> None:
        try:
            found = reader.run_query(find_version_by_id, path, version_id)
        except MalformedSetting:
            return
        if isinstance(found, PastVersion):
            self._require_data(reader, found, data, "version IDs")

    def _require_data(self, reader: Reader, version: PastVersion, data: bytes, rule: str) -> None:
        try:
            found = self._files.read(reader, version.stat.path, version.at)
        except RaftfsError as error:
            raise Violation(rule, f"{version} cannot be read: {error}") from None
        if found != data:
            raise Violation(rule, f"{version} reads as {found!r}, but was written as {data!r}")


def _export_in_small_pages(reader: Reader) -> Iterator[tuple[str, ExportedVersion]]:
    request = VersionExportRequest(paths.ROOT, all_files=True, limit=7)
    while True:
        page = reader.run_query(export_histories, request)
        for one in page.versions:
            named = one.marker if one.file is None else one.file.stat
            assert named is not None
            yield named.path, one
        if page.next is None:
            return
        request = replace(request, cursor=page.next)


def _revisions_of(files: dict[str, c.Stat]) -> dict[str, int]:
    return {path: stat.revision for path, stat in files.items()}


def _operations_of(command: c.Command) -> Sequence[c.Command]:
    return command.operations if isinstance(command, c.Transaction) else [command]


def _may_change(command: c.Command, bucket: str, name: str) -> bool:
    """Return True if the command configures this setting, or ends the bucket so that another can follow."""
    for operation in _operations_of(command):
        match operation:
            case c.ConfigureBucket(path=path, names=names) if path == bucket and name in names:
                return True
            case c.ConfigureObjectLock(path=path) if path == bucket and name == "versioning":  # it enables it
                return True
            case c.Remove(path=path) | c.Rename(source=path) if path == bucket:
                return True
    return False
