"""Writes configuration into a cluster. Requires ``admin:/``. Every step can be repeated.

What the cluster rejects is reported as an omission. Errors that concern the whole cluster, such as Unavailable and
StorageFull, are raised.
"""

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace as replace_fields
from typing import Final

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.api.transfer import for_each
from raftfs.client.http.request import IS_EXACT_COPY, json_request
from raftfs.client.http.responses import read_response
from raftfs.common import buckets
from raftfs.copying.portable.configuration import ACCESS_SECTIONS, NOUNS, SECTIONS, Change, compare, records_by_key
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.omissions import Omissions
from raftfs.models.configuration import (
    BucketRecord,
    Configuration,
    Counters,
    ImportRequest,
    LockRecord,
    PublicShareRecord,
    Section,
    SnapshotRecord,
    TokenRecord,
)

CONFIGURATION_JOBS: Final = 16  # records that are imported at the same time

_REJECTIONS: Final = (
    errors.AlreadyExists,
    errors.Conflict,
    errors.Forbidden,
    errors.InvalidRequest,
    errors.NotADirectory,
    errors.NotFound,
    errors.ObjectLocked,
    errors.PreconditionFailed,
    errors.Pruned,
    errors.TooLarge,
    errors.UpgradeUnfinished,
)
ROUNDS: Final[tuple[tuple[Section, ...], ...]] = (
    ("settings", "cors_origins", "buckets", "locks"),
    ("history_policies", "rules", "bindings", "access_policies"),
    ("tokens",),
    ("links", "public_shares", "quotas"),
)
"""A write can change later sections, as a new binding revokes personal keys. So each round reads the cluster again."""
_SETTINGS_BEFORE_DATA: Final = ("history_age_s", "history_versions", "retention_days_max", "ignore_public_acls")
SCHEDULE_SETTINGS: Final = ("snapshot_every_s", "snapshot_keep_s", "snapshot_locked")  # only valid together
KEEPS_OWN: Final = "the cluster keeps its own, which differs"
KEEPS_OWN_TOKEN: Final = "the cluster's token with this name is in use for the copy, so it stays as it is"
NO_DIRECTORY: Final = "its directory does not exist"
HAS_EXPIRED: Final = "it has expired"


async def skip_counters(client: AsyncClient, used: Counters) -> None:
    """Move the cluster's revision and fencing token far beyond those that another cluster has ``used``."""
    await _post(client, "/v1/counters", used)


async def prepare_for_data(
    client: AsyncClient, wanted: Configuration, omissions: Omissions, *, replace: bool
) -> list[Change]:
    """Write what versions depend on: buckets, object lock without default retentions, history policies, and the
    settings that must not be lower than ``wanted`` has them, such as ``ignore_public_acls``. Creates the directories of
    buckets and locks. See ``write_configuration``."""
    sections: tuple[Section, ...] = ("settings", "buckets", "locks", "history_policies")
    changes = []
    for change in await _plan(client, wanted, sections, omissions, replace=replace):
        if change.section == "settings":
            if change.key in _SETTINGS_BEFORE_DATA and change.new > (change.old or 0):
                changes.append(change)
        elif change.section != "locks":
            changes.append(change)
        elif change.old is None:
            changes.append(change._replace(new=LockRecord(path=change.key)))
    return await apply_changes(client, changes, omissions)


async def write_configuration(
    client: AsyncClient, wanted: Configuration, omissions: Omissions, *, replace: bool
) -> list[Change]:
    """Write all sections that ``wanted`` describes, except snapshots, and return the changes that were made. Nothing is
    removed. ``replace``: overwrite records that differ, instead of reporting them. New and changed lifecycle rules
    delete nothing until they are resumed."""
    made = []
    for sections in ROUNDS:
        changes = await _plan(client, wanted, sections, omissions, replace=replace)
        made += await apply_changes(client, changes, omissions)
    return made


async def _plan(
    client: AsyncClient, wanted: Configuration, sections: Collection[Section], omissions: Omissions, *, replace: bool
) -> list[Change]:
    sections = [section for section in sections if records_by_key(wanted, section)]
    if not sections:
        return []
    present = await read_configuration(client, Omissions(), sections)
    wanted = _with_paused_rules(wanted, present)
    changes = []
    for change in compare(wanted, present):
        if change.section not in sections or change.new is None or _has_expired(change.new):
            continue
        if getattr(present, change.section) is None:
            omissions.add(NOUNS[change.section], "the cluster's own cannot be read", change.label)
        elif replace or (change.old is None and change.section not in present.incomplete):
            changes.append(change)
        else:
            changes += _additions_only(change, omissions)
    return changes


def _has_expired(record: object) -> bool:
    expires_ms: int | None = getattr(record, "expires_ms", None)
    return expires_ms is not None and expires_ms <= time.time() * 1000


def _with_paused_rules(wanted: Configuration, present: Configuration) -> Configuration:
    """Pause all rules, except those that the cluster already applies."""
    active = {one.path: one.rules for one in present.rules or () if not one.paused}
    rules = [one.model_copy(update={"paused": active.get(one.path) != one.rules}) for one in wanted.rules or ()]
    return wanted.model_copy(update={"rules": rules})


def _additions_only(change: Change, omissions: Omissions) -> list[Change]:
    """Return the part of a change that overwrites nothing, and report the rest."""
    merged = change.old
    if isinstance(change.old, LockRecord) and change.old.mode is None:
        merged = change.new
    elif isinstance(change.old, BucketRecord):
        missing = {name: value for name, value in change.new if getattr(change.old, name) is None}
        merged = change.old.model_copy(update=missing)
    if merged != change.new:
        omissions.add(NOUNS[change.section], KEEPS_OWN, change.label)
    return [] if merged == change.old else [change._replace(new=merged)]


async def apply_changes(client: AsyncClient, changes: Sequence[Change], omissions: Omissions) -> list[Change]:
    """Apply changes from ``compare``, and return those that were made. If a record that grants access or deletes files
    cannot be replaced, the outdated one is removed. The client's own token is never replaced or revoked.
    Revoking another one also revokes the shares that it created."""
    writer = _Writer(client, omissions)
    await writer.apply(changes)
    return writer.made


async def write_snapshot(client: AsyncClient, snapshot: SnapshotRecord, revision: int, omissions: Omissions) -> bool:
    """Create a snapshot at this cluster's ``revision``, with its original times, lock and owner, or update these.
    Return False if it was rejected or has expired."""
    if _has_expired(snapshot):
        omissions.add(NOUNS["snapshots"], HAS_EXPIRED, snapshot.name, is_expected=True)
        return False
    change = Change("snapshots", snapshot.name, None, snapshot.model_copy(update={"revision": revision}))
    return bool(await apply_changes(client, [change], omissions))


async def import_token(client: AsyncClient, token: TokenRecord) -> None:
    """Write one token or key, in place of any with its name. Unlike ``apply_changes``, this raises rejections."""
    await _post(client, "/v1/configuration", ImportRequest(tokens=token))


async def _post(client: AsyncClient, route: str, body: Counters | ImportRequest) -> None:
    request = replace_fields(json_request("POST", route, body, None), ok_statuses=frozenset({204}))
    await client._transport.send(request, read_response)


class _Writer:
    def __init__(self, client: AsyncClient, omissions: Omissions) -> None:
        self._client = client
        self._omissions = omissions
        self.made: list[Change] = []

    async def apply(self, changes: Sequence[Change]) -> None:
        # A cluster can have default retentions that exceed this limit, if it was lowered after they were set.
        last = [one for one in changes if one.key == "retention_days_max" and one.section == "settings"]
        last = [one for one in last if one.old is not None and one.new < one.old]
        await self._write_settings([one for one in changes if one.section == "settings" and one not in last])
        for section in SECTIONS[1:]:
            selected = [one for one in changes if one.section == section]
            if section == "tokens" and selected:
                selected = await self._without_own_token(selected)
            # Removals come first: they free names and limits.
            await for_each([one for one in selected if one.new is None], self._apply_one, CONFIGURATION_JOBS)
            for batch in _owners_first([one for one in selected if one.new is not None]):
                await for_each(batch, self._apply_one, CONFIGURATION_JOBS)
        await self._write_settings(last)

    async def _write_settings(self, changes: Sequence[Change]) -> None:
        groups = [[one] for one in changes if one.key not in SCHEDULE_SETTINGS]
        groups.append([one for one in changes if one.key in SCHEDULE_SETTINGS])
        for group in filter(None, groups):
            try:
                await self._client.admin.cluster.set_settings({one.key: one.new for one in group})
            except _REJECTIONS as error:
                for change in group:
                    self._report(change, error)
            else:
                self.made += group

    async def _without_own_token(self, changes: list[Change]) -> list[Change]:
        name = (await self._client.auth.whoami()).name
        for change in changes:
            if change.key == name and change.old is not None and not _is_same_credential(change.old, change.new):
                self._omissions.add(NOUNS["tokens"], KEEPS_OWN_TOKEN, name, is_expected=True)
        return [change for change in changes if change.key != name]

    async def _apply_one(self, change: Change) -> None:
        try:
            if change.new is None:
                await self._remove(change)
            else:
                with IS_EXACT_COPY.set(True):
                    await self._write(change)
        except _REJECTIONS as error:
            self._report(change, error)
            is_harmful = change.section in ACCESS_SECTIONS or change.section == "rules"
            if is_harmful and change.old is not None and change.new is not None:
                await self._apply_one(change._replace(new=None))
        else:
            self.made.append(change)

    def _report(self, change: Change, error: errors.RaftfsError, label: str | None = None) -> None:
        lacks_directory = isinstance(error, errors.NotFound | errors.NotADirectory)
        reason = NO_DIRECTORY if lacks_directory else error.detail
        if change.new is None:
            reason = f"it could not be removed: {reason}"
        is_suspended = isinstance(change.new, PublicShareRecord) and change.new.suspended
        is_expected = lacks_directory or (is_suspended and isinstance(error, errors.PreconditionFailed))
        self._omissions.add(NOUNS[change.section], reason, label or change.label, is_expected=is_expected)

    async def _write(self, change: Change) -> None:
        if change.section == "cors_origins":
            await self._client.admin.cluster.set_cors(change.new)
        elif change.section == "buckets":
            await self._write_bucket(change)
        elif change.section == "locks":
            await self._write_lock(change.new)
        else:
            await _post(self._client, "/v1/configuration", ImportRequest(**{change.section: change.new}))

    async def _write_bucket(self, change: Change) -> None:
        """Write the settings together or, if one is rejected, separately."""
        path = change.key
        if change.old is None:
            await self._client.mkdir(path, exist_ok=True)
        old = change.old or BucketRecord(path=path)
        names = [name for name in buckets.SETTING_KEYS if getattr(change.new, name) != getattr(old, name)]
        settings = {name: getattr(change.new, name) for name in names}
        with suppress(*_REJECTIONS):
            if settings:
                await self._client.buckets.set(path, **settings)
            return
        for name, value in settings.items():
            try:
                await self._client.buckets.set(path, **{name: value})
            except _REJECTIONS as error:
                self._report(change, error, f"{name} of {path}")

    async def _write_lock(self, lock: LockRecord) -> None:
        try:
            await self._client.admin.retention.enable(lock.path, lock.mode, days=lock.days, years=lock.years)
        except errors.NotFound:
            await self._client.mkdir(lock.path, parents=True, exist_ok=True)
            await self._client.admin.retention.enable(lock.path, lock.mode, days=lock.days, years=lock.years)

    async def _remove(self, change: Change) -> None:
        client, key = self._client, change.key
        with suppress(errors.NotFound, errors.NotADirectory):
            match change.section:
                case "cors_origins":
                    await client.admin.cluster.set_cors([])
                case "history_policies":
                    await client.admin.history_policies.set(key, None)
                case "rules":
                    await client.admin.lifecycle.set(key, [])
                case "quotas":
                    await client.admin.quotas.set(key)
                case "bindings":
                    await client.admin.bindings.delete(key)
                case "access_policies":
                    await client.admin.policies.delete(key)
                case "tokens":
                    await client.admin.tokens.revoke(key, shares=True)
                case "links" | "public_shares":
                    await client.shares.delete(change.old.share_name)
                case _:
                    raise ValueError(f"records of the section {change.section} cannot be removed")


def _is_same_credential(old: TokenRecord, new: TokenRecord | None) -> bool:
    return new is not None and (old.sha256, old.grants) == (new.sha256, new.grants)


def _owners_first(changes: list[Change]) -> list[list[Change]]:
    """Split changes into batches, so that a token is written after its parent and those that own it."""
    batches = []
    while changes:
        pending = {one.key for one in changes if one.section == "tokens"}
        ready = [one for one in changes if pending.isdisjoint(_owning_tokens(one))] or changes
        batches.append(ready)
        done = {one.key for one in ready}
        changes = [one for one in changes if one.key not in done]
    return batches


def _owning_tokens(change: Change) -> set[str | None]:
    if not isinstance(change.new, TokenRecord):
        return set()
    names = {change.new.parent}
    if change.new.owner is not None:
        names |= {change.new.owner.token, change.new.owner.account}
    return names - {change.key}
