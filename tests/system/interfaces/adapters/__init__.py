"""The same basic calls through each interface. Paths are relative to a bucket, and ``read`` returns None for a missing
file. Errors are passed on; ``errors`` tells unavailability from the others."""

from typing import Any

from tests.system.interfaces.adapters.command import Command
from tests.system.interfaces.adapters.http import HttpApi, WebDav
from tests.system.interfaces.adapters.library import Library
from tests.system.interfaces.adapters.mount import Mount
from tests.system.interfaces.adapters.s3 import S3
from tests.system.interfaces.deployment import Clients, Deployment

MOUNTS = ("mount1", "mount2")
HTTP_INTERFACES = ("http", "s3", "webdav")


class Interfaces:
    """All interfaces to one bucket."""

    def __init__(self, deployment: Deployment, clients: Clients, bucket: str) -> None:
        self.deployment = deployment
        self.library = Library(clients.fs, bucket, deployment.scratch)
        self.command = Command(deployment, clients.timeout_s, bucket)
        self.s3 = S3(clients.s3, deployment.http, bucket)
        self.http = HttpApi(deployment.http, f"{deployment.cluster.url}/v1/files/{bucket}")
        self.webdav = WebDav(deployment.http, f"{clients.webdav_url}/{bucket}")
        self.mount1 = Mount(deployment.mounts[0] / bucket)
        self.mount2 = Mount(deployment.mounts[1] / bucket)

    def __getitem__(self, name: str) -> Any:
        return getattr(self, name)
