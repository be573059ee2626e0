"""Shared by all tests: in which stage each one runs (docs/design/testing.md), and a place for what clients keep."""

from __future__ import annotations

import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import settings

HERE = Path(__file__).parent
CLUSTER_FOLDERS = tuple(HERE / name for name in ("dashboard", "fsspec", "mount"))
CLUSTER_FOLDERS += tuple(
    HERE / "system" / name for name in ("corruption", "faults", "install", "operations", "upgrades")
)

# The same examples in every run: one that nobody has seen may find something old on a day when something else is to be
# judged. `--hypothesis-profile search` draws others.
settings.register_profile("fixed", derandomize=True, deadline=None)  # a busy machine is slow, and not wrong
settings.register_profile("search", derandomize=False, deadline=None)
settings.load_profile("fixed")

# nohup, and shells for what runs in the background, have these ignored, and all processes would inherit that.
signal.signal(signal.SIGHUP, signal.SIG_DFL)
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)


@pytest.fixture(autouse=True, scope="session")
def state_of_clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Clients in tests remember their uploads in another place than the user's own clients."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    items.sort(
        key=lambda item: item.path.name != "system/smoke/test_end_to_end.py"
    )  # it takes longest, so it begins first
    for item in items:
        if any(folder in item.path.parents for folder in CLUSTER_FOLDERS):
            item.add_marker(pytest.mark.cluster)
