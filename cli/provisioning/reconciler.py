"""Makes a cluster match an apply file. Each step reads the present state and writes only if that differs. The writes
are idempotent or conditional, and a step that loses a race is repeated, so concurrent runs are safe."""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

from raftfs import errors
from raftfs.client import AsyncClient
from raftfs.client.api.admin.tokens import parse_grants
from raftfs.common import buckets, input_mistakes, paths
from raftfs.common.net.tokens import public_share_name
from raftfs.models import Entry
from raftfs.models.binding_conditions import is_editable, reject_editable_claims
from raftfs.models.buckets import is_new_bucket_name
from raftfs.models.public_access import PublicSource
from raftfs_cli.arguments.history_limits import with_limits
from raftfs_cli.provisioning.apply_file import ApplyFile, BindingSpec, DirectorySpec, KeySpec, TokenSpec
from raftfs_cli.provisioning.credentials import CredentialReconciler
from raftfs_cli.terminal.history_policy import describe_policy
from raftfs_cli.terminal.public_access import reporting_activation

TEMPORARY_ERRORS: Final = (errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome, errors.UpgradeUnfinished)
"""A new cluster reports UpgradeUnfinished until it has switched to the current data format."""
_RACE_ERRORS: Final = (errors.PreconditionFailed, errors.AlreadyExists)
_ATTEMPTS_MAX: Final = 5
_RETRY_S: Final = 0.5
_SETTING_LABELS: Final = {"cors": "CORS rules", "public_access_block": "public access block"}


@dataclass(frozen=True)
class Change:
    """A change that was made, or would be in a dry run. ``target``: "cluster", a path, or a name like "key ID"."""

    target: str
    action: str


class Reconciler:
    """``on_change`` is called after each change. With ``dry_run``, nothing is written."""

    def __init__(self, client: AsyncClient, on_change: Callable[[Change], None], *, dry_run: bool = False) -> None:
        self._client, self._on_change, self._dry_run = client, on_change, dry_run
        self._target = ""

    async def apply(self, file: ApplyFile, *, wait_s: float = 0) -> None:
        """Run all steps. While the cluster is unavailable, retry for ``wait_s``. An error names the step's target."""
        end_s = time.monotonic() + wait_s
        for target, step in self._steps(file):
            self._target, races = target, 0
            while True:
                try:
                    await step()
                    break
                except errors.RaftfsError as error:
                    if isinstance(error, TEMPORARY_ERRORS) and time.monotonic() < end_s:
                        await asyncio.sleep(_RETRY_S)
                    elif not isinstance(error, _RACE_ERRORS) or (races := races + 1) == _ATTEMPTS_MAX:
                        error.detail = f"{self._target}: {error.detail}"
                        raise

    def _steps(self, file: ApplyFile) -> Iterator[tuple[str, Callable[[], Awaitable[None]]]]:
        """Credentials and bindings come last, so that nobody can write before the directories are protected."""
        yield "cluster", self._await_quorum
        yield from ((f"binding {one.name}", partial(self._check_binding, one)) for one in file.bindings)
        yield from ((one.path, partial(self._check_bucket_settings, one)) for one in file.directories)
        yield "grants", partial(self._check_grants, file)
        yield "cluster", partial(self._apply_settings, file)
        yield "cluster", partial(self._apply_default_cors, file)
        steps = (
            self._create_directory,
            self._apply_versioning,
            self._apply_object_lock,
            self._apply_history_policy,
            self._apply_bucket_settings,
            self._apply_quota,
            self._apply_rules,
            self._apply_public,
        )
        for directory in sorted(file.directories, key=lambda one: one.path):
            yield from ((directory.path, partial(step, directory)) for step in steps)
        yield from ((one.path, partial(self._check_private, one, file)) for one in file.directories)
        yield from CredentialReconciler(self._client, self._change).steps(file)
        yield from ((f"binding {one.name}", partial(self._apply_binding, one)) for one in file.bindings)

    async def _change(self, action: str, write: Callable[[], Awaitable[object]]) -> None:
        if not self._dry_run:
            await write()
        self._on_change(Change(self._target, action))

    async def _await_quorum(self) -> None:
        await self._client.revision()

    async def _apply_settings(self, file: ApplyFile) -> None:
        if wanted := file.settings.model_dump(exclude_unset=True):
            present = (await self._client.admin.cluster.settings()).model_dump()
            if changes := {name: value for name, value in wanted.items() if present.get(name) != value}:
                shown = ", ".join(f"{name} = {value}" for name, value in changes.items())
                async with reporting_activation(self._client, paths.ROOT, () if self._dry_run else changes):
                    await self._change(f"set {shown}", partial(self._client.admin.cluster.set_settings, changes))

    async def _apply_default_cors(self, file: ApplyFile) -> None:
        if file.default_cors is not None and await self._client.admin.cluster.cors() != file.default_cors.origins:
            await self._change(
                "set default CORS", partial(self._client.admin.cluster.set_cors, file.default_cors.origins)
            )

    async def _find(self, spec: DirectorySpec) -> Entry | None:
        """Return the directory's entry. In a dry run, it may be missing in every step."""
        try:
            entry = await self._client.stat(spec.path)
        except errors.NotFound:
            return None
        if entry.type != "directory":
            raise errors.NotADirectory("a file has this path: move it, or choose another path")
        return entry

    async def _create_directory(self, spec: DirectorySpec) -> None:
        if await self._find(spec) is not None:
            return
        if spec.is_bucket:
            await self._change("create directory", partial(self._create_bucket, spec))
        else:
            await self._change("create directory", partial(self._client.mkdir, spec.path, parents=True))

    async def _create_bucket(self, spec: DirectorySpec) -> None:
        """Create a bucket with the defaults for what the file leaves open. Later steps apply its settings."""
        name = spec.path[1:]
        has_default = spec.expendable_history is None and not (spec.versioning or spec.object_lock)
        if is_new_bucket_name(name):
            await self._client.buckets.create(name, expendable_history=has_default or None)
            return
        async with self._client.transaction() as changes:  # the route accepts only the names that AWS allows
            changes.mkdir(spec.path)
            changes.configure_bucket(name, expendable_history=has_default or None)
            changes.set_metadata(spec.path, buckets.CREATION_MARK)

    async def _apply_versioning(self, spec: DirectorySpec) -> None:
        wanted = True if spec.object_lock and spec.is_bucket else spec.versioning
        if wanted is None:
            return
        entry = await self._find(spec)
        with suppress(buckets.MalformedSetting):
            present = buckets.decode_versioning(entry.metadata if entry else {})
            if wanted == (present.status == "Enabled"):
                return
        if not wanted and await self._client.admin.retention.show(spec.path) is not None:
            raise errors.Conflict("versioning cannot be suspended, because object lock is enabled")
        status: buckets.VersioningStatus = "Enabled" if wanted else "Suspended"
        write = partial(self._client.buckets.set, spec.path, versioning=status)
        await self._change("enable versioning" if wanted else "suspend versioning", write)

    async def _apply_object_lock(self, spec: DirectorySpec) -> None:
        if spec.object_lock is None:
            return
        present = await self._client.admin.retention.show(spec.path)
        if not spec.object_lock:
            if present is not None:
                raise errors.Conflict(f"object lock is enabled for {present.path}, and cannot be disabled")
            return
        wanted = spec.default_retention.model_dump() if spec.default_retention else {}
        write = partial(self._client.admin.retention.enable, spec.path, **wanted)
        if present is None:
            await self._change("enable object lock", write)
        elif wanted and present.model_dump(include=set(wanted)) != wanted:
            await self._change("set default retention", write)

    async def _apply_history_policy(self, spec: DirectorySpec) -> None:
        if not spec.history_limits:
            return
        status = await self._client.admin.history_policies.show(spec.path) if await self._find(spec) else None
        present = status.policy if status else None
        wanted = with_limits(present, spec.history_limits)
        if status is None or status.set_on != spec.path or wanted != present:
            write = partial(self._client.admin.history_policies.set, spec.path, wanted)
            await self._change(f"set history policy: {describe_policy(wanted)}", write)

    async def _apply_bucket_settings(self, spec: DirectorySpec) -> None:
        settings = spec.bucket_settings()
        if not settings.setting_names:
            return
        entry = await self._find(spec)
        configuration = settings.to_configuration()
        for name in settings.setting_names:
            wanted = getattr(configuration, name)
            with suppress(buckets.MalformedSetting):
                if buckets.decode_setting(entry.metadata if entry else {}, name) == wanted:
                    continue
            action = f"{'remove' if wanted is None else 'set'} {_SETTING_LABELS.get(name, name)}"
            async with reporting_activation(self._client, spec.path, () if self._dry_run else [name]):
                await self._change(action, partial(self._client.buckets.set, spec.path, **{name: wanted}))

    async def _apply_quota(self, spec: DirectorySpec) -> None:
        given = spec.model_dump(include={"quota_files", "quota_bytes"}, exclude_unset=True)
        if not given:
            return
        quota = await self._client.admin.quotas.show(spec.path) if await self._find(spec) else None
        present = (quota.files_max, quota.bytes_max) if quota else (None, None)
        files, size = given.get("quota_files", present[0]), given.get("quota_bytes", present[1])
        if (files, size) != present:
            await self._change(
                "set quota", partial(self._client.admin.quotas.set, spec.path, files_max=files, bytes_max=size)
            )

    async def _apply_rules(self, spec: DirectorySpec) -> None:
        if spec.rules is None:
            return
        found = await self._client.admin.lifecycle.show(spec.path) if await self._find(spec) else None
        present = {rule.id: rule for rule in found.rules} if found else {}
        wanted = {rule.id: rule.to_rule() for rule in spec.rules}
        actions = []
        if changed := [name for name, rule in wanted.items() if present.get(name) != rule]:
            actions.append(f"set lifecycle rule {', '.join(changed)}")
        if removed := [name for name in present if name not in wanted]:
            actions.append(f"remove lifecycle rule {', '.join(removed)}")
        if actions:
            version = found.version if found else 0
            write = partial(self._client.admin.lifecycle.set, spec.path, [*wanted.values()], if_version=version)
            await self._change("; ".join(actions), write)

    async def _apply_public(self, spec: DirectorySpec) -> None:
        if spec.public is None:
            return
        shares = [one for one in await self._client.shares.list() if one.type == "public" and one.path == spec.path]
        share = next((one for one in shares if not one.policy), None)
        present = "no" if share is None else "list" if share.listing else "read"
        if present == spec.public and (share is None or share.expires_ms is None):
            return

        async def write() -> None:
            if share is not None and spec.public not in ("read", present):  # a share cannot be widened in place
                with suppress(errors.NotFound):
                    await self._client.shares.delete(share.name)
            if spec.public != "no":
                await self._client.shares.create(spec.path, public=True, listing=spec.public == "list")

        actions = {"no": "end public access", "read": "make public", "list": "make public, with listing"}
        await self._change(actions[spec.public], write)

    async def _check_private(self, spec: DirectorySpec, file: ApplyFile) -> None:
        """Raise Conflict if anything in a directory with ``public = "no"`` is public, unless the file publishes it."""
        if spec.public != "no":
            return
        published = [one.path for one in file.directories if one.public in ("read", "list")]
        published = [path for path in published if paths.is_inside(path, spec.path)]
        # In a dry run, the shares that the file ends still exist.
        ended = {public_share_name(one.path) for one in file.directories if one.public == "no" and self._dry_run}

        def is_declared(source: PublicSource) -> bool:
            return source.name in ended or any(paths.is_inside(source.path, path) for path in published)

        try:
            await self._client.shares._require_private(spec.path, is_declared)
        except errors.Conflict as error:
            error.detail += ", or remove the key `public`"
            raise

    async def _apply_binding(self, spec: BindingSpec) -> None:
        found = next((one for one in await self._client.admin.bindings.list() if one.name == spec.name), None)
        if found is not None:
            grants = {f"{grant.role}:{grant.prefix}" for grant in found.grants}
            if (found.provider, found.conditions) == (spec.provider, spec.all_conditions) and grants == set(
                spec.grants
            ):
                return
        action = "create" if found is None else "change, and revoke its sessions and personal keys"
        await self._change(action, partial(self._set_binding, spec))

    async def _set_binding(self, spec: BindingSpec) -> None:
        await self._client.admin.bindings.create(
            spec.name, spec.provider, grants=spec.grants, conditions=spec.all_conditions, trust_claims=spec.trust_claims
        )

    async def _check_bucket_settings(self, spec: DirectorySpec) -> None:
        """Reject the mistakes that the cluster would reject, before anything has changed."""
        for mistake in input_mistakes.in_bucket_settings(spec.bucket_settings().to_configuration()):
            entry = await self._find(spec)
            if mistake not in input_mistakes.in_bucket_metadata(entry.metadata if entry else {}):
                raise errors.InvalidRequest(mistake.message)

    async def _check_grants(self, file: ApplyFile) -> None:
        """Like ``_check_bucket_settings``. A directory of the file exists by the time that its grants are set."""
        specs: list[KeySpec | TokenSpec | BindingSpec] = [*file.keys, *file.tokens, *file.bindings]
        granted = [grant.prefix for spec in specs for grant in parse_grants(spec.grants)]
        for mistake in input_mistakes.in_grant_paths(granted):
            path = mistake.unless_exists or mistake.value
            if any(paths.is_inside(one.path, path) for one in file.directories) or await self._client.exists(path):
                continue
            stored = [grant for one in await self._client.admin.tokens.list() for grant in one.grants]
            if file.bindings:
                stored += [grant for one in await self._client.admin.bindings.list() for grant in one.grants]
            if not any(grant.prefix == mistake.value for grant in stored):
                raise errors.InvalidRequest(mistake.message)

    async def _check_binding(self, spec: BindingSpec) -> None:
        """Reject what the cluster would reject, before anything has changed. That depends on its other bindings."""
        if not spec.trust_claims and any(is_editable(one.claim) for one in spec.all_conditions):
            present = [one for one in await self._client.admin.bindings.list() if one.provider == spec.provider]
            reject_editable_claims(spec.all_conditions, {each.claim for one in present for each in one.conditions})
