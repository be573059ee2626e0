"""The permissions that each command requires. An unlisted command requires an administrator.

What a command does to the settings of directories is checked by ``quota_guard`` and ``history_guard``.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import msgspec

from raftfs import limits
from raftfs.common import buckets, paths, permissions
from raftfs.common.lifecycle_rules import TAGS_KEY
from raftfs.common.net.tokens import HOLD_PREFIX
from raftfs.errors import Forbidden, UploadNotFound
from raftfs.server.service import required_actions
from raftfs.server.service.caller import Caller
from raftfs.server.service.required_actions import Need
from raftfs.server.service.visible_past import VisiblePast
from raftfs.server.state import Reader, commands
from raftfs.server.state.access.tokens import find_token, list_descendant_personal_keys, may_revoke_as_owner
from raftfs.server.state.chunks.uploads import load_upload
from raftfs.server.state.commands import Command, Grant, Token
from raftfs.server.state.files.snapshots import load_snapshots
from raftfs.server.state.files.standby import FORGET_ADVICE, read_only_reason
from raftfs.server.state.reads.access import read_share, read_shares_of_token
from raftfs.server.state.reads.locks import read_file_locks
from raftfs.server.state.reads.standby import is_standby_read_only, read_standby_marker

_Permission = tuple[Need, str] | tuple[Need, str, str]
"""The arguments of ``Caller.require_role``: a need, a path and, optionally, a label that hides the path in errors."""
UPLOAD_PATH_LABEL: Final = "at the upload's destination"


class CommandAuthorizer:
    """Checks a caller's commands before they enter the log. ``time_ms`` returns the cluster time."""

    def __init__(self, caller: Caller, reader: Reader, time_ms: Callable[[], int]) -> None:
        self._caller = caller
        self._reader = reader
        self._time_ms = time_ms

    def authorize(self, command: Command) -> None:
        """Raise Forbidden unless the caller may execute the command."""
        for needed in self._required_permissions(command):
            self._caller.require_role(*needed)

    def _required_permissions(self, command: Command) -> Iterator[_Permission]:
        match command:
            case commands.CommitFile() if command.imported is not None:
                yield "admin", paths.ROOT
            case commands.CommitFile() | commands.Append():
                is_public = isinstance(command, commands.CommitFile) and command.public
                yield required_actions.to_write(command.lock, is_public=is_public), command.path
                yield from self._permissions_for_parents(command.path, command.parents)
                if command.upload is not None:
                    yield from self._permissions_to_upload(command.upload)
                if isinstance(command, commands.CommitFile) and command.condition is not None:
                    yield required_actions.STAT, command.path  # the result reveals the file's ETag
            case commands.CommitChunk() | commands.CompleteMultipart():
                yield from self._required_permissions(command.file)
            case commands.CopyVersion():
                yield from self._required_permissions(command.file)
                yield required_actions.to_copy_from(command.source), command.source.path
            case commands.PatchFile():
                yield from self._required_permissions(command.file)
                for source in command.file.sources:
                    yield "get", source.path
            case commands.Remove():
                needed = required_actions.to_remove(command, self._reader)
                if command.kind == "directory":
                    yield from self._permissions_for_directory(needed, command.path)
                else:
                    yield needed, command.path
            case commands.MakeDirectory():
                yield from self._permissions_to_make_directory(command)
            case commands.SetMetadata():
                yield required_actions.to_set_metadata(command), command.path
            case commands.Rename() | commands.Copy() | commands.Undelete():
                yield from self._permissions_to_place_tree(command)
            case commands.UploadBegin():
                lock = None if command.plan is None else command.plan.lock
                yield required_actions.to_write(lock), command.path
                self._reject_standby_upload(command.path)
            case commands.UploadChunk() | commands.UploadCopy():
                yield from self._permissions_to_upload(command.upload)
            case commands.UploadAbort():
                yield from self._permissions_to_upload(command.upload, required_actions.ABORT_UPLOAD)
            case commands.Transaction() if command.authors or command.version_ids or command.revision_floor:
                yield "admin", paths.ROOT
                plain = msgspec.structs.replace(command, authors=[], version_ids=[], revision_floor=0)
                yield from self._required_permissions(plain)
            case commands.Transaction(conditions=[], operations=[], marker=None):
                yield from self._any_permission()  # it names no path, but still uses a log entry
            case commands.Transaction(marker=None):
                yield from self._permissions_for_transaction(command)
            case _:
                yield from self._permissions_for_versions_and_settings(command)

    def _permissions_for_transaction(self, command: commands.Transaction) -> Iterator[_Permission]:
        for condition in command.conditions:
            if condition.unchanged_since is None:
                yield required_actions.EXISTENCE, condition.path
            else:  # the result reveals when others write
                yield required_actions.STAT, condition.path
        created = None  # the preceding operation, if it makes a directory
        marks = dict[str, commands.SetMetadata]()  # by the paths of the new buckets
        for operation in command.operations:
            match operation:
                case commands.ConfigureBucket() if created and created.path == operation.path and not created.exist_ok:
                    yield required_actions.to_configure(operation.names, is_new_bucket=True), operation.path
                case commands.SetMetadata() if operation == marks.get(operation.path):
                    yield "create-bucket", operation.path
                case commands.SetMetadata() if created and created.path == operation.path:
                    needed = required_actions.to_set_metadata(operation)
                    yield from self._permissions_for_directory(needed, operation.path)
                case _:
                    yield from self._required_permissions(operation)
            created = operation if isinstance(operation, commands.MakeDirectory) else None
            if created and not created.exist_ok and buckets.is_bucket_path(created.path):
                marks[created.path] = commands.SetMetadata(created.path, {**buckets.CREATION_MARK})

    def _permissions_to_make_directory(self, command: commands.MakeDirectory) -> Iterator[_Permission]:
        if not buckets.is_bucket_path(command.path):
            yield from self._permissions_for_directory("put", command.path)
            yield from self._permissions_for_parents(command.path, command.parents)
        elif command.exist_ok and not required_actions.is_bucket_missing(command.path, self._reader):
            yield from self._permissions_for_directory(("put", "create-bucket"), command.path)
        else:
            yield "create-bucket", command.path

    def _permissions_for_parents(self, path: str, parents: bool) -> Iterator[_Permission]:
        """Yield the permission to create the path's bucket, if that is missing. It is checked at the path itself, since
        a writer of a subdirectory may create all of its parents."""
        if not parents or self._caller.has_role("create-bucket", path):
            return
        if required_actions.is_bucket_missing(paths.split(path)[0], self._reader):
            yield "create-bucket", path, f"because {buckets.bucket_of(path)} does not exist"

    def _permissions_to_place_tree(
        self, command: commands.Rename | commands.Copy | commands.Undelete
    ) -> Iterator[_Permission]:
        to_write = "put"
        if isinstance(command, commands.Rename):
            target = command.target
            yield required_actions.to_move_from(command.source), command.source
            if self._may_delete_versions_in(target):  # a moved version is still part of its old path's history
                yield "delete-versions", command.source
        elif isinstance(command, commands.Copy):
            target = command.target
            to_write = required_actions.to_write(command.lock, is_public=command.public)
            yield required_actions.READ_TREE, command.source
        else:
            target = command.target or command.path
            yield required_actions.READ_PAST_TREE, command.path
        yield required_actions.to_place_tree(target, to_write, replace=command.replace), target
        yield from self._permissions_for_parents(target, command.parents)

    def _permissions_for_versions_and_settings(self, command: Command) -> Iterator[_Permission]:
        match command:
            case commands.DeleteKeys(keys=[_, *_]):
                for key in command.keys:
                    yield from self._permissions_to_delete_key(key)
            case commands.PutDirectoryKey():
                yield from self._permissions_to_put_directory_key(command)
            case commands.Forget(as_replicator=False):
                yield "delete-versions", command.path
                self._reject_if_standby(command.path, FORGET_ADVICE)
            case commands.TagVersion():
                yield "tag", command.path
                self._reject_if_standby(command.path)
            # Whether a change of a version's lock also needs an administrator depends on that lock, so the state
            # machine decides that. The same holds for ``Forget.bypass_governance``.
            case commands.SetRetention():
                yield "set-retention", command.path
            case commands.SetLegalHold():
                yield "set-legal-hold", command.path
            case commands.ConfigureBucket():
                yield required_actions.to_configure(command.names), command.path
            case commands.ConfigureObjectLock() | commands.SetHistoryPolicy() | commands.PauseLifecycle():
                yield "admin", command.path
            case commands.SetLifecycle():
                yield "set-lifecycle", command.path
                # As for ``Forget``: rules also delete a standby's history.
                if not self._caller.has_role("admin", paths.ROOT):
                    self._reject_if_standby(command.path)
            case commands.SetQuota():
                yield "admin", paths.split(command.path)[0]
            case _:
                yield from self._permissions_outside_the_tree(command)

    def _permissions_to_delete_key(self, key: commands.KeyDeletion) -> Iterator[_Permission]:
        needs: list[Need] = ["delete" if key.version_id is None else "delete-versions"]
        if key.condition is not None and key.version_id is None:  # the result reveals the attributes
            needs.append(required_actions.STAT)
        for needed in needs:
            if key.is_directory:
                yield from self._permissions_for_directory(needed, key.path)
            else:
                yield needed, key.path
        if key.may_lift_quota:
            yield "admin", paths.split(key.path)[0]
        if key.version_id is not None:
            self._reject_if_standby(key.path, FORGET_ADVICE)

    def _permissions_to_put_directory_key(self, command: commands.PutDirectoryKey) -> Iterator[_Permission]:
        yield from self._permissions_for_directory("put,tag" if TAGS_KEY in command.metadata else "put", command.path)
        if command.condition is not None:
            yield from self._permissions_for_directory(required_actions.STAT, command.path)
        if command.public:
            yield required_actions.to_publish(lists=False), command.path

    def _permissions_outside_the_tree(self, command: Command) -> Iterator[_Permission]:
        """Yield the permissions for leases, file locks, shares, snapshots and tokens, and for all unlisted commands."""
        match command:
            case commands.LeaseAcquire() | commands.LeaseRenew() | commands.LeaseRelease():
                yield "lock", command.name
            case commands.SetFileLock():
                yield from self._permissions_to_lock(command)
            case commands.Delegate() | commands.ReturnDelegation():
                yield "lock", command.path
                yield "lock", command.lease.name
            case commands.ShareCreate():
                yield required_actions.to_publish(lists=command.lists and command.revision is None), command.path
            case commands.SetBucketPolicy(policy=None) | commands.SetPublic(public=False):
                yield required_actions.to_unpublish(command.path, self._reader), command.path
            case commands.SetBucketPolicy(policy=commands.BucketPolicy(writable=[_, *_] as writable)):
                yield required_actions.to_publish(lists=True), command.path
                yield ",".join(sorted({action for action, _ in writable})), command.path
            case commands.SetBucketPolicy() | commands.SetPublic():
                # The flag of a bucket's directory can be its ACL, which allows listing.
                yield required_actions.to_publish(lists=buckets.is_bucket_path(command.path)), command.path
            case commands.ShareRevoke():
                shared = self._reader.run_query(read_share, name=command.name)
                path = paths.ROOT if shared is None else shared.path
                yield required_actions.to_unpublish(path, self._reader), path, "at the shared path"
            case commands.SnapshotCreate() | commands.SnapshotDelete() if self._targets_backup_snapshot(command):
                yield "reader", paths.ROOT
            case commands.ReportReplicationLag() | commands.ReportBackup():
                yield "reader", paths.ROOT
            case commands.TokenCreate():
                yield from permissions_to_grant(command.grants)
                if command.replace and self._reader.run_query(find_token, name=command.name) is not None:
                    yield from self._permissions_to_revoke(commands.TokenRevoke(command.name))
            case commands.TokenRevoke():
                yield from self._permissions_to_revoke(command)
            case commands.CreateDependentKey() | commands.UpdateServiceAccount():
                pass  # the state machine checks the caller's relation to the parent
            case commands.CreatePersonalKey():
                pass  # the state machine requires a session that has the key's permissions
            case _:
                yield "admin", paths.ROOT

    def _permissions_to_lock(self, command: commands.SetFileLock) -> Iterator[_Permission]:
        """Yield the permissions to set a lock. A read lock or an unlock replaces the owner's write locks, so it needs
        the action ``lock`` if any exist. Since format 5, the state machine also protects read locks (``ownership``)."""
        yield required_actions.to_lock_file(command.kind), command.path
        yield "lock", command.lease.name
        if not self._caller.has_role("lock", command.path):
            locks = self._reader.run_query(read_file_locks, command.path, max(self._reader.clock_ms(), self._time_ms()))
            if any(one.is_write and one.token == command.lease.token for one in locks):
                yield "lock", command.path

    def _permissions_to_revoke(self, command: commands.TokenRevoke) -> Iterator[_Permission]:
        """Yield the permissions to revoke a token. If only its descendants or shares remain, permission to revoke
        some of them is enough, because the state machine revokes only those that the caller may revoke."""
        caller = self._caller
        found = self._reader.run_query(find_token, name=command.name)
        if found is not None and may_revoke_as_owner(caller.record, found):
            if caller.grants:
                yield from self._any_permission()
            else:  # a user without policies can have service accounts, too
                caller.record_path_for_audit(paths.ROOT)
            return
        if found is None and command.descendants:
            for grant in caller.grants:
                if caller.has_role("admin", grant.prefix):
                    yield "admin", grant.prefix
                    return
        if found is None and command.shares:
            for share in self._reader.run_query(read_shares_of_token, command.name):
                if self._caller.has_role("writer", share.path):
                    yield "writer", share.path
                    return
        yield from permissions_to_manage(found)

    def _targets_backup_snapshot(self, command: commands.SnapshotCreate | commands.SnapshotDelete) -> bool:
        """Return True if the command creates or deletes a backup's temporary snapshot, which any reader of the whole
        tree may do. Such a snapshot has a reserved name and lasts at most HOLD_S_MAX. A longer-lived snapshot with such
        a name was created by an administrator, and only an administrator may change it."""
        if not command.name.startswith(HOLD_PREFIX) or (
            isinstance(command, commands.SnapshotCreate) and command.locked
        ):
            return False
        longest_ms = limits.HOLD_S_MAX * 1000
        lasts_ms = command.expires_ms if isinstance(command, commands.SnapshotCreate) else 0
        existing = next((one for one in self._reader.run_query(load_snapshots) if one.name == command.name), None)
        if existing is not None:
            expires_at_ms = existing.expires_at_ms
            if expires_at_ms is None or expires_at_ms - self._time_ms() > longest_ms:
                return False
        return lasts_ms is not None and lasts_ms <= longest_ms

    def _permissions_to_upload(self, upload: int, needed: Need = "put") -> Iterator[_Permission]:
        """Yield the permission for the upload's destination, because an upload's id can be guessed."""
        found = self._reader.run_query(load_upload, upload)
        if found is not None:
            yield needed, found.path, UPLOAD_PATH_LABEL
            self._reject_standby_upload(found.path)
            with self._reader.transaction():
                if not VisiblePast(self._reader, needed, self._caller).includes_upload(found):
                    raise UploadNotFound("there is no such upload", outcome="not_applied")

    def _reject_standby_upload(self, path: str) -> None:
        """Raise Forbidden for an upload to a path that this cluster is a standby for, unless the caller could be the
        replicator. Otherwise another client could inject bytes into a file through the replicator's upload."""
        if not self._caller.has_role("admin", paths.ROOT):
            self._reject_if_standby(path)

    def _reject_if_standby(self, path: str, advice: str = "") -> None:
        """Raise Forbidden if the path is read-only because this cluster is a standby for it."""
        if not self._reader.run_query(is_standby_read_only):
            return
        if (stored := self._reader.run_query(read_standby_marker)) and (
            reason := read_only_reason(stored.marker, path)
        ):
            raise Forbidden(reason + advice, outcome="not_applied")

    def _permissions_for_directory(self, needed: Need, path: str) -> Iterator[_Permission]:
        """Yield the permission for a command that cannot affect a file at the path, unless the caller has it for a
        directory there; see ``permissions.BELOW``."""
        if self._caller.has_role(needed, path, is_directory=True):
            self._caller.record_path_for_audit(path)
        else:
            yield needed, path

    def _may_delete_versions_in(self, path: str) -> bool:
        """Return True if the caller can permanently delete versions anywhere at or below the path."""
        grants = [one for one in self._caller.grants if "delete-versions" in permissions.actions_of(one.role)]
        return any(permissions.reaches(grant, path) for grant in grants)

    def _any_permission(self) -> Iterator[_Permission]:
        """Yield a permission that the caller has if it has any grant."""
        if self._caller.grants:
            grant = self._caller.grants[0]
            yield from self._permissions_for_directory(grant.role, grant.prefix)
        else:
            yield "reader", paths.ROOT


def permissions_to_manage(token: Token | None) -> Iterator[tuple[str, str, str]]:
    """Yield the permissions to list, revoke or replace a row of the token table, for a caller that does not own it.

    The administrator of a subtree manages only what it could have created: ordinary tokens within its paths. Every
    other kind of row requires ``admin:/``, as on its own routes, however little it currently has access to."""
    if token is not None and not token.is_ordinary:
        yield "admin", paths.ROOT, "for the whole tree, because the name is not that of an ordinary token"
        return
    for role, path in permissions_to_grant([] if token is None else token.grants):
        yield role, path, "at every path that the token has access to"


def authorize_descendants(caller: Caller, ancestor: str, reader: Reader) -> None:
    """Raise Forbidden if revoking a token's descendants would include a row that the caller does not manage. The state
    machine spares users and service accounts, but not personal keys within the caller's paths."""
    for key in reader.run_query(list_descendant_personal_keys, ancestor):
        is_spared = not all(caller.has_role(*needed) for needed in permissions_to_grant(key.grants))
        if not is_spared and not may_revoke_as_owner(caller.record, key):
            caller.require_role("admin", paths.ROOT, "for the whole tree, because personal keys descend from the token")


def permissions_to_grant(grants: Sequence[Grant]) -> Iterator[tuple[str, str]]:
    """Yield the permissions to create a token: the admin role for every path that the token covers."""
    for grant in grants:
        yield "admin", grant.prefix
    if not grants:
        yield "admin", paths.ROOT
