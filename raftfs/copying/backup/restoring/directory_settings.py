"""The configuration that accompanies a ``FileRestore``: bucket settings, history policies, lifecycle rules and object
lock. It uses ordinary requests, which the administrators of directories can make, and it keeps
what a directory already has. Every step can be repeated."""

import shlex
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.client import Transaction
from raftfs.client.api.transfer import for_each
from raftfs.client.http.request import IS_EXACT_COPY
from raftfs.common import buckets, paths
from raftfs.common.buckets import MalformedSetting, Versioning
from raftfs.copying.backup.archive.manifest import DirectoryLine, FileLine, VersionLine
from raftfs.copying.backup.locks import add_protection, missing_protection
from raftfs.copying.backup.restoring.job import RestoreJob
from raftfs.copying.backup.restoring.version_restore import lock_in_force
from raftfs.copying.backup.tree_comparison import BackupClusterPair, Root, current_tree, matches_backup
from raftfs.copying.portable.omissions import Omissions
from raftfs.errors import Forbidden, InvalidRequest, NotFound, ObjectLocked, TooLarge
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.configuration import HistoryPolicyRecord, LockRecord, PathRecord, RulesRecord

_KEPT: Final = "the directory keeps its own, which differs from the backup's"


class SettingsRestorer:
    """Restores the settings of the directories in ``roots``, and the locks of their current files."""

    def __init__(self, job: RestoreJob, roots: list[Root], omissions: Omissions) -> None:
        contents = job.contents
        self._client = job.client
        self._contents = contents
        self._roots = roots
        self._omissions = omissions
        self._object_lock = job.object_lock
        self._without_lock = job.why_no_locks
        self._policy_paths = {path for path, _ in self._select(contents.configuration.history_policies)}
        self._new_directories = set[str]()  # those with a history policy
        self._buckets: list[BackupClusterPair] = []  # those that have settings in the backup
        self.notes: list[str] = []

    def preview(self, pair: BackupClusterPair) -> None:
        """Take note of an entry that is about to be restored. An existing directory keeps its history policy."""
        if pair.in_cluster is None and pair.path in self._policy_paths:
            self._new_directories.add(pair.path)
        line = pair.in_backup
        if (
            isinstance(line, DirectoryLine)
            and buckets.is_bucket_path(pair.path)
            and buckets.reserved_part(line.metadata)
        ):
            self._buckets.append(pair)

    async def create_buckets(self) -> None:
        """Create the buckets that have settings. One that exists keeps its own."""
        for pair in self._buckets:
            if not (settings := await self._settings_to_add(pair)):
                continue
            tx = Transaction()
            tx.mkdir(pair.path, exist_ok=True)
            tx.set_metadata(pair.path, settings)
            await self._client._commit(tx)
            await self._client.set_metadata(pair.path, settings)  # a transaction ignores them if the directory exists

    async def _settings_to_add(self, bucket: BackupClusterPair) -> dict[str, str | None]:
        assert bucket.in_backup is not None
        metadata = bucket.in_backup.metadata
        settings: dict[str, str | None] = {}
        for name, key in buckets.SETTING_KEYS.items():
            if not metadata.get(key):
                continue
            if bucket.in_cluster is not None:
                if metadata[key] != bucket.in_cluster.metadata.get(key):
                    self._omissions.add("bucket setting", _KEPT, f"{name} of {bucket.path}")
                continue
            try:
                value = buckets.decode_setting(metadata, name)
            except MalformedSetting:
                self._omissions.add("bucket setting", "it is malformed", f"{name} of {bucket.path}")
                continue
            if name == "versioning":  # the backup's toggles are revisions of another cluster
                settings |= Versioning().switched(value, await self._client.revision()).encode()
            else:
                settings[key] = metadata[key]
        return settings

    def locked_files(self) -> Iterator[tuple[str, VersionLine]]:
        """Yield the current files that have a lock, each with the path to which it is restored."""
        for history in self._contents.histories():
            line = history[-1]
            if line.record.is_current and lock_in_force(line.record):
                yield from ((path, line) for root in self._roots if (path := root.relocate(line.path)))

    async def restore(self, concurrency: int) -> None:
        configuration = self._contents.configuration
        for path, policy in self._select(configuration.history_policies):  # first: rules are checked against them
            await self._restore_history_policy(path, policy)
        for path, rules in self._select(configuration.rules):
            await self._restore_rules(path, rules)
        try:
            for path, lock in self._select(configuration.locks):
                await self._enable_object_lock(path, lock)
            await for_each(self.locked_files(), self._lock_file, min(concurrency, limits.CLIENT_TRANSFERS_AT_ONCE_MAX))
        except (Forbidden, InvalidRequest, ObjectLocked) as error:
            raise type(error)(
                f"all files are restored, but their object lock is not: {error.detail}. Repeat the restore once that "
                "is resolved, or without object lock"
            ) from None
        await self._note_active_rules()

    def _select[Record: PathRecord](self, records: list[Record] | None) -> list[tuple[str, Record]]:
        return [(path, one) for one in records or () for root in self._roots if (path := root.relocate(one.path))]

    async def _restore_history_policy(self, path: str, record: HistoryPolicyRecord) -> None:
        if record.ended_ms is not None:
            return
        policy = HistoryPolicy(age_s=record.age_s, versions=record.versions)
        try:
            if path in self._new_directories:
                await self._client.admin.history_policies.set(path, policy)
            elif (await self._client.admin.history_policies.show(path)).policy != policy:
                self._omissions.add("history policy", _KEPT, path)
        except (Forbidden, InvalidRequest, NotFound) as error:
            self._omissions.add("history policy", error.detail, path)

    async def _restore_rules(self, path: str, record: RulesRecord) -> None:
        """Restore rules as disabled: one of them may be the reason for the restore, or have a date that has passed."""
        if path != record.path:
            self._omissions.add("lifecycle configuration", "it is not restored to another path", record.path)
            return
        disabled = [rule.model_copy(update={"enabled": False}) for rule in record.rules]
        try:
            present = (await self._client.admin.lifecycle.show(path)).rules
            if present not in ([], disabled):
                if present != record.rules:
                    self._omissions.add("lifecycle configuration", _KEPT, path)
                return
            with IS_EXACT_COPY.set(True):
                await self._client.admin.lifecycle.set(path, disabled)
        except (Forbidden, InvalidRequest, NotFound, TooLarge) as error:
            self._omissions.add("lifecycle configuration", error.detail, path)
            return
        if ids := [rule.id for rule in record.rules if rule.enabled]:
            command = shlex.join(["raftfs", "lifecycle", "enable", path, *(ids if len(ids) < len(disabled) else ())])
            self.notes.append(
                f"the lifecycle rules of {path} are restored as disabled: review them, and run `{command}`"
            )

    async def _enable_object_lock(self, path: str, default: LockRecord) -> None:
        if not await self._client.exists(path):  # it is not in the snapshot that was restored
            return
        present = await self._client.admin.retention.show(path)
        if not self._object_lock:
            if present is None:
                self._omissions.add("object lock configuration", self._without_lock, path)
        elif present is None or (present.path == path and present.mode is None and default.mode is not None):
            await self._client.admin.retention.enable(path, default.mode, days=default.days, years=default.years)

    async def _lock_file(self, file: tuple[str, VersionLine]) -> None:
        """Lock a file if it matches the backup, which one that was skipped does not."""
        path, line = file
        record = line.record
        item = FileLine(path, 0, 0, 0, record.size, record.content_type, record.metadata, line.chunks, etag=record.etag)
        cluster = await current_tree(self._client)
        entry = await cluster.entry(path)
        if entry is None or (lock := lock_in_force(record)) is None:
            return
        if not await matches_backup(self._client, BackupClusterPair(path, item, entry), cluster.revision):
            return
        present = (await self._client.stat(path)).object_lock
        if self._object_lock:
            await add_protection(self._client, path, entry.revision, present, lock)
        elif missing_protection(present, lock) is not None:
            self._omissions.add("lock", self._without_lock, path)

    async def _note_active_rules(self) -> None:
        with suppress(Forbidden):
            for lifecycle in await self._client.admin.lifecycle.list():
                path = lifecycle.path
                targets = (root.target for root in self._roots)
                overlaps = any(paths.is_inside(path, one) or paths.is_inside(one, path) for one in targets)
                if overlaps and any(r.enabled and (r.expire_s or r.expire_at_ms is not None) for r in lifecycle.rules):
                    self.notes.append(
                        f"the lifecycle rules of {path} can delete restored files: see `raftfs lifecycle list`"
                    )
