"""Machines and networks for individual tests."""

import pytest

from tests.deploy.harness.fleet import Fleet, remove_leftovers
from tests.deploy.machines import FRONTENDS, NODES


@pytest.fixture
def fleet():
    """The machines of three nodes and one frontend, all powered off."""
    remove_leftovers()
    fleet = Fleet([*NODES, *FRONTENDS])
    yield fleet
    fleet.close()
