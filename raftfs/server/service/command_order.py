"""Makes the leader's check of a command hold until the command is applied (docs/design/security.md).

Some checks read settings or tokens from the leader's state, which lacks the commands that are still on their way
through the log. Such a check therefore waits for the earlier commands that may change what it reads, and later ones
wait until the checked command has its place in the log. Commands on unrelated paths or tokens, and all writes of files,
never wait.
"""

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Final, NamedTuple

from raftfs import limits
from raftfs.common import buckets, paths
from raftfs.errors import RaftfsError, Unavailable
from raftfs.server.service.context import ConsensusPort
from raftfs.server.state import Reader
from raftfs.server.state import commands as c
from raftfs.server.state.keys.deletion import tree_removal
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.history_policies import list_history_policies_in

_ALL_TOKENS: Final = "tokens"
_EMPTY_COMMAND: Final = c.encode(c.Envelope(c.Transaction([], []), time_ms=0))


class Scope(NamedTuple):
    """The subtrees or tokens that a command's check reads, or whose settings the command changes. ``covered`` has the
    ``tops`` and everything that contains one of them."""

    tops: frozenset[str]
    covered: frozenset[str]

    def overlaps(self, other: Scope) -> bool:
        return not (self.tops.isdisjoint(other.covered) and self.covered.isdisjoint(other.tops))


def scope_of(command: c.Command) -> Scope | None:
    """Return None for a command that needs no ordering."""
    match command:
        case c.CommitFile() | c.CommitChunk():
            return None
        case c.TokenRevoke(descendants=True):
            return Scope(frozenset({_ALL_TOKENS}), frozenset({_ALL_TOKENS}))
        case c.TokenRevoke() | c.TokenCreate() | c.SetUser() | c.CreateDependentKey() | c.CreatePersonalKey():
            return _token_scope(command.name)
        case c.ImportToken():
            return _token_scope(command.token.name)
    tops = frozenset(path for operation in operations_of(command) for path in _paths_with_settings(operation))
    if not tops:
        return None
    return Scope(tops, tops.union(*map(paths.ancestors, tops)))


def operations_of(command: c.Command) -> Iterable[c.Command]:
    if isinstance(command, c.DeleteKeys):  # for its other steps, the state machine protects the settings
        return [tree_removal(key) for key in command.keys if key.recursive]
    return command.operations if isinstance(command, c.Transaction) else (command,)


def _token_scope(name: str) -> Scope:
    token = f"token {name}"
    return Scope(frozenset({token}), frozenset({token, _ALL_TOKENS}))


def _paths_with_settings(operation: c.Command) -> Iterable[str]:
    match operation:
        case c.Rename():
            return operation.source, operation.target
        case c.Copy() if operation.replace or buckets.is_bucket_path(operation.target):
            return (operation.target,)
        case c.Undelete():
            return (operation.target or operation.path,)
        case c.Remove() if operation.kind != "file":
            return (operation.path,)
        case c.SetMetadata() if not buckets.RESERVED_KEYS.isdisjoint(operation.metadata):  # it may enable versioning
            return (operation.path,)
        case c.SetQuota() | c.SetHistoryPolicy() | c.ImportHistoryPolicy():
            return (operation.path,)
        case c.ConfigureBucket() | c.ConfigureObjectLock() | c.SetLifecycle() | c.ImportLifecycle():
            return (operation.path,)
        case c.ImportQuota():
            return (operation.quota.path,)
    return ()


def may_change_settings(command: c.Command, reader: Reader) -> bool:
    """Return False if a command with a scope cannot add, move or end anything that a later check would have to see."""
    if isinstance(command, c.Transaction):
        return any(may_change_settings(one, reader) for one in command.operations if _paths_with_settings(one))
    if isinstance(command, c.Rename):
        source = reader.run_query(stat_path, command.source)
        return (source is not None and source.is_directory) or bool(
            reader.run_query(list_history_policies_in, command.source)
        )
    if isinstance(command, c.Remove):
        return buckets.is_bucket_path(command.path)
    if isinstance(command, c.Copy):
        return buckets.is_bucket_path(command.target)
    return True


class Turn:
    """A command's place in the order. It lasts until the command can no longer affect a later one's check."""

    def __init__(self, scope: Scope) -> None:
        self.scope = scope
        self.ended = asyncio.Event()


class CommandOrder:
    """The turns of the commands that this node is proposing. Overlapping ones follow each other, oldest first."""

    def __init__(self, consensus: ConsensusPort) -> None:
        self._consensus = consensus
        self._turns: list[Turn] = []  # oldest first; one for each request in progress, at most
        self._caught_up_term: int | None = None  # the last term in which the earlier leaders' entries were applied
        self._unknown_outcomes = 0  # counts the commands whose turns ended while they might still be applied
        self._resolved_outcomes = 0  # how many of them are known to be applied or lost

    def begin(self, scope: Scope) -> Turn:
        turn = Turn(scope)
        self._turns.append(turn)
        return turn

    def end(self, turn: Turn) -> None:
        """Let the next commands proceed, once the current task awaits something. Idempotent."""
        if not turn.ended.is_set():
            self._turns.remove(turn)
            turn.ended.set()

    @contextmanager
    def noting_unknown_outcome(self, turn: Turn) -> Iterator[None]:
        """Wrap the proposal of a command. If that times out or is cancelled, the command may still be applied."""
        try:
            yield
        except BaseException as error:
            is_decided = isinstance(error, RaftfsError) and error.outcome == "not_applied"
            if not (is_decided or turn.ended.is_set()):
                self._unknown_outcomes += 1
            raise

    async def wait(self, turn: Turn, timeout_s: float) -> int:
        """Wait until the leader's state has every earlier change in the turn's scope. Return the term for which that
        holds. Every error has the outcome not_applied."""
        for earlier in self._turns[: self._turns.index(turn)]:
            if earlier.scope.overlaps(turn.scope):
                await earlier.ended.wait()
        term = self._consensus.term
        try:
            await self._catch_up(term, timeout_s)
        except RaftfsError as error:
            if error.outcome == "not_applied":
                raise
            detail = f"the write was not proposed, because the leader could not commit earlier ones: {error.detail}"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=limits.FAILOVER_S) from None
        return term

    async def _catch_up(self, term: int, timeout_s: float) -> None:
        """Apply the commands that no turn stands for: those of earlier leaders, and those with an unknown outcome."""
        if self._caught_up_term != term:
            await self._consensus.barrier(timeout_s=timeout_s)
            self._caught_up_term = term
        unknown_outcomes = self._unknown_outcomes
        if self._resolved_outcomes < unknown_outcomes:
            # A barrier would not wait for uncommitted entries, but a later entry does.
            await self._consensus.propose(_EMPTY_COMMAND, timeout_s=timeout_s)
            self._resolved_outcomes = max(self._resolved_outcomes, unknown_outcomes)

    def require_same_term(self, term: int) -> None:
        if self._consensus.term != term:
            detail = "the leader changed while the request was being checked"
            raise Unavailable(detail, outcome="not_applied", retry_after_s=limits.FAILOVER_S)
