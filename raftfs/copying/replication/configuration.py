"""Mirrors the source's configuration on the standby. It causes no events, so both clusters are polled.

Bucket settings are not copied here: they are the metadata of directories, and arrive with the files.
"""

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from typing import Final

from raftfs import limits
from raftfs.client import AsyncClient
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.copying.portable.configuration import (
    NOUNS,
    PATH_SECTIONS,
    SECTIONS,
    Change,
    compare,
    ignores_public_acls,
    records_by_key,
    select_paths,
)
from raftfs.copying.portable.configuration_reader import ConfigurationPoller, read_configuration
from raftfs.copying.portable.configuration_writer import ROUNDS, SCHEDULE_SETTINGS, apply_changes
from raftfs.copying.portable.denials import denies_reads, find_missing_denials, has_only_denials, only_denials
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication.batch import is_replicated
from raftfs.copying.replication.extras import ACCESS_POLICIES, COMPLETE, HAS_OWN, extra_of, not_selected_reason
from raftfs.copying.replication.target import Standby
from raftfs.errors import StorageFull, TooLarge
from raftfs.models.configuration import Configuration, LockRecord, Section
from raftfs.models.object_lock import ObjectLockConfig
from raftfs.models.replication import DelayedSetting

WAITS_FOR_FILES: Final = "it waits for files that are not replicated yet"

_SHARED_SECTIONS: Final[dict[str, Section]] = {
    "bindings": "bindings",
    ACCESS_POLICIES: "access_policies",
    "tokens": "tokens",
    "personal-keys": "tokens",
    "shares": "links",
}
"""The extras of which the standby also has records of its own, which stay. So it stores which ones are copies."""
_SHARE_SECTIONS: Final[tuple[Section, ...]] = ("links", "public_shares")
_PROTECTIVE_SETTINGS: Final = ("history_age_s", "history_versions", "snapshot_keep_s", "snapshot_locked")


class ConfigurationReplicator:
    """After ``replicate``, ``omissions`` are what the standby lacks. ``versioned`` are the directories in which both
    clusters keep or lock versions, and ``locked`` those among them with object lock."""

    def __init__(self, source: AsyncClient, target: Standby) -> None:
        self._source = source
        self._target = target
        self.omissions = Omissions()
        self.versioned: list[str] = []
        self.locked: list[str] = []
        self._sections: list[Section] = []
        self._source_poller = ConfigurationPoller(source, ())
        self._target_poller = ConfigurationPoller(target.client, ())
        self._access_poller = ConfigurationPoller(source, ())  # for what limits anonymous access
        self._replicated_access: object = None  # what that poller had returned before the last replication
        self._first_revision: StoreRevision | None = None  # of the source, after its configuration was first read
        self._waiting: dict[tuple[Section, str], tuple[object, StoreRevision]] = {}
        """Each record that waits for files, and a revision of the source from after it was first seen."""
        self._defaults: list[ObjectLockConfig] | None = None  # the standby's default retentions, if they are known

    @property
    def _extras(self) -> list[str]:
        extras = self._target.status.copied.extras
        return [*extras, ACCESS_POLICIES] if "tokens" in extras else extras

    async def replicate(self, reached: StoreRevision | None, *, is_final: bool = False) -> None:
        """Copy the configuration to a standby that has the source revision ``reached``, if any. A record for a path
        waits until the standby has the files to which it applied when it was read. If ``is_final``, only anonymous
        access that was granted during this run still waits."""
        omissions = Omissions()
        self._choose_sections()
        source = await self._source_poller.read(omissions)
        wanted = select_paths(source, self._target.marker.paths, omissions)
        present = await self._read_target()
        if await self._add_denials(wanted, present):
            present = await self._read_target()
        self._target.missing_denials = find_missing_denials(source, present)
        wanted = _without_shares_of(self._target.missing_denials, wanted, omissions)
        differences = compare(wanted, present)
        await self._note_waiting_records(differences)
        if is_final:
            reached = max(reached or StoreRevision(0), self._first_revision or StoreRevision(0))
        if await self._revoke_outdated_shares(differences, reached):
            present = await self._read_target()
            differences = compare(wanted, present)
        waiting = list[Change]()
        for sections in ROUNDS:
            changes = [one for one in differences if _is_in_round(one, sections)]
            changes = self._select_requested(changes, omissions)
            if "settings" in sections:
                changes = await self._without_delayed_settings(changes, present, reached, omissions)
            waiting += [one for one in changes if self._must_wait(one, reached, is_final=is_final)]
            changes = [one for one in changes if not self._must_wait(one, reached, is_final=is_final)]
            if await self._apply(changes, omissions):
                present = await self._read_target()
                differences = compare(wanted, present)
        await self._update_copies(wanted, present, differences)
        for change in waiting:
            omissions.add(NOUNS[change.section], WAITS_FOR_FILES, change.label, is_expected=True)
        self.omissions = omissions
        # Versions wait for the object lock that their locks need. Enabling it has them compared.
        unlocked = [one.key for one in waiting if one.section == "locks" and one.old is None]
        versioned = _versioned_directories(wanted) & _versioned_directories(present)
        self.versioned = sorted(path for path in versioned if not is_replicated(path, unlocked))
        self.locked = [one.path for one in present.locks or ()]
        self._defaults = None

    async def replicate_revocations(self, reached: StoreRevision | None) -> None:
        """Call this between reading changes of files and applying them, so that none becomes readable through a share
        that the source had revoked by then, or without its ``ignore_public_acls``."""
        if "shares" not in self._extras and "policies" not in self._extras:
            return
        found = await self._access_poller.read(Omissions())
        access = (ignores_public_acls(found), found.links, found.public_shares)
        if access != self._replicated_access:
            await self.replicate(reached)
            self._replicated_access = access

    async def _add_denials(self, wanted: Configuration, present: Configuration) -> bool:
        """Write the new denials of bucket policies, which never wait for files. Return True if there were any."""
        missing = find_missing_denials(wanted, present)
        changes = []
        for change in compare(wanted, present) if missing else ():
            if denies_reads(change.new) and change.new.path in missing:
                policies = filter(None, (change.old, change.new))
                changes.append(change._replace(old=None, new=only_denials(*policies)))  # a failure keeps the old policy
        return await self._apply(self._select_requested(changes, Omissions()), Omissions())

    async def _revoke_outdated_shares(self, differences: Sequence[Change], reached: StoreRevision | None) -> bool:
        """Revoke the shares that the source has revoked, and those whose replacement has to wait. This comes first,
        because another change may lift what suspends them. Return True if there were any."""
        outdated = [one for one in differences if one.section in _SHARE_SECTIONS and one.old is not None]
        revocations = []
        for change in self._select_requested(outdated, Omissions()):
            if denies_reads(change.old):  # which stays until the rest of the change is due
                if not has_only_denials(change.old) and (change.new is None or self._must_wait(change, reached)):
                    revocations.append(change._replace(old=None, new=only_denials(change.old)))
            elif change.new is None or self._must_wait(change, reached):
                revocations.append(change._replace(new=None))
        return await self._apply(revocations, Omissions())  # the last round repeats and reports what fails

    # Reading

    def _choose_sections(self) -> None:
        """Sections that need no permissions are read even if they are not selected, to count what is left out."""
        is_wanted: dict[Section, bool] = {
            "bindings": "bindings" in self._extras,
            "access_policies": ACCESS_POLICIES in self._extras,
            "tokens": "tokens" in self._extras or "personal-keys" in self._extras,
            "links": "shares" in self._extras,
            "snapshots": False,
        }
        sections = [section for section in SECTIONS if is_wanted.get(section, True)]
        if sections != self._sections:
            self._sections = sections
            reason = "not selected: use --with all"
            self._source_poller = ConfigurationPoller(self._source, sections, unrequested_reason=reason, is_choice=True)
            self._target_poller = ConfigurationPoller(self._target.client, sections)
            access_sections = [section for section in sections if section in ("settings", *_SHARE_SECTIONS)]
            self._access_poller = ConfigurationPoller(self._source, access_sections)

    async def _read_target(self) -> Configuration:
        found = await self._target_poller.read(Omissions())
        return select_paths(found, self._target.marker.paths, Omissions())

    # Choosing the changes

    def _select_requested(self, changes: Sequence[Change], omissions: Omissions) -> list[Change]:
        selected = []
        copies = {extra: self._copies(extra) for extra in _SHARED_SECTIONS}
        for change in changes:
            extra = extra_of(change.section, change.old if change.new is None else change.new)
            # The public flags of files are replicated along with the policies, even if the settings are not.
            hides_files = change == ("settings", "ignore_public_acls", 0, 1) and "policies" in self._extras
            if extra is not None and extra not in self._extras and not hides_files:
                if change.new is not None and not (change.section == "settings" and change.old is None):
                    omissions.add(NOUNS[change.section], not_selected_reason(extra), change.label, is_expected=True)
            elif not self._is_own(change, copies):
                selected.append(change)
            elif change.new is not None:
                omissions.add(NOUNS[change.section], HAS_OWN, change.label, is_expected=True)
        return selected

    def _is_own(self, change: Change, copies: dict[str, set[str]]) -> bool:
        """Return True if a change would affect a record that was created on the standby, and that must stay."""
        if change.old is None or change.section not in _SHARED_SECTIONS.values():
            return False
        if change.section == "links" and change.new is not None:  # the same secret
            return False
        if change.section == "bindings" and COMPLETE not in self._extras:
            return False
        return change.key not in copies[extra_of(change.section, change.old) or ""]

    async def _note_waiting_records(self, differences: Sequence[Change]) -> None:
        waiting = {}
        revision = None
        for change in differences:
            if not _needs_files(change):
                continue
            known = self._waiting.get((change.section, change.key))
            if known is None or known[0] != change.new:
                if revision is None:
                    revision = await self._source.revision()
                known = (change.new, revision)
            waiting[change.section, change.key] = known
        self._waiting = waiting
        if self._first_revision is None:
            self._first_revision = revision or StoreRevision(0)

    def _must_wait(self, change: Change, reached: StoreRevision | None, *, is_final: bool = False) -> bool:
        if not _needs_files(change) or (is_final and not _may_publish(change)):
            return False
        _, revision = self._waiting.get((change.section, change.key), (None, 0))
        return reached is None or reached < revision

    async def _without_delayed_settings(
        self, changes: Sequence[Change], present: Configuration, reached: StoreRevision | None, omissions: Omissions
    ) -> list[Change]:
        """One command at the source must not be able to destroy the history of a complete standby."""
        now_ms = int(time.time() * 1000)
        delayed = {}
        held = set[str]()
        if reached is None:  # the first scheduled snapshot would have an empty tree
            held.update(SCHEDULE_SETTINGS)
        elif COMPLETE in self._extras:
            for change in changes:
                if change.section == "settings" and _weakens_history(change, present):
                    setting = self._target.progress.delayed_settings.get(change.key)
                    if setting is None or setting.value != change.new:
                        setting = DelayedSetting(value=change.new, due_ms=now_ms + limits.STANDBY_DELAY_S * 1000)
                    delayed[change.key] = setting
            held.update(name for name, setting in delayed.items() if setting.due_ms > now_ms)
            if not held.isdisjoint(SCHEDULE_SETTINGS):
                held.update(SCHEDULE_SETTINGS)
        await self._target.save_progress(delayed_settings={name: delayed[name] for name in held & delayed.keys()})
        ready = []
        for change in changes:
            if change.section != "settings" or change.key not in held:
                ready.append(change)
            elif reached is None:
                omissions.add(NOUNS["settings"], WAITS_FOR_FILES, change.key, is_expected=True)
        return ready

    # Writing

    async def _apply(self, changes: list[Change], omissions: Omissions) -> bool:
        """Return True if anything may have changed. What fails is no reason to stop replicating files."""
        for extra, section in _SHARED_SECTIONS.items():
            written = [one for one in changes if one.section == section and one.new is not None]
            added = {one.key for one in written if extra_of(section, one.new) == extra}
            try:
                await self._store_copies(extra, self._copies(extra) | added)
            except TooLarge:
                added -= self._copies(extra)
                omissions.add(NOUNS[section], "the target cannot keep track of so many", count=len(added))
                changes = [one for one in changes if one.section != section or one.key not in added]
        if not changes:
            return False
        # Versions can be locked even if the standby rejects the default retention.
        new_locks = [one for one in changes if one.section == "locks" and one.old is None and one.new.mode]
        enabling = [one._replace(new=LockRecord(path=one.key)) for one in new_locks]
        try:
            made = await apply_changes(self._target.client, enabling, Omissions())
            made += await apply_changes(self._target.client, changes, omissions)
        except StorageFull:
            omissions.add("configuration change", "the target is full", count=len(changes))
            made = changes
        if self._target.marker.version_cursor is not None:
            await self._target.mark_uncompared([one.key for one in made if _may_keep_more_versions(one)])
        return bool(made)

    def _copies(self, extra: str) -> set[str]:
        if extra == "tokens":
            return set(self._target.status.copied.tokens)
        return set(self._target.progress.copies.get(extra, ()))

    async def _store_copies(self, extra: str, keys: Collection[str]) -> None:
        target = self._target
        if keys == self._copies(extra):
            return
        if extra == "tokens":  # where the replicators of all releases look for them
            await target.commit(target.marker, copied=target.status.copied.model_copy(update={"tokens": sorted(keys)}))
        else:
            await target.save_progress(copies=target.progress.copies | {extra: sorted(keys)})

    async def _update_copies(self, wanted: Configuration, present: Configuration, differences: list[Change]) -> None:
        """Drop the names of deleted copies. On a complete standby, a record that equals the source's counts as a copy
        wherever it came from, such as from a backup, so that its revocation is replicated."""
        for extra, section in _SHARED_SECTIONS.items():
            originals = records_by_key(wanted, section)
            records = records_by_key(present, section)
            if originals is None or records is None or section in present.incomplete:
                continue
            copies = self._copies(extra) & (records.keys() | originals.keys())
            if COMPLETE in self._extras and extra in self._extras:
                different = {one.key for one in differences if one.section == section}
                copies |= {key for key, one in originals.items() if extra_of(section, one) == extra} - different
            with suppress(TooLarge):
                await self._store_copies(extra, copies)

    # Default retentions

    async def remove_outdated_defaults(self) -> None:
        """Remove the standby's default retentions that the source has reduced. Call this before copying files, which
        would otherwise get a lock that they do not have at the source, and that perhaps nobody can remove."""
        target = self._target
        if self._defaults is None:
            self._defaults = [one for one in await target.client.admin.retention.show_all() if one.mode]
        defaults = [one for one in self._defaults if is_replicated(one.path, target.marker.paths)]
        if not defaults:
            return
        expected = {one.path: one for one in await self._source.admin.retention.show_all()}
        target.locked_at_source = list(expected)
        for own in defaults:
            if _is_reduced(own, expected.get(own.path, own)):
                self._defaults = None
                change = Change("locks", own.path, own, LockRecord(path=own.path))
                await apply_changes(target.client, [change], self.omissions)


async def list_buckets_without_acls(client: AsyncClient) -> set[str]:
    """Return the paths of the buckets whose settings suspend public flags."""
    found = set()
    for bucket in (await read_configuration(client, Omissions(), ["buckets"])).buckets or ():
        block = bucket.public_access_block
        if bucket.ownership == "BucketOwnerEnforced" or (block is not None and block.ignore_public_acls):
            found.add(bucket.path)
    return found


def _is_in_round(change: Change, sections: Sequence[Section]) -> bool:
    if change.section == "access_policies" and change.new is None:  # its users must give it up first
        return sections == ROUNDS[-1]
    return change.section in sections and change.section != "buckets"


def _needs_files(change: Change) -> bool:
    """Return True unless a change is harmless for files that are older than the source's. Revoking access is."""
    if change.section == "history_policies" or _may_publish(change):
        return True
    return change.section in PATH_SECTIONS and change.new is not None


def _may_publish(change: Change) -> bool:
    if change.section == "settings":
        return change.key == "ignore_public_acls" and not change.new
    return change.section in _SHARE_SECTIONS and (change.new is not None or denies_reads(change.old))


def _without_shares_of(buckets: Collection[str], wanted: Configuration, omissions: Omissions) -> Configuration:
    """Leave out the public shares that apply to buckets whose denials the standby lacks."""
    if not buckets or wanted.public_shares is None:
        return wanted
    kept = []
    for share in wanted.public_shares:
        applies = share.path == paths.ROOT or any(paths.is_inside(share.path, bucket) for bucket in buckets)
        if applies and share.policy is None:
            reason = "the target lacks the bucket policy that restricts it"  # which counts itself, if it is selected
            omissions.add(NOUNS["public_shares"], reason, share.path, is_expected=True)
        else:
            kept.append(share)
    return wanted.model_copy(update={"public_shares": kept})


def _weakens_history(change: Change, present: Configuration) -> bool:
    if change.key in SCHEDULE_SETTINGS and not (present.settings or {}).get("snapshot_every_s"):
        return False
    if change.key == "snapshot_every_s":
        return bool(change.new == 0 or change.new > change.old)
    return change.key in _PROTECTIVE_SETTINGS and change.new < (change.old or 0)


def _may_keep_more_versions(change: Change) -> bool:
    if change.section == "locks":
        return change.old is None
    return change.section == "history_policies" and change.new is not None


def _versioned_directories(configuration: Configuration) -> set[str]:
    found = {one.path for one in configuration.buckets or () if one.versioning is not None}
    found.update(one.path for one in configuration.history_policies or ())
    found.update(one.path for one in configuration.locks or ())
    return found


def _is_reduced(old: ObjectLockConfig, new: ObjectLockConfig) -> bool:
    """Return True if the new default retention is shorter than the old one, or has a weaker mode."""
    old_days, new_days = ((one.days or 0) + 365 * (one.years or 0) for one in (old, new))
    return new_days < old_days or (old.mode, new.mode) == ("compliance", "governance")
