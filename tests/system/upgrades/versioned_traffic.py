"""S3 traffic on a versioned bucket during a rolling upgrade, through a gateway of each release."""

import itertools
import re
import subprocess
import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from typing import Any, NamedTuple

import boto3
import pytest
import urllib3
from botocore.config import Config
from botocore.exceptions import ClientError

from raftfs import Client
from raftfs.compatibility.formats import Since
from raftfs.testing import LocalCluster
from raftfs.testing.ports import free_block
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.support.clusters import wait_until
from tests.support.next_release import Release
from tests.support.processes import background_process

BUCKET = "versioned"
KEY_NAME = "s3-key"
_KEYS = ("a", "b", "dir/c")
_PAUSE_S = 0.2


class Receipt(NamedTuple):
    """A version ID that a gateway has returned. ``body`` is None for a delete marker."""

    gateway: str
    key: str
    version_id: str
    body: bytes | None


class VersionedTraffic:
    """``gateways`` has an S3 client for the "old" gateway and one for the "new" one. ``format``: the old release's."""

    def __init__(self, gateways: dict[str, Any], format: int) -> None:
        self._switches_format = format < Since.VERSION_IDS
        self._gateways = gateways
        self._numbers = itertools.count()
        self._receipts: list[Receipt] = []
        self._stopped = threading.Event()

    def create_bucket(self) -> None:
        old = self._gateways["old"]
        old.create_bucket(Bucket=BUCKET)
        old.put_object(Bucket=BUCKET, Key=_KEYS[0], Body=b"before versioning")
        self._receipts.append(Receipt("old", _KEYS[0], "null", b"before versioning"))
        old.put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Enabled"})

    def write_through_both(self) -> None:
        """Make sure that the cluster's present stage contributes a version and a marker from each gateway."""
        for gateway in self._gateways:
            self._put(gateway, _KEYS[0])
            self._delete(gateway, _KEYS[0])

    def write_until_stopped(self) -> None:
        for gateway, key in itertools.cycle(itertools.product(self._gateways, _KEYS[1:])):
            if self._stopped.wait(_PAUSE_S):
                return
            try:
                self._put(gateway, key)
                self._put(gateway, key)
                self._delete(gateway, key)
            except ClientError as error:
                if error.response["ResponseMetadata"]["HTTPStatusCode"] not in (500, 503):  # a server is restarting
                    raise

    def stop(self) -> None:
        self._stopped.set()

    def _put(self, gateway: str, key: str) -> None:
        body = f"version {next(self._numbers)}".encode()
        response = self._gateways[gateway].put_object(Bucket=BUCKET, Key=key, Body=body)
        self._receipts.append(Receipt(gateway, key, response["VersionId"], body))

    def _delete(self, gateway: str, key: str) -> None:
        response = self._gateways[gateway].delete_object(Bucket=BUCKET, Key=key)
        self._receipts.append(Receipt(gateway, key, response["VersionId"], None))

    def check_version_ids(self) -> None:
        """Each ID works through the new gateway, and through the old one if that has returned it."""
        from_new = [one.version_id for one in self._receipts if one.gateway == "new"]
        assert (len(from_new[0]) < 32) == self._switches_format  # a revision, from before the switch
        assert re.fullmatch("[0-9a-f]{32}", from_new[-1])
        assert len({(one.key, one.version_id) for one in self._receipts}) == len(self._receipts)
        for receipt in self._receipts:
            for gateway in {"new", receipt.gateway}:
                assert self._read(gateway, receipt) == receipt.body, f"{receipt} through the {gateway} gateway"

    def _read(self, gateway: str, receipt: Receipt) -> bytes | None:
        try:
            response = self._gateways[gateway].get_object(Bucket=BUCKET, Key=receipt.key, VersionId=receipt.version_id)
        except ClientError as error:
            if error.response["Error"]["Code"] == "MethodNotAllowed":  # it is a delete marker
                return None
            pytest.fail(f"{receipt} through the {gateway} gateway: {error}")
        return response["Body"].read()

    def listed_ids(self) -> list[tuple[str, str]]:
        """Return the key and ID of the versions and markers that ``write_through_both`` has left."""
        page = self._gateways["new"].list_object_versions(Bucket=BUCKET, Prefix=_KEYS[0])
        return [(one["Key"], one["VersionId"]) for one in (*page["Versions"], *page["DeleteMarkers"])]

    def check_bucket(self, fs: Client) -> None:
        """The upgrade has not converted the bucket, and the old gateway can still configure it."""
        assert (fs.admin.history_policies.show(f"/{BUCKET}").policy is None) == self._switches_format
        for gateway in self._gateways.values():
            assert gateway.get_bucket_versioning(Bucket=BUCKET)["Status"] == "Enabled"
        self._gateways["old"].put_bucket_versioning(Bucket=BUCKET, VersioningConfiguration={"Status": "Suspended"})
        assert self._gateways["new"].get_bucket_versioning(Bucket=BUCKET)["Status"] == "Suspended"


@contextmanager
def versioned_traffic(cluster: LocalCluster, fs: Client, old: Release) -> Iterator[VersionedTraffic]:
    """Write during the block, in which the cluster is upgraded. Afterwards, check all version IDs and the bucket."""
    fs.admin.cluster.set_settings({"history_versions": 10_000})
    secret = fs.admin.tokens.create(KEY_NAME, ["admin:/"], s3=True)
    port = free_block()
    with ExitStack() as stack:
        gateways = {
            "old": stack.enter_context(_run_gateway(cluster, old.program, port, secret)),
            "new": stack.enter_context(_run_gateway(cluster, raftfs_command(), port + 1, secret)),
        }
        for gateway in gateways.values():
            _wait_ready(gateway.meta.endpoint_url)
        traffic = VersionedTraffic(gateways, fs.admin.cluster.status().format)
        traffic.create_bucket()
        traffic.write_through_both()
        listed_before = traffic.listed_ids()
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(traffic.write_until_stopped)
            try:
                yield traffic
            finally:
                traffic.stop()
            writing.result()
        traffic.write_through_both()
        traffic.check_version_ids()
        assert set(listed_before) < set(traffic.listed_ids())
        traffic.check_bucket(fs)


@contextmanager
def _run_gateway(cluster: LocalCluster, program: Sequence[str], port: int, secret: str) -> Iterator[Any]:
    address = f"127.0.0.1:{port}"
    command = [*program, "s3", "run", "--listen", address, "--endpoint", cluster.url, "--exit-with-stdin"]
    client = boto3.client(
        "s3",
        endpoint_url=f"http://{address}",
        region_name="us-east-1",
        aws_access_key_id=KEY_NAME,
        aws_secret_access_key=secret,
        config=Config(retries={"max_attempts": 0}, proxies={}),
    )
    with (
        (cluster.dir / f"s3-{port}.log").open("wb") as log,
        background_process(command, stdin=subprocess.PIPE, stderr=log, env=raftfs_environment()),
        closing(client),
    ):
        yield client


def _wait_ready(url: str) -> None:
    def is_ready() -> bool:
        with suppress(urllib3.exceptions.HTTPError):
            return urllib3.request("GET", f"{url}/readyz", retries=False).status == 200
        return False

    wait_until(url, is_ready)
