"""Connections survive a firewall's idle timeout, and those between members use BBR where the kernel allows it."""

import os
import re
import socket
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftfs.common.net.sockets import TCP_KEEPALIVE_S
from raftfs.testing.processes import raftfs_command
from tests.fault_injection.nemesis.network import NamespaceNetwork
from tests.support.clusters import wait_until
from tests.support.host_resources import skip_unsupported
from tests.system.downloads.site import MIB, NODES, Site
from tests.system.networks.machines import (
    doctor,
    drop_incoming,
    list_connections,
    network_findings,
    run_on,
    use_cubic,
)

WITHOUT_NET_ADMIN = ("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin")
SHORT_KEEPALIVE = re.compile(r"timer:\(keepalive,[\d.]*(sec|ms)?,")  # the default is 120min
LOGGED = "cannot use BBR congestion control"


def require_bbr() -> None:
    with socket.socket() as sock:
        try:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")
        except OSError as error:
            skip_unsupported(f"this kernel has no BBR: {error}")


def start_forwarders(site: Site) -> list[tuple[str, str]]:
    """Return a frontend and a follower, each with an open multiplexed connection and an HTTP one to the leader."""
    site.start_gateway("frontend", "n3")
    site.wait_ready("frontend", "n3")
    forwarders = [("frontend", "n3"), ("node", "n2")]
    for forwarder in forwarders:
        for size in (1, 1, 1, 2 * MIB):
            write_once(site, *forwarder, size)
    return forwarders


def write_once(site: Site, kind: str, machine: str, size: int) -> None:
    """Unlike the library, this does not hide a failure by retrying."""
    with site.connect(kind, machine) as connection:
        headers = {"Authorization": f"Bearer {site.credentials.root_token}"}
        connection.request("PUT", "/v1/files/file", bytes(size), headers)
        with connection.getresponse() as response:
            assert response.status < 300, (kind, response.read())


@pytest.mark.cluster
def test_all_connections_have_keepalive_and_only_those_of_members_use_bbr(site: Site) -> None:
    require_bbr()
    use_cubic(site)
    site.start(n2_program=[*WITHOUT_NET_ADMIN, *raftfs_command()])
    site.start_gateway("s3", "n3")
    site.wait_ready("s3", "n3")
    site.get("s3", "n3", "medium")
    start_forwarders(site)
    peer_ports = [f":{site.port('peer', node)} " for node in NODES]
    for machine in NODES:
        # While data is unacknowledged, ss shows the retransmission timer instead.
        probed = set[str]()

        def is_every_connection_probed(machine: str = machine, probed: set[str] = probed) -> bool:
            lines = {" ".join(line.split()[2:4]): line for line in list_connections(site, machine)}
            probed.update(ends for ends, line in lines.items() if SHORT_KEEPALIVE.search(line))
            return lines.keys() <= probed

        wait_until(f"keepalive on all connections of {machine}", is_every_connection_probed, 10)
        connections = list_connections(site, machine)
        of_members = [line for line in connections if any(port in line for port in peer_ports)]
        assert len(of_members) == 12  # three to each other member, and three from it
        assert [line for line in connections if " bbr " in line and is_remote(line)] == of_members
        assert LOGGED not in site.log_path("node", machine).read_text()


def is_remote(line: str) -> bool:
    local, remote = (end.rpartition(":")[0] for end in line.split()[2:4])
    return local != remote


@pytest.mark.deep
def test_missing_bbr_is_logged_once_and_is_a_note_only_with_distant_members(
    site: Site, network: NamespaceNetwork
) -> None:
    use_cubic(site, is_locked=True)
    site.start()
    assert not [note for note in doctor(site)["notes"] if "BBR" in note]

    network.toggle_added_latency("n3", 0.02, on=True)
    use_cubic(site, is_locked=True)
    site.kill("node", "n3")
    site.start_node("n3")
    site.wait_ready("node", "n3")
    report = doctor(site)
    assert [note.split()[0] for note in report["notes"] if LOGGED in note] == list(NODES)
    assert network_findings(report) == []
    assert site.log_path("node", "n1").read_text().count(LOGGED) == 1


@pytest.mark.deep
def test_first_forwarded_write_succeeds_after_a_firewalls_idle_timeout(site: Site) -> None:
    idle_s = TCP_KEEPALIVE_S + 5
    drop_incoming(site, "n1", "ct state invalid")
    settings = (f"nf_conntrack_tcp_timeout_established={idle_s}", "nf_conntrack_tcp_loose=0")
    run_on(site, "n1", "sysctl", "--write", *(f"net.netfilter.{setting}" for setting in settings))
    site.start()
    forwarders = start_forwarders(site)
    time.sleep(idle_s + 5)
    for forwarder in forwarders:
        for size in (1, 2 * MIB):
            write_once(site, *forwarder, size)


@pytest.mark.deep
def test_concurrent_uploads_finish_on_a_lossy_wan(site: Site, network: NamespaceNetwork) -> None:
    """With CUBIC between the members, most of them exceed boto3's default timeout."""
    require_bbr()
    for node in NODES:
        network.toggle_added_latency(node, 0.025, on=True)
    use_cubic(site)
    site.start()
    site.start_gateway("s3", "n1")
    site.wait_ready("s3", "n1")
    for node in NODES:
        drop_incoming(site, node, "numgen random mod 1000 < 5")
    s3 = site.s3("n1")

    def upload(number: int) -> None:
        s3.put_object(Bucket="bucket", Key=f"file{number}", Body=os.urandom(8 * MIB))

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(upload, range(8)))
    assert len(list(site.fs.list("/bucket"))) == 3 + 8
