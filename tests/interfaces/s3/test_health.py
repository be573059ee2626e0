"""The S3 gateway's health checks reflect the state of the cluster."""

from typing import Any

import pytest
import urllib3

from raftfs import LocalCluster
from tests.interfaces.s3.conftest import Endpoint
from tests.support.polling import wait_for

LIVENESS = ("/livez", "/minio/health/live")
READINESS = ("/readyz", "/minio/health/ready", "/minio/health/cluster", "/minio/health/cluster/read")


@pytest.mark.cluster
def test_readiness_needs_a_quorum() -> None:
    with LocalCluster(nodes=3, s3=True) as cluster:

        def statuses(paths: tuple[str, ...], method: str = "GET") -> set[int]:
            url = cluster.s3_environment["AWS_ENDPOINT_URL"]
            return {urllib3.request(method, url + path, retries=False).status for path in paths}

        wait_for(lambda: statuses(LIVENESS + READINESS) == statuses(LIVENESS + READINESS, "HEAD") == {200})
        lost = list(cluster.nodes)[:2]
        for name in lost:
            cluster.kill(name)
        wait_for(lambda: statuses(READINESS) == {503})
        assert statuses(LIVENESS) == {200}
        cluster.start(lost[0])
        wait_for(lambda: statuses(READINESS) == {200})


def test_objects_at_health_check_paths_stay_readable(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.create_bucket(Bucket="minio")
    s3.put_object(Bucket="minio", Key="health/live", Body=b"signed")
    assert s3.get_object(Bucket="minio", Key="health/live")["Body"].read() == b"signed"
    s3.put_object(Bucket=bucket, Key="minio/health/live", Body=b"hosted", ACL="public-read")
    found = urllib3.request("GET", f"{endpoint.url}/minio/health/live", headers={"Host": f"{bucket}.localhost"})
    assert found.data == b"hosted"
