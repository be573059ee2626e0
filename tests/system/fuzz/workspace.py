"""The oracle type and the scratch directory that fuzz targets share."""

import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

Check = Callable[[bytes], None]
"""An oracle: raises AssertionError if the parser misbehaves on the given bytes."""


@contextmanager
def in_memory_directory() -> Iterator[Path]:
    memory = "/dev/shm" if Path("/dev/shm").is_dir() else None
    with tempfile.TemporaryDirectory(dir=memory) as directory:
        yield Path(directory)
