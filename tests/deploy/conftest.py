"""Machines and networks for single tests."""

from __future__ import annotations

import pytest

from tests.deploy.harness.fleet import Fleet, remove_leftovers
from tests.deploy.machines import FRONTENDS, NODES


@pytest.fixture
def fleet():
    """Three nodes' machines and a frontend's, all off."""
    remove_leftovers()
    fleet = Fleet([*NODES, *FRONTENDS])
    yield fleet
    fleet.close()
