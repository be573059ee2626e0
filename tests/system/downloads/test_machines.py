"""Downloads on three machines, which are network namespaces. As in the playbooks, all gateways name all members."""

import io
import os
import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from tests.fault_injection.nemesis.machine import RunIdReservation, check_prerequisites, clean_up, run_program
from tests.fault_injection.nemesis.network import HUB, NamespaceNetwork
from tests.support.clusters import wait_until
from tests.system.downloads.site import GATEWAYS, MIB, NODES, Site

pytestmark = pytest.mark.deep
INNER_RANGE = f"bytes=1-{2 * MIB}"


@pytest.fixture
def network() -> Iterator[NamespaceNetwork]:
    check_prerequisites()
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
    with closing(Site(tmp_path, network)) as site:
        site.start()
        for kind in GATEWAYS:
            site.start_gateway(kind, "n2")
        wait_all_routed(site, "n2")
        yield site


def wait_all_routed(site: Site, source: str) -> None:
    for kind in GATEWAYS:
        site.wait_routed(kind, "n2", source)


def received_bytes(site: Site) -> int:
    """Return what the three machines have received from the network, including the clients' acknowledgements."""
    total = 0
    for machine in NODES:
        devices = Path(f"/proc/{site.processes['s3', machine].pid}/net/dev").read_text()
        total += int(devices.partition("eth0:")[2].split()[0])
    return total


def count_failures(site: Site, kind: str) -> int:
    return site.log_path(kind, "n2").read_text().count("downloads avoid")


def test_no_download_crosses_between_machines(site: Site) -> None:
    for machine, source in (("n1", "n1"), ("n3", "n3"), (HUB, "n1")):  # the hub has no member
        site.start_gateway("s3", machine)
        site.wait_routed("s3", machine, source)

    def download(machine: str) -> None:
        target = io.BytesIO()
        site.s3(machine).download_fileobj("bucket", "large", target)
        assert target.getvalue() == site.large

    for leader in ("n1", "n3"):
        site.fs.admin.cluster.transfer(leader)
        before = received_bytes(site)
        with site.expecting(n1=40, n2=120, n3=40), ThreadPoolExecutor(3) as pool:
            list(pool.map(download, NODES))
            for kind in GATEWAYS:
                assert site.get(kind, "n2", "large") == site.large
        assert received_bytes(site) - before < 0.02 * 200 * MIB


def test_lagging_member_knows_every_write_and_revocation(site: Site) -> None:
    tokens = site.fs.admin.tokens
    site.network.toggle_added_latency("n2", 0.15, on=True)
    for kind in GATEWAYS:
        data = os.urandom(1000) + site.large[: 2 * MIB]
        site.fs.write("/bucket/staged", data, ack="all")
        with site.expecting(n2=2):
            site.fs.copy("/bucket/staged", "/bucket/latest", replace=True)
            assert site.get(kind, "n2", "latest", Range=INNER_RANGE) == data[1 : 2 * MIB + 1]
    for name, end in (("revoked", tokens.revoke), ("rotated", lambda name: tokens.rotate(name, "another-secret"))):
        s3 = site.s3_as("n2", name, tokens.create(name, ["reader:/"], s3=True))
        with site.expecting(n2=2):
            s3.get_object(Bucket="bucket", Key="large", Range=INNER_RANGE)["Body"].read()
        end(name)
        with pytest.raises(ClientError, match=r"InvalidAccessKeyId|SignatureDoesNotMatch"):
            s3.get_object(Bucket="bucket", Key="large", Range=INNER_RANGE)


def test_local_reads_fall_back_to_the_local_member(site: Site) -> None:
    def senders(**headers: str) -> set[str]:
        with site.counting() as sent:
            assert site.get("s3", "n3", "large", Range=INNER_RANGE, **headers) == site.large[1 : 2 * MIB + 1]
        return set(sent)

    site.start_gateway("s3", "n3", f"--node-data-dir={site.folder / 'n3'}")
    site.wait_ready("s3", "n3")
    wait_until("the slow path to use n3", lambda: senders(Origin="https://example.org") == {"n3"}, 60)
    wait_until("a local read", lambda: not senders(), 60)
    time.sleep(11)  # the cached key expires
    assert senders() <= {"n3"}


def drop_peer_traffic(site: Site) -> None:
    """Isolate the node n2, but not the gateways on its machine."""
    ports = ", ".join(site.url("peer", node).rpartition(":")[2] for node in NODES)
    for end in ("sport", "dport"):
        rule = f"add rule inet nemesis input tcp {end} {{ {ports} }} drop"
        run_program(*site.network.nsenter_prefix("n2"), "nft", rule)


@pytest.mark.parametrize("fault", ["frozen", "partitioned"])
def test_unusable_member_delays_one_download_and_is_used_again_later(site: Site, fault: str) -> None:
    if fault == "frozen":
        site.processes["node", "n2"].send(signal.SIGSTOP)
    else:
        drop_peer_traffic(site)
    data = os.urandom(2 * MIB)
    site.fs.write("/bucket/medium", data)

    def download_repeatedly(kind: str) -> None:
        for _ in range(10):
            assert site.get(kind, "n2", "medium") == data

    with ThreadPoolExecutor(3) as pool:
        list(pool.map(download_repeatedly, GATEWAYS))
    assert max(count_failures(site, kind) for kind in GATEWAYS) == 1
    site.processes["node", "n2"].send(signal.SIGCONT)
    run_program(*site.network.nsenter_prefix("n2"), "nft", "flush chain inet nemesis input")
    wait_all_routed(site, "n2")


def test_member_is_killed_halfway_and_returns_without_chunks(site: Site) -> None:
    site.start_gateway("frontend", "n2")
    site.wait_routed("frontend", "n2", "n1")
    site.fs.copy("/bucket/large", "/bucket/changing")
    with ExitStack() as stack:
        responses = [stack.enter_context(site.open(kind, "n2", "changing")) for kind in (*GATEWAYS, "frontend")]
        site.fs.write("/bucket/changing", b"new")
        site.kill("node", "n2")
        for response in responses:
            assert response.read() == site.large
    site.start_node("n2")
    site.wait_ready("node", "n2")
    wait_all_routed(site, "n2")
    for chunk in (site.folder / "n2" / "chunks").glob("??/*"):
        chunk.unlink(missing_ok=True)
    assert site.get("s3", "n2", "large") == site.large
