from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.server.state.driver import CheckedDriver, Driver


@pytest.fixture
def driver(tmp_path: Path) -> Iterator[Driver]:
    with Driver(tmp_path / "state.db") as driver:
        yield driver


@pytest.fixture
def checked_driver(tmp_path: Path) -> Iterator[Driver]:
    with CheckedDriver(tmp_path / "state.db") as driver:
        yield driver
