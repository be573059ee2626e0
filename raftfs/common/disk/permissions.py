"""Messages for missing permissions in a data directory. Such an error says nothing about the data: it usually means
that a command once ran as root, and left files that the service user cannot open."""

import os
import pwd
from contextlib import suppress
from pathlib import Path


def describe_user(uid: int) -> str:
    """Return a user's name, or the ID if it has none, as is common in containers."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return str(uid)


def describe_permission_error(error: PermissionError, data_dir: Path) -> str:
    """Return the cause of an error on a file in ``data_dir``, and its remedy."""
    me = describe_user(os.geteuid())
    path = Path(error.filename or data_dir)
    cause = f"{path} cannot be accessed by user {me} ({error.strerror})"
    trees = str(data_dir)
    if os.path.islink(data_dir / "chunks"):  # which neither command follows
        trees += f" {data_dir}/chunks/"
    remedy = f"chown -R {me} {trees} && chmod -R u+rwX {trees}"
    owner_uid = _nearest_owner_uid(path)
    if owner_uid == os.geteuid():
        return f"{cause}. This is not corruption. Stop the node, and run: {remedy}"
    owner = describe_user(owner_uid)
    return (
        f"{cause}, because it belongs to {owner}. This is not corruption. Run raftfs as the node's user. If that is "
        f"{me}, stop the node, and run as root: {remedy}"
    )


def _nearest_owner_uid(path: Path) -> int:
    """Return the owner of a file, or of the directory that prevents finding or creating it."""
    for candidate in (path, *path.parents):
        with suppress(OSError):
            return candidate.stat().st_uid
    return os.geteuid()
