"""The stores that are copied, with their applications, and the empty clusters that receive the copies."""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from raftfs import Client, LocalCluster
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.support.clusters import kill_all, run_cluster, wait_until
from tests.support.issuer import Issuer
from tests.system.recovery.native_applications import LeaseHolder, MountUser, Team
from tests.system.recovery.responses import Responses
from tests.system.recovery.s3_applications import AccessKey, ResticUser, VersionedApplication
from tests.system.recovery.s3_recording import record_s3
from tests.system.s3_clients import servers

MINIO_KEY = AccessKey(servers.KEY, servers.SECRET)


@contextmanager
def empty_cluster(directory: Path, issuer: Issuer | None = None) -> Iterator[LocalCluster]:
    """Run one node with a new root token and no other credentials."""
    options = {"providers": [issuer.provider()]} if issuer else {}
    with run_cluster(directory, nodes=1, s3=True, auth=True, **options) as cluster:
        with cluster.client() as root:
            wait_until("the newest data format", lambda: root.admin.cluster.status().format == FORMAT_VERSION)
            root.admin.tokens.revoke(cluster.s3_environment["AWS_ACCESS_KEY_ID"])
        yield cluster


class RaftfsSite:
    """A cluster and all its users, who keep their credentials when they move to another cluster."""

    def __init__(self, cluster: LocalCluster, root: Client, home: Path) -> None:
        self.cluster = cluster
        self.owner = create_key(root, "owner", "admin:/")
        application_key = create_key(root, "application", "writer:/")
        self.application = VersionedApplication(cluster.url_of("s3"), self.owner, application_key)
        self.restic = ResticUser(cluster.url_of("s3"), self.owner, create_key(root, "restic", "writer:/vault"), home)
        self.mount = MountUser(root, cluster.url, home)
        self.lease_holder = LeaseHolder(root)
        self.team = Team(root, cluster.url)

    def first_round(self) -> None:
        for user in (self.restic, self.application, self.mount, self.team):
            user.first_round()
        self.lease_holder.work(self.cluster.url)

    def second_round(self) -> None:
        for user in (self.application, self.mount, self.team, self.restic):
            user.second_round()
        self.lease_holder.work(self.cluster.url)

    def record(self, cluster: LocalCluster, *, as_root: bool = False) -> Responses:
        """``as_root``: read the files and the configuration with the root token, as a copy may lack the others."""
        token_file = cluster.token if as_root else None
        responses = Responses()
        record_s3(responses, cluster.url_of("s3"), self.owner)
        self.team.record(responses, cluster.url, token_file)
        self.mount.record(responses, cluster.url, token_file)
        return responses

    def check_continues(self, cluster: LocalCluster) -> None:
        for s3_user in (self.application, self.restic):
            s3_user.check_continues(cluster.url_of("s3"))
        for user in (self.mount, self.lease_holder, self.team):
            user.check_continues(cluster.url)

    def destroy(self) -> None:
        kill_all(self.cluster)
        self.cluster.down()
        shutil.rmtree(self.cluster.data_dir("n1"))


@contextmanager
def raftfs_site(directory: Path, issuer: Issuer) -> Iterator[RaftfsSite]:
    home = directory / "home"
    home.mkdir(parents=True)
    with empty_cluster(directory / "cluster", issuer) as cluster, cluster.client() as root:
        yield RaftfsSite(cluster, root, home)


def create_key(root: Client, name: str, grant: str) -> AccessKey:
    return AccessKey(name, root.admin.tokens.create(name, [grant], s3=True))


class MinioSite:
    """MinIO and the applications that use S3."""

    def __init__(self, url: str, home: Path) -> None:
        self.url = url
        self.application = VersionedApplication(url, MINIO_KEY, MINIO_KEY)
        self.restic = ResticUser(url, MINIO_KEY, MINIO_KEY, home)

    def first_round(self) -> None:
        self.restic.first_round()
        self.application.first_round()

    def second_round(self) -> None:
        self.application.second_round()
        self.restic.second_round()

    def record(self, url: str) -> Responses:
        responses = Responses()
        record_s3(responses, url, MINIO_KEY)
        return responses

    def check_continues(self, url: str) -> None:
        self.application.check_continues(url)
        self.restic.check_continues(url)


@contextmanager
def minio_site(directory: Path) -> Iterator[MinioSite]:
    directory.mkdir()
    with servers.running(servers.minio, directory) as options:
        yield MinioSite(options["endpoint_url"], directory)
