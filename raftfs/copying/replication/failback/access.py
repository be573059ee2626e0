"""Carries the old source's unreplicated revocations over to the promoted cluster in a failback.

Afterwards the promoted cluster's configuration replaces the old source's, which would otherwise bring back what was
revoked there. This is a three-way merge whose base is ``Progress.promoted_with``. It never adds a record.
"""

from collections.abc import Callable, Sequence
from typing import Final

from blake3 import blake3

from raftfs.client import AsyncClient
from raftfs.common.buckets import is_bucket_path
from raftfs.copying.portable.configuration import (
    ACCESS_SECTIONS,
    NOUNS,
    Change,
    compare,
    ignores_public_acls,
    records_by_key,
    select_paths,
)
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import apply_changes
from raftfs.copying.portable.omissions import Omissions
from raftfs.copying.replication.extras import ACCESS_POLICIES, extra_of
from raftfs.copying.replication.failback.report import FailbackReport
from raftfs.copying.replication.failback.selection import Selection
from raftfs.copying.replication.snapshots import role_snapshot_name
from raftfs.errors import Conflict, Forbidden, InvalidRequest, NotFound
from raftfs.models.configuration import Configuration, NamedRecord, PathRecord, Section, TokenRecord
from raftfs.models.replication import FollowStatus

_SECTIONS: Final[tuple[Section, ...]] = (*ACCESS_SECTIONS, "rules", "quotas")
_LOCAL_FIELDS: Final = frozenset({"last_used_ms", "owner", "ancestors", "suspended", "parent_grants"})
"""They can differ between a record and its copy, or they follow from other records."""

_IGNORE_ACLS: Final = "ignore_public_acls"

_DIFFERS: Final = "it differs on {}, and the other cluster's replaces it: repeat any revocation there"
_ADDED: Final = "{} lacks it and now gets it: if it was revoked or deleted there, do so on the other cluster too"
_ONLY_OLD: Final = "only {} has it, where it stays valid: revoke it there, or create it on the other cluster"
_STAYS: Final = "{} deleted its directory, which stays: if it should end anyway, remove it on the other cluster"
_NOT_MERGED: Final = "its change on {} could not be merged ({}): repeat it on the other cluster"


async def fingerprint_configuration(client: AsyncClient) -> dict[str, dict[str, str]]:
    """Return ``Progress.promoted_with`` for a standby that is about to be promoted."""
    configuration = await read_configuration(client, Omissions(), ("settings", *_SECTIONS))
    digests: dict[str, dict[str, str]] = {
        section: {key: _fingerprint(record) for key, record in records.items()}
        for section in _SECTIONS
        if (records := records_by_key(configuration, section)) is not None
    }
    digests["settings"] = {_IGNORE_ACLS: str(ignores_public_acls(configuration))}
    return digests


def _fingerprint(record: NamedRecord | PathRecord) -> str:
    ignored = set(_LOCAL_FIELDS)
    if isinstance(record, TokenRecord) and record.policies is not None:  # a user's grants follow from its policies
        ignored.add("grants")
    return blake3(record.model_dump_json(exclude=ignored, exclude_defaults=True).encode()).hexdigest(8)


def _is_policy_removal(change: Change) -> bool:
    return change.section == "access_policies" and change.new is None


def _is_dependent_key(change: Change) -> bool:
    return change.section == "tokens" and (change.new or change.old).parent is not None


_ROUNDS: Final[tuple[Callable[[Change], bool], ...]] = (
    lambda one: one.section in ("bindings", "access_policies") and not _is_policy_removal(one),
    lambda one: one.section == "tokens" and not _is_dependent_key(one),
    _is_dependent_key,
    lambda one: one.section in ("links", "public_shares", "rules", "quotas") or _is_policy_removal(one),
)
"""A change can affect the records of later rounds, so each round reads the promoted cluster again."""


class AccessMerge:
    """Merges into the promoted cluster, which has this ``status``. In each ``Change``, ``old`` is its record, and
    ``new`` that of the old source. ``is_continuous``: the old source still has all that it had replicated, so it lacks
    only what it has deleted. ``dry_run``: only report."""

    def __init__(
        self, selection: Selection, status: FollowStatus, report: FailbackReport, *, is_continuous: bool, dry_run: bool
    ) -> None:
        self._selection = selection
        self._promoted = selection.trees.promoted
        self._dry_run = dry_run
        self._status = status
        self._report = report
        self._is_continuous = is_continuous
        self._base = {} if status.progress is None else status.progress.promoted_with
        self._promoted_ms: int | None = None

    async def run(self, old_source: AsyncClient, roots: Sequence[str]) -> None:
        for snapshot in await self._promoted.snapshots.list():
            if snapshot.name == role_snapshot_name("promoted", self._status.shown):
                self._promoted_ms = snapshot.created_ms
        theirs = await _read(old_source, roots)
        ours = await _read(self._promoted, roots)
        for is_in_round in _ROUNDS:
            changes = [one for one in compare(theirs, ours) if is_in_round(one)]
            for change in changes:
                await self._merge(change, theirs, ours)
            if changes and not self._dry_run:
                ours = await _read(self._promoted, roots)
        if ignores_public_acls(theirs) and not ignores_public_acls(ours):
            await self._merge_ignoring_of_acls()

    async def _merge_ignoring_of_acls(self) -> None:
        """Merge the setting if the old source has turned it on, rather than the promoted cluster off."""
        extras = self._status.copied.extras
        change = Change("settings", _IGNORE_ACLS, 0, 1)
        was_off = self._base.get("settings", {}).get(_IGNORE_ACLS) == str(False)
        if was_off and self._is_continuous and ("settings" in extras or "policies" in extras):
            await self._apply(change, "changed")
        elif "settings" in extras:
            self._note(change, _DIFFERS)

    async def _merge(self, change: Change, theirs: Configuration, ours: Configuration) -> None:
        base = self._base.get(change.section, {}).get(change.key)
        if change.old is None:
            is_revoked_here = self._is_copy(change) or change.section == "access_policies"
            if change.section in ("bindings", "tokens", "links") and not is_revoked_here and self._is_selected(change):
                self._note(change, _ONLY_OLD)
        elif change.new is None:
            await self._merge_removal(change, base, is_known=change.section not in theirs.incomplete)
        elif self._is_copy(change) and change.section in ACCESS_SECTIONS:
            if _fingerprint(change.new) in (base, _fingerprint(change.old)):  # the old source has not changed it
                return
            if await self._follows_from_unmerged_deletion(change):
                self._note(change, _STAYS)
            elif self._is_continuous and _fingerprint(change.old) == base and _is_importable(change, theirs, ours):
                await self._apply(change._replace(new=_for_promoted_cluster(change)), "changed")
            else:
                await self._merge_conflict(change, ours, has_base=base is not None)

    async def _merge_removal(self, change: Change, base: str | None, *, is_known: bool) -> None:
        is_new = base is None and change.section in self._base  # it was created after the promotion
        if is_new or not self._is_copy(change):
            return
        if await self._follows_from_unmerged_deletion(change):
            self._note(change, _STAYS)
            return
        is_unchanged = _fingerprint(change.old) == base
        if change.section in ACCESS_SECTIONS:
            created_ms = getattr(change.old, "created_ms", None) or 0
            is_recreated = self._promoted_ms is not None and created_ms > self._promoted_ms
            may_remove = is_unchanged or not is_recreated
        else:
            may_remove = is_unchanged
        if may_remove and is_known and self._is_continuous:
            await self._apply(change, "removed")
        else:
            self._note(change, _ADDED)

    async def _follows_from_unmerged_deletion(self, change: Change) -> bool:
        """Deleting a directory removes its rules and quota, and a bucket's policy and ACL. That is no revocation."""
        if change.section not in ("public_shares", "rules", "quotas"):
            return False
        path = change.old.path
        if await self._selection.merges(path):
            return False
        if change.section == "public_shares" and not (
            is_bucket_path(path) and await self._selection.is_in_bucket(path)
        ):
            return False
        return await self._selection.trees.was_deleted(path)

    async def _merge_conflict(self, change: Change, ours: Configuration, *, has_base: bool) -> None:
        """Either cluster may have changed the record. A key stays disabled, and a detached policy stays detached."""
        self._note(change, _DIFFERS)
        if change.section != "tokens" or not self._is_continuous:
            return
        admin = self._promoted.admin
        is_user = change.old.policies is not None
        try:
            if change.new.disabled and not change.old.disabled:
                keys = admin.users if is_user else admin.service_accounts
                if not self._dry_run:
                    await keys.set(change.key, enabled=False)
                self._report.merged("disabled", NOUNS["tokens"], change.label)
            if is_user and has_base:
                policies = _stricter_policies(change.old, change.new, ours)
                if policies != {*change.old.policies}:
                    if not self._dry_run:
                        await admin.users.set(change.key, policies=sorted(policies))
                    self._report.merged("restricted", NOUNS["tokens"], change.label)
        except (Conflict, Forbidden, InvalidRequest, NotFound) as error:
            self._note(change, _NOT_MERGED, error.detail)

    async def _apply(self, change: Change, verb: str) -> None:
        rejections = Omissions()
        if self._dry_run or change in await apply_changes(self._promoted, [change], rejections):
            self._report.merged(verb, NOUNS[change.section], change.label)
        else:
            self._note(change, _NOT_MERGED, next((one.reason for one in rejections), "the failback uses this token"))

    def _note(self, change: Change, reason: str, *details: str) -> None:
        self._report.add(NOUNS[change.section], reason.format(self._report.name, *details), change.label)

    def _is_selected(self, change: Change) -> bool:
        extra = extra_of(change.section, change.old or change.new)
        return extra is None or ("tokens" if extra == ACCESS_POLICIES else extra) in self._status.copied.extras

    def _is_copy(self, change: Change) -> bool:
        """Return True if the promoted cluster got a record with this name from the old source."""
        if change.section in ("public_shares", "rules", "quotas"):  # a standby keeps none of its own
            return self._is_selected(change)
        extra = extra_of(change.section, change.old or change.new) or ""
        if extra == "tokens":
            return change.key in self._status.copied.tokens
        return self._status.progress is not None and change.key in self._status.progress.copies.get(extra, ())


async def _read(client: AsyncClient, roots: Sequence[str]) -> Configuration:
    found = await read_configuration(client, Omissions(), ("settings", *_SECTIONS))
    return select_paths(found, roots, Omissions())


def _stricter_policies(user: TokenRecord, other: TokenRecord, ours: Configuration) -> set[str]:
    """Return the policies that a user has on both clusters. Detaching one that denies would widen its access, so the
    promoted cluster's ``user`` keeps those, and gets the ``other`` cluster's if they allow nothing."""
    attached = {*(user.policies or ())}
    attached_there = {*(other.policies or ())}
    denying = {one.name for one in ours.access_policies or () if one.denials}
    only_denying = {one.name for one in ours.access_policies or () if one.denials and not one.grants}
    return (attached & (attached_there | denying)) | (attached_there & only_denying)


def _is_importable(change: Change, theirs: Configuration, ours: Configuration) -> bool:
    """A cluster rejects a user whose policies mean something else there, and the rejection would delete the user."""
    if change.section != "tokens":
        return True
    their_policies = {one.name: one for one in theirs.access_policies or ()}
    our_policies = {one.name: one for one in ours.access_policies or ()}
    return all(their_policies.get(name) == our_policies.get(name) for name in change.new.policies or ())


def _for_promoted_cluster(change: Change) -> object:
    """The parent of a service account may have got other permissions since the promotion."""
    if change.section == "tokens" and change.new.parent is not None and change.new.parent == change.old.parent:
        return change.new.model_copy(update={"parent_grants": change.old.parent_grants})
    return change.new
