"""The limits on a mount's use of its machine."""

from dataclasses import dataclass

from raftfs import limits
from raftfs.errors import ConfigError


@dataclass(frozen=True)
class Budget:
    """Sizes in bytes; None is no limit. Raises ConfigError.

    - ``buffer_size``: the memory for unsaved writes, and the same again for the read cache.
    - ``temp_size``: the temporary files of deleted files that are still open, and the same again for cached names.
    - ``unsaved_size``: this mount point's local copies of unsaved files.
    - ``unsaved_total_size``: the local copies of all mounts that have one of these two limits.
    """

    buffer_size: int = limits.MOUNT_BUFFER_BYTES_DEFAULT
    temp_size: int | None = None
    unsaved_size: int | None = None
    unsaved_total_size: int | None = None

    def __post_init__(self) -> None:
        if self.buffer_size < limits.MOUNT_BUFFER_BYTES_MIN:
            raise ConfigError(f"buffer_size must be at least {limits.MOUNT_BUFFER_BYTES_MIN >> 20}M")

    @property
    def limits_unsaved_copies(self) -> bool:
        return self.unsaved_size is not None or self.unsaved_total_size is not None
