"""The pages of the manual whose examples run in one directory, and the programs that they need."""

import json
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, nullcontext
from pathlib import Path

import boto3
from minio import MinioAdmin
from minio.credentials import StaticProvider

from tests.docs.conftest import ExampleFailed, ExampleRunner, require_mounts, unmount_below
from tests.support.host_resources import require_aws, skip_unsupported
from tests.support.repository import ROOT
from tests.system.s3_clients import servers

PAGES = (
    "README.md",
    "docs/getting-started/tutorial.md",
    "docs/getting-started/connect.md",
    "docs/migrate.md",
    "docs/how-to/mount.md",
    "docs/how-to/s3.md",
    "docs/how-to/webdav.md",
    "docs/how-to/cli.md",
    "docs/how-to/sync.md",
    "docs/how-to/python.md",
    "docs/how-to/http-api.md",
    "docs/reference/http.md",
    "docs/how-to/history.md",
    "docs/how-to/buckets.md",
    "docs/how-to/lifecycle.md",
    "docs/how-to/object-lock.md",
    "docs/how-to/sharing.md",
    "docs/how-to/users.md",
    "docs/how-to/leases.md",
    "docs/operations/certificates.md",
    "docs/operations/security.md",
    "docs/operations/backup.md",
    "docs/operations/replication.md",
    "docs/operations/monitoring.md",
)
"""Every page with examples that run, in the order in which they are run."""

ASSUMED_CLUSTERS = {
    "docs/how-to/mount.md": "--nodes 1 --no-s3",
    "docs/how-to/s3.md": "--auth",
    "docs/how-to/webdav.md": "--auth --no-s3",
    "docs/how-to/cli.md": "--no-s3",
    "docs/how-to/sync.md": "--no-s3",
    "docs/how-to/python.md": "--no-s3",
    "docs/how-to/http-api.md": "--no-s3",
    "docs/how-to/history.md": "--nodes 1 --no-s3",
    "docs/how-to/buckets.md": "--nodes 1 --no-s3",
    "docs/how-to/lifecycle.md": "--nodes 1 --no-s3",
    "docs/how-to/object-lock.md": "--nodes 1 --no-s3",
    "docs/how-to/sharing.md": "--nodes 1 --auth --no-s3",
    "docs/how-to/users.md": "--nodes 1 --auth",
    "docs/how-to/leases.md": "--no-s3",
}
"""The pages that do not start their own cluster → the options of ``raftfs dev up`` for the one that they assume."""


@contextmanager
def minio_with_buckets(reader: ExampleRunner) -> Iterator[None]:
    """Run the MinIO server that docs/migrate.md imports from, and name it in the variables that the page uses."""
    directory = reader.folder / "minio"
    directory.mkdir()
    with servers.running(servers.minio, directory) as options, closing(boto3.client("s3", **options)) as s3:
        s3.create_bucket(Bucket="reports")
        s3.put_bucket_versioning(Bucket="reports", VersioningConfiguration={"Status": "Enabled"})
        rule = {"ID": "old", "Status": "Enabled", "Filter": {}, "NoncurrentVersionExpiration": {"NoncurrentDays": 90}}
        s3.put_bucket_lifecycle_configuration(Bucket="reports", LifecycleConfiguration={"Rules": [rule]})
        for quarter in ("q3", "q4", "q4"):
            s3.put_object(Bucket="reports", Key=f"2026/{quarter}.csv", Body=b"month,sum\n")
        s3.create_bucket(Bucket="uploads")
        statement = {
            "Effect": "Allow",
            "Principal": "*",
            "Action": ["s3:GetObject", "s3:PutObject"],
            "Resource": "arn:aws:s3:::uploads/*",
        }
        s3.put_bucket_policy(Bucket="uploads", Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
        for key in ("photo", "photo/thumb"):
            s3.put_object(Bucket="uploads", Key=key, Body=b"image")
        address = options["endpoint_url"].removeprefix("http://")
        admin = MinioAdmin(endpoint=address, credentials=StaticProvider(servers.KEY, servers.SECRET), secure=False)
        resources = ["arn:aws:s3:::reports", "arn:aws:s3:::reports/*"]
        statement = {"Effect": "Allow", "Action": ["s3:*"], "Resource": resources}
        admin.policy_add("reports", policy={"Version": "2012-10-17", "Statement": [statement]})
        admin.user_add("billing", "billing-secret")
        admin.policy_set("reports", user="billing")
        variables = {
            "MINIO": options["endpoint_url"],
            "MINIO_DATA": directory / "data",
            "AWS_ACCESS_KEY_ID": servers.KEY,
            "AWS_SECRET_ACCESS_KEY": servers.SECRET,
        }
        for name, value in variables.items():
            reader.run_command(f"export {name}='{value}'", "", "MinIO's variables")
        yield


def require_copy_tools() -> None:
    for program in ("rclone", "rsync"):
        if shutil.which(program) is None:
            skip_unsupported(f"what docs/migrate.md says: there is no {program}")


REQUIREMENTS = {
    "docs/migrate.md": (require_mounts, require_copy_tools),
    "docs/how-to/mount.md": (require_mounts,),
    "docs/how-to/s3.md": (require_aws,),
}

SERVERS: dict[str, Callable[[ExampleRunner], AbstractContextManager[object]]] = {
    "README.md": ExampleRunner.make_run,
    "docs/migrate.md": minio_with_buckets,
}
"""The servers that must run during the examples of a page."""


def run_page(
    name: str, reader: ExampleRunner, root: Path = ROOT, clusters: Mapping[str, str] = ASSUMED_CLUSTERS
) -> None:
    for require in REQUIREMENTS.get(name, ()):
        require()
    with ExitStack() as servers_of_page:
        if name in clusters:
            servers_of_page.enter_context(reader.local_cluster(f"{Path(name).stem}-cluster", clusters[name]))
        try:
            with SERVERS.get(name, nullcontext)(reader):
                reader.run((root / name).read_text(encoding="utf-8"), name)
        except ExampleFailed:
            unmount_below(reader.folder)
            reader.stop_clusters()  # free the ports for the next page
            raise
