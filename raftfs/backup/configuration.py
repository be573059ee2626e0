"""History policies, lifecycle rules and object lock in a backup: recording them in the manifest, and restoring them
after the files."""

from __future__ import annotations

import logging
import shlex
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, TypeVar

import msgspec
from pydantic import BaseModel, ValidationError

from raftfs import paths
from raftfs.backup.locks import LockIndex, add_protection, missing_protection
from raftfs.backup.manifest import DirectoryLine, EntryLine, FileLine
from raftfs.client import AsyncClient
from raftfs.errors import CorruptData, Forbidden, InvalidRequest, ObjectLocked, TooLarge, UpgradeUnfinished
from raftfs.models import ObjectLock
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.lifecycle import LifecycleRule
from raftfs.models.object_lock import ObjectLockConfigRequest
from raftfs.revisions import FileRevision, StoreRevision
from raftfs.wording import plural

log = logging.getLogger(__name__)

_Model = TypeVar("_Model", bound=BaseModel)


class ConfigurationRecorder:
    """Adds rules and locks to manifest lines. They have no revisions, so they are read when the backup starts."""

    def __init__(self) -> None:
        self._rules: dict[str, list[dict[str, Any]]] = {}
        self._lock_configs: dict[str, dict[str, Any]] = {}
        self._policies: dict[str, dict[str, Any]] = {}
        self._locks, self._recorded_locks = LockIndex(), 0
        self._notes: list[str] = []

    async def load(self, client: AsyncClient, revision: StoreRevision) -> None:
        try:
            lifecycles, configs = await client.lifecycle_list(), await client.object_lock_configs()
        except UpgradeUnfinished as error:  # an old frontend, which is no reason to leave the files without a backup
            self._notes.append(f"not included: lifecycle rules and object lock, because {error.detail}")
            return
        for lifecycle in lifecycles:
            self._rules[lifecycle.path] = [rule.model_dump(exclude_defaults=True) for rule in lifecycle.rules]
        for config in configs:
            self._lock_configs[config.path] = config.model_dump(exclude={"path"}, exclude_none=True)
            await self._locks.load(client, config.path, revision)
        await self._load_history_policies(client)

    async def _load_history_policies(self, client: AsyncClient) -> None:
        try:
            found = await client.history_policies()
        except UpgradeUnfinished as error:
            self._notes.append(f"not included: history policies, because {error.detail}")
            return
        kept = 0
        for one in found:
            if one.policy is not None and one.ended_ms is None:
                self._policies[one.path] = one.policy.model_dump(exclude_none=True)
            if self._policies.keys().isdisjoint(paths.ancestors(one.path)):  # otherwise they are already counted
                kept += one.kept_files
        if kept:
            self._notes.append(f"not included: {plural(kept, 'old version')} that history policies keep")

    def complete_directory(self, line: DirectoryLine) -> DirectoryLine:
        rules, config = self._rules.get(line.path, []), self._lock_configs.get(line.path)
        return msgspec.structs.replace(
            line, lifecycle=rules, object_lock=config, history_policy=self._policies.get(line.path)
        )

    def complete_file(self, line: FileLine) -> FileLine:
        if (lock := self._locks.find(line.path, FileRevision(line.revision))) is None:
            return line
        self._recorded_locks += 1
        return msgspec.structs.replace(line, object_lock=lock.model_dump(exclude_defaults=True))

    def notes(self) -> list[str]:
        if not (omitted := self._locks.count - self._recorded_locks):
            return self._notes
        return [*self._notes, f"not included: {plural(omitted, 'locked version')} of overwritten or deleted files"]

    def close(self) -> None:
        self._locks.close()


def has_configuration(line: EntryLine) -> bool:
    if isinstance(line, DirectoryLine) and (line.lifecycle or line.history_policy is not None):
        return True
    return line.object_lock is not None


class ConfigurationRestorer:
    """Applies the rules and locks of manifest lines, a directory before its files. Every step can be repeated."""

    def __init__(self, client: AsyncClient, *, object_lock: bool | None) -> None:
        self._client, self._object_lock = client, object_lock
        self._notes: list[str] = []
        self._unlocked_files = self._unlocked_directories = self._compliance_files = 0
        self._public_entries = 0
        self._new_directories = set[str]()  # those with a history policy

    def preview(self, path: str, line: EntryLine, *, is_new: bool) -> None:
        """Validate and count the protection of an entry that is about to be restored to ``path``. Unless it
        ``is_new``, a directory keeps the history policy that it has."""
        self._public_entries += line.public
        if is_new and isinstance(line, DirectoryLine) and line.history_policy is not None:
            self._new_directories.add(path)
        if self._object_lock and isinstance(line, FileLine) and line.object_lock is not None:
            missing = missing_protection(None, _parse(ObjectLock, line.object_lock, line))
            self._compliance_files += missing is not None and missing.mode == "compliance"

    def warn_of_compliance_mode(self) -> None:
        if self._compliance_files:
            log.warning(
                "warning: the restore will lock %s in compliance mode, which nobody can undo. This is its last step: "
                "to avoid it, interrupt the restore and repeat it with --no-object-lock",
                plural(self._compliance_files, "file"),
            )

    async def restore(self, path: str, line: EntryLine, revision: FileRevision) -> None:
        """Restore the configuration of the entry that was restored to ``path`` and has this revision."""
        if isinstance(line, DirectoryLine) and line.history_policy is not None:  # rules are checked against it
            await self._restore_history_policy(path, _parse(HistoryPolicy, line.history_policy, line))
        if isinstance(line, DirectoryLine) and line.lifecycle:
            await self._restore_rules(path, line)
        if line.object_lock is None:
            return
        try:
            if isinstance(line, FileLine):
                await self._restore_lock(path, revision, _parse(ObjectLock, line.object_lock, line))
            elif not self._object_lock:
                self._unlocked_directories += await self._client.object_lock_config(path) is None
            else:
                await self._enable_object_lock(path, _parse(ObjectLockConfigRequest, line.object_lock, line))
        except (Forbidden, InvalidRequest, ObjectLocked, UpgradeUnfinished) as error:
            raise type(error)(
                f"all files are restored, but the object lock of {path} is not: {error.detail}. Repeat the restore "
                "once that is resolved, or without object lock"
            ) from None

    async def _restore_history_policy(self, path: str, policy: HistoryPolicy) -> None:
        try:
            if path in self._new_directories:
                await self._client.set_history_policy(path, policy)
            elif (await self._client.history_policy(path)).policy != policy:
                self._notes.append(f"{path} keeps its history policy, which differs from the backup's")
        except (Forbidden, InvalidRequest, UpgradeUnfinished) as error:
            self._notes.append(f"the history policy of {path} is not restored: {error.detail}")

    async def _enable_object_lock(self, path: str, default: ObjectLockConfigRequest) -> None:
        present = await self._client.object_lock_config(path)
        if present is None or (present.path == path and present.mode is None and default.mode is not None):
            await self._client.set_object_lock_config(path, default.mode, days=default.days, years=default.years)

    async def _restore_lock(self, path: str, revision: FileRevision, lock: ObjectLock) -> None:
        if missing_protection(None, lock) is None:  # it has ended
            return
        if not self._object_lock:
            self._unlocked_files += 1
            return
        present = (await self._client.stat(path)).object_lock
        await add_protection(self._client, path, revision, present, lock)

    async def _restore_rules(self, path: str, line: DirectoryLine) -> None:
        """Restore rules as disabled: one of them may be the reason for the restore, or have a date that has passed."""
        rules = [_parse(LifecycleRule, fields, line) for fields in line.lifecycle]
        disabled = [rule.model_copy(update={"enabled": False}) for rule in rules]
        if path != line.path:
            self._notes.append(f"the lifecycle rules of {line.path} are not restored to {path}")
            return
        try:
            if (await self._client.lifecycle(path)).rules not in ([], disabled):
                return
            await self._client.set_lifecycle(path, disabled)
        except (Forbidden, InvalidRequest, TooLarge, UpgradeUnfinished) as error:
            self._notes.append(f"the lifecycle rules of {path} are not restored: {error.detail}")
            return
        if ids := [rule.id for rule in rules if rule.enabled]:
            command = shlex.join(["raftfs", "rule", "enable", path, *(ids if len(ids) < len(rules) else ())])
            self._notes.append(
                f"the lifecycle rules of {path} are restored as disabled: review them, and run `{command}`"
            )

    async def notes(self, targets: Sequence[str]) -> list[str]:
        """Return what was left out, and which rules of the cluster can delete the files restored to ``targets``."""
        notes = list(self._notes)
        if self._public_entries:  # the cluster may lack the restrictions that limited them
            notes.append(f"not restored: the public-read ACL of {plural(self._public_entries, 'object')}")
        if self._unlocked_files or self._unlocked_directories:
            directories = plural(self._unlocked_directories, "directory", "directories")
            notes.append(
                f"not restored: the object lock of {directories} and {plural(self._unlocked_files, 'file')}"
                + (" (see --object-lock)" if self._object_lock is None else "")
            )
        with suppress(Forbidden, UpgradeUnfinished):
            for lifecycle in await self._client.lifecycle_list():
                path = lifecycle.path
                overlaps = any(paths.is_inside(path, one) or paths.is_inside(one, path) for one in targets)
                if overlaps and any(r.enabled and (r.expire_s or r.expire_at_ms is not None) for r in lifecycle.rules):
                    notes.append(f"the lifecycle rules of {path} can delete restored files: see `raftfs rule list`")
        return notes


def _parse(model: type[_Model], fields: dict[str, Any], line: EntryLine) -> _Model:
    try:
        return model.model_validate(fields)
    except ValidationError:
        raise CorruptData(f"the backup has an invalid rule, object lock or history policy for {line.path}") from None
