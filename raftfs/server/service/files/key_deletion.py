"""Turns a request to delete S3 keys into one ``DeleteKeys`` command. Each key is authorized by itself."""

from collections.abc import Sequence
from itertools import islice
from typing import Final, NamedTuple

from msgspec.structs import replace

from raftfs import limits
from raftfs.common import paths
from raftfs.common.buckets import NULL_ID
from raftfs.errors import Forbidden, RaftfsError
from raftfs.server.service.bucket_cache import BucketCache
from raftfs.server.service.caller import current_caller
from raftfs.server.service.files.former_bucket_guard import confine_to_present_bucket
from raftfs.server.service.options import WriteOptions
from raftfs.server.service.proposals import REJECTION_ERRORS, Proposer, request_fingerprint
from raftfs.server.service.workers import ListThread
from raftfs.server.state.commands import DeleteKeys, Forget, KeyDeletion, Result
from raftfs.server.state.keys.deletion import group_versions, names_file_version
from raftfs.server.state.queries.history_gaps import find_history_gaps
from raftfs.server.state.reads.connection import ReadConnection

DELETED_VERSIONED_KEYS_MAX: Final = 125  # per command; each takes about ten times as long as a key without versions


class KeyOutcome(NamedTuple):
    """``version_id``: of the delete marker that was created, or of the version or marker that the request named.
    ``revision``: that of the store after a successful deletion."""

    error: RaftfsError | None
    version_id: str = ""
    is_delete_marker: bool = False
    revision: int | None = None


class KeyDeletions:
    def __init__(self, proposer: Proposer, buckets: BucketCache, thread: ListThread) -> None:
        self._proposer = proposer
        self._buckets = buckets
        self._thread = thread

    async def delete(self, requested: DeleteKeys, write: WriteOptions) -> list[KeyOutcome]:
        """Return the outcomes of the leading keys that fit into one command, at least one."""
        proposer = self._proposer
        proposer.require_write_can_be_acked(write)
        if proposer.caught_up_term is None:  # it may lack a grant, or a bucket's versioning
            await proposer.read_barrier_as_leader(write)
        keys = [self._interpret(key) for key in requested.keys]
        denials = [self._find_denial(key) for key in keys]
        allowed = [number for number, denial in enumerate(denials) if denial is None]
        if not allowed:
            await proposer.read_barrier_as_leader(write)  # no commit confirms that the grants are current
            return [KeyOutcome(denial) for denial in denials]

        # A retry gets the stored results only if they belong to the same keys.
        request_hash = request_fingerprint(replace(requested, keys=[requested.keys[number] for number in allowed]))
        leading = await self._leading_keys([keys[number] for number in allowed])
        command = replace(requested, keys=await self._with_histories(leading, write))
        result = await proposer.propose(command, timeout_s=write.timeout_s, key=write.key, request_hash=request_hash)
        applied = iter(outcomes_of(result))
        outcomes = []
        for denial in denials:
            outcome = next(applied, None) if denial is None else KeyOutcome(denial)
            if outcome is None:
                break
            outcomes.append(outcome)
        return outcomes

    def _interpret(self, key: KeyDeletion) -> KeyDeletion:
        """The ID null names the current object if that can have no versions, which changes the required action."""
        if key.is_directory:
            version_id = None if key.version_id == NULL_ID else key.version_id
            is_administrator = current_caller().has_role("admin", paths.split(key.path)[0])
            return replace(key, version_id=version_id, may_lift_quota=is_administrator)
        if key.version_id == NULL_ID and self._buckets.state_of(key.path).versioning.status is None:
            return replace(key, version_id=None, if_unversioned=True)
        return key

    def _find_denial(self, key: KeyDeletion) -> Forbidden | None:
        try:
            self._proposer.access.authorize(DeleteKeys([key]))
        except Forbidden as denial:
            return denial
        return None

    async def _leading_keys(self, keys: list[KeyDeletion]) -> list[KeyDeletion]:
        """Return as many keys as can be loaded well within a request's deadline, and applied without a long pause."""
        if len(keys) <= limits.DELETED_COLD_KEYS_MAX:
            return keys
        if await self._proposer.is_cold():
            count = limits.DELETED_COLD_KEYS_MAX
        elif self._buckets.state_of(keys[0].path).versioning.status is not None:
            count = DELETED_VERSIONED_KEYS_MAX
        else:
            return keys
        return [key for group in islice(group_versions(keys), count) for key in group]

    async def _with_histories(self, keys: Sequence[KeyDeletion], write: WriteOptions) -> list[KeyDeletion]:
        """Prepare the deletions of versions as for a ``Forget``. Omit the last keys if their gaps would not fit."""
        groups = [*group_versions(keys)]
        requested = [_forget_command(group) for group in groups if names_file_version(group[0])]
        if not requested:
            return [*keys]
        confined = await confine_to_present_bucket(requested, write, self._proposer, self._thread)
        return await self._thread.call_repeatable(lambda reader: reader.run_query(_prepare_keys, groups, confined))


def _forget_command(versions: Sequence[KeyDeletion]) -> Forget:
    return Forget(versions[0].path, [], version_ids=[key.version_id for key in versions if key.version_id])


def _prepare_keys(
    db: ReadConnection, groups: Sequence[list[KeyDeletion]], confined: Sequence[Forget]
) -> list[KeyDeletion]:
    """``confined`` has a command for each group of versions."""
    commands = iter(confined)
    prepared = list[KeyDeletion]()
    gaps_left = limits.HISTORY_GAPS_MAX
    for group in groups:
        if not names_file_version(group[0]):
            prepared += group
            continue
        command = next(commands)
        own_ids = set(command.version_ids)
        first, *others = [key if key.version_id in own_ids else replace(key, version_id="") for key in group]
        gaps = find_history_gaps(db, command)
        prepared += [replace(first, gaps=gaps), *others]
        gaps_left -= len(gaps)
        if gaps_left <= 0:
            break
    return prepared


def outcomes_of(result: Result) -> list[KeyOutcome]:
    outcomes = []
    for done, detail in zip(result.operations, result.details, strict=True):
        is_delete_marker = bool(done.version_id) and not done.inode
        error_type = REJECTION_ERRORS.get(done.code)
        if error_type is None:
            outcomes.append(KeyOutcome(None, done.version_id, is_delete_marker, result.revision))
        else:
            outcomes.append(KeyOutcome(error_type(detail, outcome="not_applied"), done.version_id, is_delete_marker))
    return outcomes
