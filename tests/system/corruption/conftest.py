"""Runs the tests of corruption on several file systems."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.corruption import corruptible_disk
from tests.system.corruption.disks import DEFAULT, Disk


@pytest.fixture(params=[DEFAULT, *(pytest.param(name, marks=pytest.mark.deep) for name in ("btrfs", "xfs"))])
def disk(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Disk]:
    disk = Disk(tmp_path / "disk", request.param)
    disk.directory.mkdir()
    if disk.file_system == DEFAULT:
        yield disk
        return
    with corruptible_disk(disk.directory, disk.file_system):
        yield disk
