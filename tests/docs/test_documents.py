"""All examples of the manual work against real clusters, when the pages are followed in order in one directory."""

import json
import shutil
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, nullcontext
from pathlib import Path
from typing import Any

import boto3
import pytest
from minio import MinioAdmin
from minio.credentials import StaticProvider

from tests.docs.conftest import ExampleFailed, ExampleRunner, code_blocks, require_mounts, unmount_below
from tests.support.host_resources import require_aws, skip_unsupported
from tests.support.repository import ROOT
from tests.system.s3_clients import servers

pytestmark = pytest.mark.cluster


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
    "docs/how-to/hosts.md",
    "docs/how-to/http-api.md",
    "docs/reference/http.md",
    "docs/how-to/data-protection.md",
    "docs/how-to/history.md",
    "docs/how-to/buckets.md",
    "docs/how-to/authorship.md",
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
    "docs/design/fault-injection.md",
)
"""Every page with examples that run, in the order in which they are run."""

MAIN_PAGES = (
    "README.md",
    "docs/reference/http.md",  # before the pages that leave a cluster running on its port
    "docs/getting-started/tutorial.md",
    "docs/how-to/python.md",
)
"""The pages that CI has time for."""

TESTED_ELSEWHERE = {
    "docs/how-to/ransomware.md": "tests/docs/test_ransomware_page.py",
    "docs/how-to/embedding.md": "tests/embedded/test_guide.py",
    "docs/how-to/django.md": "tests/django/test_storage.py",
    "docs/how-to/fsspec.md": "tests/system/ecosystem/test_libraries.py",
    "docs/how-to/testing.md": "tests/testing/test_plugin.py",
    "docs/how-to/recipes.md": "tests/system/s3_clients/test_recipes.py",
    "docs/how-to/smb-sftp.md": "tests/interfaces/mount/test_smb_and_sftp.py",
    "docs/operations/disks.md": "tests/system/operations/test_disk_recipes.py",
    "docs/operations/off-site-backup.md": "tests/system/recovery/test_off_site.py",
    "docs/reference/python.md": "signatures, no examples",
}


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
"""What must be running while the examples of a page run."""


@pytest.fixture(scope="class")
def reader(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ExampleRunner]:
    """One directory and one shell for all pages."""
    with closing(ExampleRunner(tmp_path_factory.mktemp("reader"))) as runner:
        yield runner


def run_page(name: str, reader: ExampleRunner, root: Path = ROOT) -> None:
    for require in REQUIREMENTS.get(name, ()):
        require()
    try:
        with SERVERS.get(name, nullcontext)(reader):
            reader.run((root / name).read_text(encoding="utf-8"), name)
    except ExampleFailed:
        unmount_below(reader.folder)
        reader.stop_clusters()  # free the ports for the next page
        raise


class TestMainPages:
    @pytest.mark.parametrize("name", MAIN_PAGES)
    def test_examples_work_after_the_preceding_pages(self, name: str, reader: ExampleRunner) -> None:
        run_page(name, reader)


@pytest.mark.deep
class TestAllPages:
    @pytest.mark.parametrize("name", PAGES)
    def test_examples_work_after_the_preceding_pages(self, name: str, reader: ExampleRunner) -> None:
        run_page(name, reader)


def test_each_page_with_examples_is_run() -> None:
    pages = {path.relative_to(ROOT).as_posix(): path for path in [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]}
    run = {"console", "sh", "shell", "bash", "python"}
    with_examples = {
        name
        for name, path in pages.items()
        if any(
            block.language in run and block.skip_reason is None
            for block in code_blocks(path.read_text(encoding="utf-8"))
        )
    }
    assert with_examples == {*PAGES, *TESTED_ELSEWHERE}


def test_python_examples_of_every_page_compile() -> None:
    pages = [*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md")]
    found = [(page, block) for page in pages for block in code_blocks(page.read_text(encoding="utf-8"))]
    examples = [(page, block) for page, block in found if block.language == "python"]
    assert len({page for page, _ in examples}) > 5
    for page, block in examples:  # including the examples that are not run
        compile("\n" * (block.line - 1) + block.text, str(page), "exec")


def test_wrong_example_is_detected_against_a_real_cluster(examples: Callable[..., Any]) -> None:
    reader = examples()
    reader.run_command("raftfs dev up --detach --nodes 1", "...", "page.md")
    reader.run("```console\n$ echo true | raftfs put - /a\nsent /a\n$ raftfs cat /a\ntrue\n```\n", "page.md")
    with pytest.raises(AssertionError, match=r"page\.md:2"):
        reader.run("```console\n$ raftfs cat /a\nfalse\n```\n", "page.md")
    with pytest.raises(AssertionError, match="exit code 3"):
        reader.run("```console\n$ raftfs cat /gone\n...\n```\n", "page.md")
