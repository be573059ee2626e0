"""Three machines, which are network namespaces. The test itself is a fourth, on which no fault applies."""

from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from tests.fault_injection.nemesis.machine import CannotRun, RunIdReservation, check_prerequisites, clean_up
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.support.host_resources import skip_unsupported
from tests.system.downloads.site import NODES, Site


@pytest.fixture
def network() -> Iterator[NamespaceNetwork]:
    try:
        check_prerequisites()
    except CannotRun as reason:
        skip_unsupported(str(reason))
    with ExitStack() as stack:
        claim = RunIdReservation()
        stack.callback(clean_up, claim.run_id)
        stack.callback(claim.release)
        network = stack.enter_context(closing(NamespaceNetwork(claim.run_id, NODES)))
        network.up()
        stack.enter_context(network.enter_hub_namespace())
        yield network


@pytest.fixture
def site(tmp_path: Path, network: NamespaceNetwork) -> Iterator[Site]:
    """A cluster that the test starts, after it has prepared the network."""
    with closing(Site(tmp_path, network)) as site:
        yield site
