"""Maps errors of the store to the ``errno`` that programs receive."""

import errno
import logging

from raftfs import errors

log = logging.getLogger(__name__)

_ERRNO_BY_ERROR: tuple[tuple[type[Exception], int], ...] = (
    (errors.LeaseLost, errno.EIO),
    (errors.UploadNotFound, errno.EIO),
    (errors.AlreadyExists, errno.EEXIST),
    (errors.NotFound, errno.ENOENT),
    (errors.IsADirectory, errno.EISDIR),
    (errors.NotADirectory, errno.ENOTDIR),
    (errors.DirectoryNotEmpty, errno.ENOTEMPTY),
    (errors.Unauthorized, errno.EACCES),
    (errors.Forbidden, errno.EACCES),
    (errors.ObjectLocked, errno.EPERM),
    (errors.ConfigError, errno.EACCES),  # a token or certificate that is no longer readable
    (errors.QuotaExceeded, errno.EDQUOT),
    (errors.StorageFull, errno.ENOSPC),
    (errors.TooLarge, errno.EFBIG),
    (errors.Pruned, errno.ESTALE),
    (errors.PreconditionFailed, errno.ESTALE),
    (errors.InvalidPath, errno.ENAMETOOLONG),
    (errors.InvalidRequest, errno.EINVAL),
    (errors.Diverged, errno.ESTALE),
    (errors.Conflict, errno.EINVAL),  # renaming a directory into itself
    (errors.DeadlineExceeded, errno.ETIMEDOUT),
    (errors.Unavailable, errno.EIO),
    (errors.UnknownOutcome, errno.EIO),
)


def errno_for(error: Exception) -> int:
    """Return the errno for an error, and log it if it concerns the cluster, the network or the local configuration."""
    for kind, code in _ERRNO_BY_ERROR:
        if isinstance(error, kind):
            if code in (errno.EIO, errno.ETIMEDOUT, errno.ENOSPC) or isinstance(error, errors.ConfigError):
                log.warning("%s", error)
            return code
    log.error("a request failed with an unexpected error; the file system call returns EIO", exc_info=error)
    return errno.EIO
