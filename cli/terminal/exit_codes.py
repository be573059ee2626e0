"""The exit codes of the ``raftfs`` command, which are documented in ``docs/reference/cli.md``."""

from typing import Final

from raftfs import errors
from raftfs.common.disk.fsync import FSYNC_FAILED_EXIT

OK: Final = 0
FAILURE: Final = 1
USAGE: Final = 2
NOT_FOUND: Final = 3
CONFLICT: Final = 4
UNAVAILABLE: Final = 5
UNKNOWN_OUTCOME: Final = 6
DENIED: Final = 7
INCOMPATIBLE_FORMAT: Final = 8
CORRUPT_DATA: Final = 9
FSYNC_FAILED: Final = FSYNC_FAILED_EXIT
INTERRUPTED: Final = 130
BROKEN_PIPE: Final = 141

NO_RESTART_CODES: Final = (USAGE, INCOMPATIBLE_FORMAT, CORRUPT_DATA, FSYNC_FAILED)
"""For systemd's ``RestartPreventExitStatus=``: a restarted server would fail in the same way, or could lose data."""

_ERRORS_BY_CODE: Final[dict[int, tuple[type[Exception], ...]]] = {
    UNKNOWN_OUTCOME: (errors.UnknownOutcome,),
    NOT_FOUND: (FileNotFoundError, errors.Pruned),  # errors.NotFound is a FileNotFoundError, too
    CONFLICT: (
        errors.PreconditionFailed,
        errors.AlreadyExists,
        errors.NotADirectory,
        errors.IsADirectory,
        errors.DirectoryNotEmpty,
        errors.Conflict,
        errors.KeyReused,
        errors.UpgradeUnfinished,
    ),
    UNAVAILABLE: (errors.Unavailable, errors.DeadlineExceeded),
    DENIED: (errors.Unauthorized, errors.Forbidden, errors.ObjectLocked),
    USAGE: (errors.InvalidRequest, errors.ConfigError),
    INCOMPATIBLE_FORMAT: (errors.DataTooNew, errors.DataTooOld),
    CORRUPT_DATA: (errors.CorruptData,),
}


def for_error(error: Exception) -> int:
    if getattr(error, "outcome", None) == "unknown":
        return UNKNOWN_OUTCOME
    return next((code for code, kinds in _ERRORS_BY_CODE.items() if isinstance(error, kinds)), FAILURE)
