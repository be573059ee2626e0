"""The S3 stores of the conformance suite: real servers, and imitations of providers in front of MinIO."""

from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import boto3
from botocore.config import Config

from raftfs import LocalCluster
from tests.system.s3_clients import provider_proxy, servers
from tests.system.s3_clients.migrations import Migration, Minio

_SERVERS = {"minio": servers.minio, "seaweedfs": servers.seaweedfs, "moto": servers.moto, "garage": servers.garage}


class Store(NamedTuple):
    """``s3`` is a client, and ``options`` are the arguments for another one."""

    name: str
    options: dict[str, str]
    s3: Any
    directory: Path

    @property
    def url(self) -> str:
        return self.options["endpoint_url"]

    @property
    def key(self) -> tuple[str, str]:
        return self.options["aws_access_key_id"], self.options["aws_secret_access_key"]

    @property
    def has_versions(self) -> bool:
        return self.name != "garage"

    @property
    def has_tags(self) -> bool:
        return self.name not in ("garage", "backblaze")

    @property
    def has_cors(self) -> bool:
        return self.name in ("seaweedfs", "moto", "garage")

    def migration(self, cluster: LocalCluster, gateway: Any, bucket: str) -> Migration:
        migration = Migration(Minio(self.url, self.s3, self.directory), cluster, gateway, f"{self.name}-{bucket}")
        migration.key = self.key
        if self.name == "aws":
            migration.skipped = ["encryption"]
        return migration


@contextmanager
def running_store(name: str, directory: Path) -> Iterator[Store]:
    rules = {"aws": provider_proxy.Aws(), "ceph": provider_proxy.ceph, "backblaze": provider_proxy.backblaze}
    config = Config(
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",  # Garage's fail for multipart uploads
    )
    with ExitStack() as stack:
        options = stack.enter_context(servers.running(servers.minio if name in rules else _SERVERS[name], directory))
        setup_options = options
        if name in rules:
            options = stack.enter_context(provider_proxy.running_proxy(options, rules[name]))
        if name != "aws":  # its transient failures are for raftfs
            setup_options = options
        s3 = stack.enter_context(closing(boto3.client("s3", config=config, **setup_options)))
        if name == "garage":  # it has no versioning, but returns an ID for each upload
            s3.meta.events.register("after-call.s3.PutObject", lambda parsed, **_: parsed.pop("VersionId"))
        yield Store(name, options, s3, directory)
