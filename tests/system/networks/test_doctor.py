"""``raftfs doctor`` distinguishes a path that drops full-sized packets from a slow one."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.system.downloads.site import MIB, NODES, Site
from tests.system.networks.machines import doctor, drop_incoming, network_findings


def drop_large_packets(site: Site, *machines: str) -> None:
    for machine in machines:
        drop_incoming(site, machine, "meta length > 1400")


@pytest.mark.cluster
def test_black_hole_between_all_members_is_critical(site: Site) -> None:
    site.start()
    drop_large_packets(site, *NODES)
    critical = [finding for finding in network_findings(doctor(site)) if finding["severity"] == "critical"]
    assert [finding["about"] for finding in critical] == ["upload"]
    assert "MTU" in critical[0]["do"]


@pytest.mark.deep
@pytest.mark.parametrize("endpoint", ["n1", "n3"])
def test_black_hole_of_one_member_is_a_warning(site: Site, endpoint: str) -> None:
    site.start()
    drop_large_packets(site, "n3")
    drop_incoming(site, "n1", f"ip saddr {site.network.addresses['n3']} meta length > 1400")
    report = doctor(site, endpoint, "n2")
    findings = network_findings(report)
    assert {(finding["severity"], finding["where"]) for finding in findings} == {("warning", "n3")}
    assert all("MTU" in finding["do"] for finding in findings)
    assert report["transfers"]["served_by"] == ["n1", "n2"]


@pytest.mark.deep
@pytest.mark.parametrize(("machines", "where"), [(["n3"], "n3"), (["n2", "n3"], "cluster")])
def test_slow_links_are_a_warning(site: Site, network: NamespaceNetwork, machines: list[str], where: str) -> None:
    site.start()
    for machine in machines:
        network.toggle_bandwidth_limit(machine, 1000, on=True)
    findings = network_findings(doctor(site))
    assert [(one["severity"], one["about"], one["where"]) for one in findings] == [("warning", "slow", where)]


@pytest.mark.deep
def test_busy_cluster_has_no_findings(site: Site, network: NamespaceNetwork) -> None:
    site.start()
    for machine in NODES:
        network.toggle_bandwidth_limit(machine, 100_000, on=True)
    is_finished = threading.Event()

    def keep_writing(size: int) -> None:
        while not is_finished.is_set():
            site.fs.write(f"/file{size}", os.urandom(size))

    with ThreadPoolExecutor() as pool:
        writers = [pool.submit(keep_writing, size) for size in (1000, 100_000, 4 * MIB, 8 * MIB)]
        try:
            report = doctor(site)
        finally:
            is_finished.set()
    for writer in writers:
        writer.result()
    assert network_findings(report) == []
    assert report["transfers"] == {"served_by": list(NODES), "not_checked": []}
