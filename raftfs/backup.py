"""The public names for creating, verifying and restoring backups. ``raftfs.copying.backup`` implements them."""

from raftfs.copying.backup import *  # noqa: F403
from raftfs.copying.backup import __all__ as __all__
