"""The key to which a node of ``raftfs serve`` encrypts the secrets in backups, unless its configuration names one."""

import logging
from pathlib import Path
from typing import Final

from raftfs.common import encryption
from raftfs.common.disk import fsync
from raftfs.config import NodeConfig

log = logging.getLogger("raftfs.serve")

_PRIVATE_KEY_FILE: Final = "backup.key"
_PUBLIC_KEY_FILE: Final = "backup.pub"


def with_backup_key(config: NodeConfig, directory: Path) -> NodeConfig:
    """Create the key on the first start. Later ones need only the public key. Raises InvalidRequest, OSError."""
    if config.backup_recipients:
        return config
    private = directory / _PRIVATE_KEY_FILE
    public = directory / _PUBLIC_KEY_FILE
    if not public.exists():
        if not private.exists():
            unfinished = private.with_suffix(".new")  # a crash must not leave an empty key
            unfinished.unlink(missing_ok=True)
            encryption.create_identity_file(unfinished)
            unfinished.rename(private)
            fsync.sync_directory(directory)
        fsync.write_durably(public, f"{encryption.Identities(private).recipients[0]}\n".encode())
    if private.exists():
        log.warning(
            "move %s to a safe place away from this machine: without it, the tokens and S3 keys in backups cannot be "
            "restored",
            private,
        )
    return config.model_copy(update={"backup_recipients": [encryption.check_recipient(public.read_text())]})
