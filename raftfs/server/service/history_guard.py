"""Keeps changes of directories from shortening the history of a path (docs/design/buckets.md#renames).

A renamed directory takes its history policies along, where they override what the new paths inherit, and a restored one
revives the policies that have ended. Stored logs depend on that, so the leader predicts what ``ChangeTracker`` will do,
and applies two rules:

- Nobody shortens the history of a path that has versions in this way. That takes a change of the policy itself.
- Whatever else may keep fewer versions than the policies promise requires the action ``delete-versions``.

The second rule must not depend on files, which can change between the check and the command.
"""

import bisect
from collections.abc import Iterable
from typing import Final, TypeAlias

from raftfs.common import buckets, paths
from raftfs.common.amounts import format_duration
from raftfs.common.wording import plural
from raftfs.errors import Forbidden
from raftfs.server.service.caller import Caller
from raftfs.server.service.command_order import operations_of
from raftfs.server.state import Reader, commands
from raftfs.server.state.commands import HistoryPolicy
from raftfs.server.state.queries.kept_paths import has_lasting_kept_rows, may_have_versions
from raftfs.server.state.reads.entries import stat_path
from raftfs.server.state.version_tables.history_policies import list_history_policies_in

_Outcomes: TypeAlias = frozenset[HistoryPolicy | None]
"""The policies that a path may have. None stands for no policy."""

_NO_POLICY: Final[_Outcomes] = frozenset({None})
_LASTING_MS: Final = 3_600_000  # far longer than a command waits to be applied
_SPLIT_ADVICE: Final = "Send these operations as separate requests"


def require_history_stays(command: commands.Command, caller: Caller, reader: Reader, now_ms: int) -> None:
    """Raise Forbidden if the command breaks one of the rules."""
    if isinstance(command, commands.Transaction) and (command.marker is not None or command.authors):
        return  # replication and restores repeat what another cluster has done
    check = _HistoryCheck(caller, reader, now_ms)
    for operation in operations_of(command):
        check.add(operation)


class _PolicyForecast:
    """The policies that may be in effect after the operations so far. It reads the stored ones on first use."""

    def __init__(self, reader: Reader) -> None:
        self._reader = reader
        self._is_loaded = False
        self._own: dict[str, _Outcomes] = {}
        self._sorted_paths: list[str] = []  # the keys of ``_own``
        self._ended: dict[str, HistoryPolicy] = {}

    def _load(self) -> None:
        if self._is_loaded:
            return
        self._is_loaded = True
        for stored in self._reader.run_query(list_history_policies_in, paths.ROOT):
            if stored.ended_ms is None:
                self.set_own(stored.path, frozenset({stored.policy}))
            else:
                self._ended[stored.path] = stored.policy

    def own(self, path: str) -> _Outcomes:
        self._load()
        return self._own.get(path, _NO_POLICY)

    def set_own(self, path: str, outcomes: _Outcomes) -> None:
        if path not in self._own:
            bisect.insort(self._sorted_paths, path)
        self._own[path] = outcomes

    def paths_in(self, top: str) -> list[str]:
        """Return the paths at and below ``top`` that may have a policy of their own."""
        if not self._is_loaded:
            return [one.path for one in self._reader.run_query(list_history_policies_in, top) if one.ended_ms is None]
        start = bisect.bisect_left(self._sorted_paths, f"{top}/")
        stop = bisect.bisect_left(self._sorted_paths, f"{top}0")  # "0" follows "/"
        below = self._sorted_paths[start:stop]
        return [top, *below] if top in self._own else below

    def in_effect(self, path: str) -> _Outcomes:
        """Return the policies that may apply to the files directly in a directory."""
        found = set[HistoryPolicy | None]()
        for directory in (path, *paths.ancestors(path)):
            own = self.own(directory)
            found |= own - _NO_POLICY
            if None not in own:
                return frozenset(found)
        return frozenset(found) | _NO_POLICY

    def of_deleted_bucket(self, path: str) -> HistoryPolicy | None:
        """Return the ended policy that retains a deleted bucket's versions at the path, unless another is nearer."""
        for directory in (path, *paths.ancestors(path)):
            if self.own(directory) != _NO_POLICY:
                break
            if directory in self._ended:
                return self._ended[directory]
        return None


class _HistoryCheck:
    """Checks the operations of one command, in order."""

    def __init__(self, caller: Caller, reader: Reader, now_ms: int) -> None:
        self._caller = caller
        self._reader = reader
        self._now_ms = now_ms
        self._policies = _PolicyForecast(reader)
        self._written_files = set[str]()
        self._vacated = set[str]()  # the paths from which a directory may have been moved or deleted
        self._unkept_moves: dict[str, str] = {}  # target → source, if the source keeps nothing of the moved files

    def add(self, operation: commands.Command) -> None:
        match operation:
            case commands.Rename() if operation.source != operation.target:
                self._check_change(operation.source)
                self._check_change(operation.target)
                self._check_vacating(operation.source)
                self._check_rename(operation.source, operation.target)
            case commands.Remove():
                self._check_change(operation.path)
                if operation.kind != "file":
                    self._check_vacating(operation.path)
            case commands.Undelete():
                self._check_change(operation.target or operation.path)
                self._check_undelete(operation.target or operation.path)
            case commands.Copy():
                self._check_change(operation.target)
            case commands.PatchFile():
                self.add(operation.file)
            case commands.CommitFile() | commands.Append():
                self._check_change(operation.path)
                if operation.path not in self._vacated:
                    self._written_files.add(operation.path)

    # Policies that arrive at a path or leave it

    def _check_rename(self, source: str, target: str) -> None:
        policies = self._policies
        moved = {path: target + path.removeprefix(source) for path in policies.paths_in(source)}
        if not moved:
            return
        # The state machine keeps the moved files at their old paths only under a policy above the directory.
        is_kept_at_source = None not in policies.in_effect(paths.split(source)[0])
        counterparts = {source + path.removeprefix(target): path for path in policies.paths_in(target)} | moved
        before = {path: policies.in_effect(path) for path in counterparts}
        # This updates the forecast, so ``before`` has to be taken first.
        self._check_arrivals({new: (old, policies.own(old)) for old, new in moved.items()})
        for path in moved:
            if not self._reader.run_query(has_lasting_kept_rows, path, self._now_ms + _LASTING_MS):
                policies.set_own(path, policies.own(path) | _NO_POLICY)

        advice = "Move the entries inside that directory instead, or ask an administrator"
        for path in moved:
            if _find_shortening(before[path], policies.in_effect(path)):
                self._require_permission(f"{path} would lose its history policy", path, advice)
        if is_kept_at_source:
            return
        for old, new in counterparts.items():
            if _find_shortening(before[old], policies.in_effect(new)):
                reason = f"files of {source} would come under a shorter history policy, and their paths would keep none"
                self._require_permission(reason, source, advice)
            if _find_shortening(before[old], _NO_POLICY):
                self._unkept_moves[target] = source

    def _check_undelete(self, target: str) -> None:
        ended = [one for one in self._reader.run_query(list_history_policies_in, target) if one.ended_ms is not None]
        if not ended:
            return
        if buckets.is_bucket_path(target) and self._policies.own(target) == _NO_POLICY:
            for stored in ended:  # a deleted bucket returns with the policies that it had
                self._policies.set_own(stored.path, self._policies.own(stored.path) | {stored.policy})
            return
        self._check_arrivals({one.path: (one.path, frozenset({one.policy, None})) for one in ended})

    def _check_arrivals(self, arrivals: dict[str, tuple[str, _Outcomes]]) -> None:
        """``arrivals``: for each path, where a policy comes from and what it may be. A path's own policy prevails."""
        policies = self._policies
        before = {path: policies.in_effect(path) for path in arrivals}
        inheriting = {path: policies.of_deleted_bucket(path) for path in arrivals if policies.own(path) == _NO_POLICY}
        for path, (_, arriving) in arrivals.items():
            if None in policies.own(path):
                policies.set_own(path, (policies.own(path) - _NO_POLICY) | arriving)

        for path, (origin, _) in arrivals.items():
            after = policies.in_effect(path)
            change = _find_shortening(before[path], after)
            if path in inheriting:
                loss = change or _find_shortening([inheriting[path]], after - before[path])
                if loss and self._reader.run_query(may_have_versions, path):
                    raise Forbidden(_describe_loss(origin, path, loss), outcome="not_applied")
            if change:
                reason = f"the history policy of {origin} would shorten the history of {path} {change}"
                self._require_permission(reason, path, "Copy the directory instead, or ask an administrator")

    # Transactions whose first operations end versions that the state machine then fails to keep

    def _check_vacating(self, path: str) -> None:
        """The last directory that leaves a path decides whether the state machine looks for files of the first."""
        if path not in self._vacated:
            self._vacated.add(path)
            return
        if path in self._written_files:
            return
        found = self._reader.run_query(stat_path, path)
        if found is not None and not found.is_directory:
            return
        for directory in (path, *self._policies.paths_in(path)):
            if _find_shortening(self._policies.in_effect(directory), _NO_POLICY):
                reason = f"the history policy may not keep the files of {path} if a transaction removes that path twice"
                self._require_permission(reason, path, _SPLIT_ADVICE)

    def _check_change(self, path: str) -> None:
        """No path keeps a file that has moved in this transaction and then ends, since its new one never showed it."""
        for target, source in self._unkept_moves.items():
            if paths.is_inside(path, target) or paths.is_inside(target, path):
                reason = f"the history policy may not keep files of {source} that a transaction moves and then changes"
                self._require_permission(reason, source, _SPLIT_ADVICE)

    def _require_permission(self, reason: str, path: str, advice: str) -> None:
        if not self._caller.has_role("delete-versions", path, is_directory=True):
            self._caller.require_role_because(reason, "delete-versions", path, advice)


def _find_shortening(before: Iterable[HistoryPolicy | None], after: _Outcomes) -> str:
    """Describe a change from ``before`` to ``after`` that keeps less, or return "" if there is none."""
    old_policies = sorted(before, key=repr)
    for new in sorted(after.difference(old_policies), key=repr):
        for old in old_policies:
            if not _keeps_as_much(new, old):
                return f"from {_describe(old)} to {_describe(new)}"
    return ""


def _keeps_as_much(new: HistoryPolicy | None, old: HistoryPolicy | None) -> bool:
    if old is None or not old.keeps_anything:
        return True
    if new is None:
        return False
    return _is_at_least(new.age_s, old.age_s) and _is_at_least(new.versions, old.versions)


def _is_at_least(limit: int | None, other: int | None) -> bool:
    return limit is None or (other is not None and limit >= other)


def _describe(policy: HistoryPolicy | None) -> str:
    if policy is None:
        return "no policy"
    versions = "all versions" if policy.versions is None else plural(policy.versions, "version")
    return versions if policy.age_s is None else f"{versions} for {format_duration(policy.age_s)}"


def _describe_loss(origin: str, path: str, change: str) -> str:
    if origin == path:
        return (
            f"restoring a directory would revive a deleted bucket's history policy for {path}, and shorten its history "
            f"{change}, which deletes versions permanently. First run `raftfs history-policy delete {path}`, as an "
            "administrator"
        )
    return (
        f"the history policy of {origin} would move to {path} and shorten its history {change}, which deletes versions "
        f"permanently. First give {path} a policy of its own, or remove that of {origin}, with `raftfs history-policy` "
        "as an administrator; or copy the directory, which leaves its policy behind"
    )
