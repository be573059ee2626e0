"""Checks that a file expires only under the rule in effect, at the revision that was nominated, and when it is old."""

from raftfs.common import paths
from raftfs.server.state.commands import Code, CommitFile, Envelope, Expire, Result, SetClock, SetLifecycle, SourceFile
from raftfs.server.state.lifecycle_records import LifecycleRule
from tests.fault_injection.checkers.invariants import Violation


class ExpiryChecker:
    """Follows the rule of one directory, given every command of the log in order."""

    def __init__(self) -> None:
        self._rules, self._version, self._now_ms = list[LifecycleRule](), 0, 0
        self._written: dict[int, tuple[str, int]] = {}  # revision → (path, time)

    def check_command(self, envelope: Envelope, result: Result) -> None:
        self._now_ms = max(self._now_ms, envelope.time_ms)
        if result.replayed or result.code >= Code.NOT_FOUND:
            return
        match envelope.command:
            case SetClock(time_ms=time_ms):
                self._now_ms = min(self._now_ms, time_ms)
                self._written = {at: (path, min(ms, time_ms)) for at, (path, ms) in self._written.items()}
            case CommitFile(path=path):
                self._written[result.revision] = path, self._now_ms
            case SetLifecycle(rules=rules) if rules != self._rules:
                self._rules, self._version = rules, self._version + 1
            case Expire() as command:
                for removed in result.operations:
                    self._check_removal(command, removed.revision)

    def _check_removal(self, command: Expire, revision: int) -> None:
        (rule,), (path, written_ms) = self._rules, self._written[revision]
        for is_right, problem in (
            (command.version == self._version, "by a rule that had been replaced"),
            (SourceFile(path, revision) in command.files, "although it had been rewritten"),
            (paths.relative_to(path, command.path).startswith(rule.prefix), "outside the rule's prefix"),
            (self._now_ms - written_ms >= (rule.expire_s or 0) * 1000, "before its age"),
        ):
            if not is_right:
                raise Violation("lifecycle rules", f"{path} expired {problem}")
