"""Replication of history policies, lifecycle rules, object lock configurations and the locks of versions.

None of them produces events, so they are polled. Locks are only ever added or extended: a bypass or a released legal
hold at the source cannot be told from the work of a stolen token.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.backup.locks import add_protection, iter_locked_versions, missing_protection
from raftfs.client import AsyncClient, Transaction
from raftfs.client.api.transfer import for_each
from raftfs.errors import (
    InvalidRequest,
    NotADirectory,
    NotFound,
    ObjectLocked,
    Pruned,
    RaftfsError,
    StorageFull,
    TooLarge,
    UpgradeUnfinished,
)
from raftfs.follow.advice import UPGRADE_THE_TARGET
from raftfs.follow.batch import is_replicated
from raftfs.follow.contents import SourceReader
from raftfs.follow.target import Standby, has_format_6
from raftfs.models import Entry
from raftfs.models.buckets import HistoryPolicy
from raftfs.models.lifecycle import Lifecycle
from raftfs.models.object_lock import LockedVersion, ObjectLockConfig
from raftfs.paths import is_inside
from raftfs.revisions import StoreRevision

log = logging.getLogger(__name__)

_REJECTIONS: Final = (InvalidRequest, ObjectLocked, StorageFull, TooLarge)  # never a reason to stop replicating files
_PAUSE_PER_PASS: Final = 3  # in durations of the previous pass, so that many locks do not keep both clusters busy


class Protection(NamedTuple):
    """A cluster's lifecycle rules, object lock configurations and history policies for the replicated paths."""

    lifecycles: list[Lifecycle]
    locks: list[ObjectLockConfig]
    policies: dict[str, HistoryPolicy]


async def read_protection(client: AsyncClient, roots: Sequence[str]) -> Protection:
    def overlaps(path: str) -> bool:
        return any(is_inside(path, root) or is_inside(root, path) for root in roots)

    policies = {}
    for one in await client.history_policies():
        if one.policy is not None and one.ended_ms is None and overlaps(one.path):
            policies[one.path] = one.policy
    return Protection(
        [one for one in await client.lifecycle_list() if overlaps(one.path)],
        [one for one in await client.object_lock_configs() if overlaps(one.path)],
        policies,
    )


async def _supports_protection(client: AsyncClient) -> bool:
    return (await client.cluster_settings()).retention_days_max is not None


class ProtectionReplicator:
    def __init__(self, reader: SourceReader, target: Standby) -> None:
        self._source, self._jobs, self._target = reader.source, reader.jobs, target
        self._pending: tuple[int, Protection] | None = None  # with the source's revision at which it was read
        self._defaults: list[ObjectLockConfig] | None = None  # the standby's default retentions, if they are known
        self._warned: set[str] = set()

    async def find_kept_directories(self) -> list[str] | None:
        """Return the source's directories with history policies; None if the standby cannot have any."""
        if not self._target.has_format_6:
            return None
        policies = []
        with self._tolerating_old_frontend():
            policies = await self._source.history_policies()
        return [one.path for one in policies]

    async def remove_outdated_defaults(self) -> None:
        """Remove the standby's default retentions that the source has reduced. Call this before copying files, which
        would otherwise get a lock that they do not have at the source, and that perhaps nobody can remove."""
        with self._tolerating_old_frontend():
            if self._defaults is None:
                self._defaults = [one for one in await self._target.client.object_lock_configs() if one.mode]
            if not (defaults := [one for one in self._defaults if is_replicated(one.path, self._target.marker.paths)]):
                return
            expected = {one.path: one for one in await self._source.object_lock_configs()}
            for own in defaults:
                if _is_reduced(own, expected.get(own.path, own)):
                    self._pending = None
                    await self._set_lock_config(ObjectLockConfig(path=own.path))

    async def replicate_configuration(self, reached: StoreRevision | None) -> None:
        """Copy the source's rules and lock configurations once the standby has the source revision at which they were
        read, so that they do not apply to older files. ``reached``: its present one, or None to copy them now."""
        with self._tolerating_old_frontend():
            await self._replicate_configuration(reached)

    async def _replicate_configuration(self, reached: StoreRevision | None) -> None:
        if self._pending is None or reached is None:
            found = await read_protection(self._source, self._target.marker.paths)
            self._pending = await self._source.revision(), found
        revision, expected = self._pending
        if reached is not None and reached < revision:
            return
        self._pending = None
        present = await read_protection(self._target.client, self._target.marker.paths)
        self._defaults = [one for one in present.locks if one.mode]
        if not (any(expected) or present.lifecycles or present.policies) or not await _supports_protection(
            self._source
        ):
            return
        if not await _supports_protection(self._target.client):
            self._warn_once("lifecycle rules and object lock", UPGRADE_THE_TARGET)
            return
        await self._replicate_history_policies(expected.policies, present.policies)  # rules are checked against them
        await self._replicate_rules(expected.lifecycles, present.lifecycles)
        await self._replicate_lock_configs(expected.locks, present.locks)

    async def _replicate_history_policies(
        self, expected: dict[str, HistoryPolicy], present: dict[str, HistoryPolicy]
    ) -> None:
        if expected == present or not await has_format_6(self._source):
            return
        for path in sorted(expected.keys() | present.keys()):
            what = f"the history policy of {path}"
            if expected.get(path) == present.get(path):
                continue
            if not self._target.has_format_6:
                self._warn_once(what, UPGRADE_THE_TARGET)
            elif is_replicated(path, self._target.marker.paths):
                try:
                    with suppress(NotFound, NotADirectory):  # the directory is not replicated yet
                        await self._target.client.set_history_policy(path, expected.get(path))
                except _REJECTIONS as error:
                    self._warn_once(what, error.detail)
            elif path not in present:
                self._warn_once(what, "only a part of that directory is replicated: set a policy on the target")

    async def _replicate_rules(self, expected: list[Lifecycle], present: list[Lifecycle]) -> None:
        theirs, own = ({one.path: one.rules for one in found} for found in (expected, present))
        for path in sorted(theirs.keys() | own.keys()):
            if (rules := theirs.get(path, [])) == own.get(path):
                continue
            if is_replicated(path, self._target.marker.paths):
                try:
                    with suppress(NotFound, NotADirectory):  # the directory is not replicated yet
                        await self._target.client.set_lifecycle(path, rules)
                except _REJECTIONS as error:
                    self._warn_once(f"the lifecycle rules of {path}", error.detail)
                    if path in own:  # outdated rules would delete files that the source keeps
                        with suppress(NotFound, NotADirectory, *_REJECTIONS):
                            await self._target.client.set_lifecycle(path, [])
            elif rules:
                self._warn_once(f"the lifecycle rules of {path}", "only a part of that directory is replicated")

    async def _replicate_lock_configs(self, expected: list[ObjectLockConfig], present: list[ObjectLockConfig]) -> None:
        own = {one.path: one for one in present}
        for config in expected:
            if config == own.get(config.path):
                continue
            if is_replicated(config.path, self._target.marker.paths):
                await self._set_lock_config(config)
            elif config.path not in own:
                self._warn_once(
                    f"the object lock configuration of {config.path}",
                    "only a part of that directory is replicated: enable object lock on the target",
                )

    async def _set_lock_config(self, config: ObjectLockConfig) -> None:
        target, txn, self._defaults = self._target, Transaction(), None
        txn.set_object_lock_config(config.path, config.mode, days=config.days, years=config.years)
        try:
            with suppress(NotFound, NotADirectory):
                await target.commit(target.marker, txn)
        except _REJECTIONS as error:
            self._warn_once(f"the object lock configuration of {config.path}", error.detail)

    @asynccontextmanager
    async def replicating_locks(self) -> AsyncIterator[None]:
        """Call ``replicate_locks`` repeatedly during the ``with`` block, without delaying the replication of files."""

        async def repeat() -> None:
            pause_s = 0.0
            while True:
                await asyncio.sleep(max(pause_s, limits.LAG_REPORT_S / 2))
                started_s = time.monotonic()
                try:
                    await self.replicate_locks()
                except RaftfsError as error:
                    log.info("the replication of object locks is interrupted and will be retried: %s", error)
                pause_s = (time.monotonic() - started_s) * _PAUSE_PER_PASS

        task = asyncio.create_task(repeat())
        try:
            yield
        finally:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)

    async def replicate_locks(self) -> None:
        """Give each version on the standby at least the retention and legal hold that it has at the source."""
        roots = self._target.marker.paths
        with self._tolerating_old_frontend():
            configs = await self._target.client.object_lock_configs()
            if not configs or not await _supports_protection(self._source):
                return
            for config in configs:
                below = [root for root in roots if is_inside(root, config.path)]
                for top in [config.path] if is_replicated(config.path, roots) else below:
                    await self._replicate_locks_below(top)

    async def _replicate_locks_below(self, top: str) -> None:
        waiting: list[list[LockedVersion]] = []
        theirs, own = (_group_by_path(client, top) for client in (self._source, self._target.client))
        async with aclosing(theirs), aclosing(own):
            present = await anext(own, None)
            async for expected in theirs:
                while present is not None and present[0].path < expected[0].path:
                    present = await anext(own, None)
                copies = present if present is not None and present[0].path == expected[0].path else []
                if unprotected := _find_unprotected(expected, copies):
                    waiting.append(unprotected)
                if len(waiting) >= limits.PAGE_ENTRIES_DEFAULT:
                    await for_each(waiting, self._lock_versions_of_path, self._jobs)
                    waiting.clear()
        await for_each(waiting, self._lock_versions_of_path, self._jobs)

    async def _lock_versions_of_path(self, versions: list[LockedVersion]) -> None:
        client, path = self._target.client, versions[0].path
        history: dict[tuple[int, int], dict[int, Entry]] = {}  # (time, size) → revision of the contents → version
        try:
            with suppress(NotFound, NotADirectory, Pruned):
                before = None
                while True:
                    page = await client.history(path, before=before)
                    for one in page.versions:
                        if one.type == "file":
                            history.setdefault((one.modified_ms, one.size), {}).setdefault(one.contents_revision, one)
                    if (before := page.next) is None:
                        break
            for version in versions:
                copies = list(history.get((version.modified_ms, version.size), {}).values())
                with suppress(NotFound, NotADirectory, Pruned):  # the standby does not have this version
                    for copy in copies or await self._find_current_copy(version):
                        await add_protection(client, path, copy.revision, copy.object_lock, version.object_lock)
        except _REJECTIONS as error:
            self._warn_once(f"some object locks ({error.code})", f"{path}: {error.detail}")

    async def _find_current_copy(self, version: LockedVersion) -> list[Entry]:
        """Find the copy of a version by its position: a file that the source has copied has another time there."""
        path, target = version.path, self._target
        reached, shown = target.marker.revision, target.status.shown
        if reached is None or not version.revision <= reached <= version.at or target.failures().find_at_or_above(path):
            return []
        if (await self._source.stat(path, revision=reached)).revision != version.revision:
            return []
        return [await target.client.stat(path, revision=shown)]

    @contextmanager
    def _tolerating_old_frontend(self) -> Iterator[None]:
        try:
            yield
        except UpgradeUnfinished as error:
            self._warn_once("lifecycle rules and object lock", error.detail)

    def _warn_once(self, what: str, reason: str) -> None:
        if what not in self._warned:
            self._warned.add(what)
            log.warning("cannot replicate %s: %s", what, reason)


def _is_reduced(old: ObjectLockConfig, new: ObjectLockConfig) -> bool:
    """Return True if the new default retention is shorter than the old one, or has a weaker mode."""
    old_days, new_days = ((one.days or 0) + 365 * (one.years or 0) for one in (old, new))
    return new_days < old_days or (old.mode, new.mode) == ("compliance", "governance")


async def _group_by_path(client: AsyncClient, top: str) -> AsyncGenerator[list[LockedVersion], None]:
    group: list[LockedVersion] = []
    async with aclosing(iter_locked_versions(client, top)) as versions:
        async for version in versions:
            if group and group[0].path != version.path:
                yield group
                group = []
            group.append(version)
    if group:
        yield group


def _find_unprotected(expected: list[LockedVersion], present: list[LockedVersion]) -> list[LockedVersion]:
    """Return the source's locked versions of a path for which the standby lists no copy with a sufficient lock."""
    copies = {(one.modified_ms, one.size): one.object_lock for one in present}
    return [one for one in expected if missing_protection(copies.get((one.modified_ms, one.size)), one.object_lock)]
