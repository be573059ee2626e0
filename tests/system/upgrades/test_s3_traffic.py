"""A rolling upgrade from release 0.4.0, while S3 clients use old and new gateways."""

import io
import os
from contextlib import suppress
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.errors import Unavailable, UnknownOutcome
from raftfs.testing import LocalCluster
from tests.support.clusters import NO_ELECTIONS, wait_until
from tests.support.http_requests import send
from tests.support.releases import extract_release
from tests.system.s3_linearizability.episode import PLAIN_BUCKET
from tests.system.s3_linearizability.gateways import Gateway, connections_of, run_gateways
from tests.system.s3_linearizability.traffic import Traffic

OLD_FORMAT = 7


@pytest.mark.deep
def test_s3_stays_consistent_during_a_rolling_upgrade(tmp_path: Path) -> None:
    old = extract_release(OLD_FORMAT, tmp_path / "old")
    cluster = LocalCluster(nodes=3, dir=tmp_path / "cluster", auth=True, **NO_ELECTIONS)
    try:
        for name in cluster.servers:
            cluster.start(name, wait=False, program=old.program)
        cluster.wait_ready()
        with run_gateways(cluster, OLD_FORMAT, old.program) as gateways:
            early, late = gateways
            with Traffic(connections_of(gateways), is_atomic=False) as traffic:
                _upgrade_gateway(early, traffic)
                traffic.wait_for_every_mix()
                _upgrade_cluster(cluster, traffic)
                _upgrade_gateway(late, traffic)
            traffic.verify_again()
            # The early gateway has run since format 7, and must have noticed the switch.
            with Traffic(connections_of(gateways)) as atomic_traffic:
                atomic_traffic.wait_for_every_mix()
        wait_until("equal states", lambda: len(_state_hashes(cluster)) == 1)
    finally:
        cluster.down()


@pytest.mark.deep
def test_new_gateways_work_through_an_old_frontend(tmp_path: Path) -> None:
    """The nodes have switched to the new format, but the frontend rejects its routes, and is the only way to them."""
    old = extract_release(OLD_FORMAT, tmp_path / "old")
    with LocalCluster(nodes=3, dir=tmp_path / "cluster", auth=True, **NO_ELECTIONS) as cluster:
        cluster.stop("frontend")
        cluster.start("frontend", program=old.program)
        with run_gateways(cluster, options=["--no-direct"]) as gateways:
            connections = connections_of(gateways)
            _check_large_objects_and_directory_keys(connections["user@remote"])
            with Traffic(connections, is_atomic=False) as traffic:
                traffic.wait_for_every_mix()


def _check_large_objects_and_directory_keys(s3) -> None:
    data = os.urandom(20_000_000)
    whole, parts, copy, directory = keys = [f"episodes/other/{name}" for name in ("a/1", "b/2", "c/3", "d/")]
    etag = s3.put_object(Bucket=PLAIN_BUCKET, Key=whole, Body=data[::-1])["ETag"]
    s3.put_object(Bucket=PLAIN_BUCKET, Key=whole, Body=data, IfMatch=etag)
    with pytest.raises(ClientError, match="PreconditionFailed"):
        s3.put_object(Bucket=PLAIN_BUCKET, Key=whole, Body=b"too late", IfMatch=etag)
    s3.upload_fileobj(io.BytesIO(data), PLAIN_BUCKET, parts)
    s3.copy_object(Bucket=PLAIN_BUCKET, Key=copy, CopySource=f"{PLAIN_BUCKET}/{whole}")
    s3.put_object(Bucket=PLAIN_BUCKET, Key=directory)

    assert [one["Key"] for one in s3.list_objects_v2(Bucket=PLAIN_BUCKET)["Contents"]] == keys
    for key in (whole, parts, copy):
        assert s3.get_object(Bucket=PLAIN_BUCKET, Key=key)["Body"].read() == data

    s3.delete_objects(Bucket=PLAIN_BUCKET, Delete={"Objects": [{"Key": key} for key in keys]})
    assert s3.list_objects_v2(Bucket=PLAIN_BUCKET, Delimiter="/")["KeyCount"] == 0


def _upgrade_gateway(gateway: Gateway, traffic: Traffic) -> None:
    gateway.stop()
    gateway.start()
    traffic.wait_until("the new gateway", gateway.is_ready)


def _upgrade_cluster(cluster: LocalCluster, traffic: Traffic) -> None:
    """Let both gateways use a new leader in the old format, with an old follower, and then in the new format."""
    last = cluster.leader()
    followers = [node for node in cluster.nodes if node != last]
    for node in followers:
        _upgrade_server(cluster, node)
    traffic.wait_until("a new leader", lambda: _try_transfer(cluster, followers[0]))
    traffic.wait_for_every_mix()
    with cluster.client() as fs:
        assert fs.admin.cluster.status().format == OLD_FORMAT
        _upgrade_server(cluster, last)
        traffic.wait_until("the new format", lambda: fs.admin.cluster.status().format == FORMAT_VERSION)
    traffic.wait_for_every_mix()
    _upgrade_server(cluster, "frontend")


def _upgrade_server(cluster: LocalCluster, name: str) -> None:
    cluster.stop(name)
    cluster.start(name)


def _try_transfer(cluster: LocalCluster, target: str) -> bool:
    with cluster.client() as fs, suppress(Unavailable, UnknownOutcome):
        fs.admin.cluster.transfer(target)
    return cluster.leader() == target


def _state_hashes(cluster: LocalCluster) -> set[str]:
    headers = {"Authorization": f"Bearer {cluster.token.read_text().strip()}"}
    return {send(url, "GET", "/v1/cluster", headers=headers).json["state_hash"] for url in cluster.node_urls.values()}
