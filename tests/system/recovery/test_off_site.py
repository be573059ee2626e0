"""The recipes of docs/operations/off-site-backup.md, with restic and rclone against MinIO: from the first backup
through failures and retention to the restore of a cluster on another host."""

import json
import os
import random
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from raftfs import LocalCluster
from raftfs.common import encryption
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from tests.docs.conftest import require_mounts, unmount_below
from tests.support import off_site
from tests.support.clusters import run_cluster, wait_until
from tests.support.host_resources import MIB, skip_unsupported
from tests.system.recovery import programs
from tests.system.recovery.s3_applications import AccessKey
from tests.system.recovery.sites import MINIO_KEY, empty_cluster

KEY = "confidential-name"
LARGE = random.Random(0).randbytes(3 * MIB)  # incompressible, so that only encryption can hide it


class Host:
    """A machine that has the variables of one recipe, and runs the recipe's commands in ``home``."""

    def __init__(self, home: Path, recipe: str, bucket_url: str, cluster: LocalCluster) -> None:
        home.mkdir()
        self.home = home
        self._recipe = recipe
        self._exports = off_site.example(recipe, "BUCKET-KEY", bucket_url)
        self._variables = {"RAFTFS_ENDPOINTS": cluster.url, "RAFTFS_TOKEN": f"@{cluster.token}"}

    def use_token(self, token: str) -> None:
        self._variables["RAFTFS_TOKEN"] = token

    def example(self, containing: str) -> str:
        return off_site.example(self._recipe, containing)

    def attempt(self, script: str, *prefix: str) -> subprocess.CompletedProcess[str]:
        return programs.attempt(self.home, self._variables, *prefix, "bash", "-c", self._exports + script)

    def run(self, script: str) -> str:
        return programs.run(self.home, self._variables, "bash", "-ec", self._exports + script)


class Site:
    """A cluster with a versioned bucket, and the host that backs it up."""

    def __init__(self, cluster: LocalCluster, host: Host) -> None:
        self.host = host
        self.versions: dict[str, bytes] = {}
        self._cluster = cluster
        with cluster.client() as root:
            wait_until("the newest data format", lambda: root.admin.cluster.status().format == FORMAT_VERSION)
            self.key = AccessKey("owner", root.admin.tokens.create("owner", ["admin:/"], s3=True))
            host.use_token(root.admin.tokens.create("backup", ["reader:/"]))
        self._s3 = self.key.client(cluster.url_of("s3"))
        self._s3.create_bucket(Bucket="documents")
        self._s3.put_bucket_versioning(Bucket="documents", VersioningConfiguration={"Status": "Enabled"})

    def write(self, content: bytes) -> None:
        self.versions[self._s3.put_object(Bucket="documents", Key=KEY, Body=content)["VersionId"]] = content

    def reported_revision(self) -> int:
        return off_site.reported_revision(self._cluster.url, Path(self._cluster.token).read_text().strip())


@pytest.fixture(scope="module")
def bucket_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    for program in ("restic", "rclone"):
        if shutil.which(program) is None:
            skip_unsupported(f"{program} is not installed: see scripts/packages.sh")
    with off_site.bucket(tmp_path_factory.mktemp("off-site") / "minio") as url:
        yield url


@contextmanager
def doomed_site(folder: Path, recipe: str, bucket_url: str) -> Iterator[Site]:
    """Run a site of which only the bucket and ``backup.key`` remain afterwards."""
    recipient = encryption.create_identity_file(folder / "backup.key")
    site = folder / "site"
    site.mkdir()
    with run_cluster(site / "cluster", nodes=1, s3=True, auth=True, backup_recipients=[recipient]) as cluster:
        yield Site(cluster, Host(site / "host", recipe, bucket_url, cluster))
    shutil.rmtree(site)


def check_restore(folder: Path, recipe: str, bucket_url: str, lost: Site, limits: str = "") -> None:
    with empty_cluster(folder / "restored") as cluster:
        host = Host(folder / "new-host", recipe, bucket_url, cluster)
        shutil.copy(folder / "backup.key", host.home)
        try:
            host.run(limits + host.example("backup restore"))
        finally:
            unmount_below(host.home)
        s3 = lost.key.client(cluster.url_of("s3"))
        for version_id, content in lost.versions.items():
            assert s3.get_object(Bucket="documents", Key=KEY, VersionId=version_id)["Body"].read() == content


def check_bucket_has_no_plaintext(bucket_url: str, prefix: str) -> None:
    s3 = MINIO_KEY.client(bucket_url)
    stored = b""
    for entry in s3.list_objects_v2(Bucket=off_site.BUCKET, Prefix=prefix)["Contents"]:
        stored += entry["Key"].encode() + s3.get_object(Bucket=off_site.BUCKET, Key=entry["Key"])["Body"].read()
    assert len(stored) > len(LARGE)
    for plaintext in (KEY.encode(), b"raftfs-backups", b".tar", LARGE[1000:1032]):
        assert plaintext not in stored


def shorten(script: str, retention: str, shorter: str) -> str:
    """Return a script with a retention that takes effect after a few runs."""
    assert retention in script
    return script.replace(retention, shorter)


def snapshots(host: Host) -> list[dict[str, Any]]:
    return json.loads(host.run("restic snapshots --json"))


def test_restic_copies_the_backup_directory(tmp_path: Path, bucket_url: str) -> None:
    with doomed_site(tmp_path, off_site.RESTIC, bucket_url) as site:
        host = site.host
        step = shorten(
            host.example("restic forget"), "--keep-last 7 --keep-daily 14 --keep-monthly 12", "--keep-last 1"
        )
        (host.home / "offsite.sh").write_text(step)
        job = host.example("backup create")
        host.run(host.example("restic init"))
        site.write(LARGE)
        host.run(job)
        first = site.reported_revision()
        site.write(b"second")
        host.run(job)
        assert site.reported_revision() > first

        # restic saves a snapshot without this file. Root could read it, unless it gives up its capabilities.
        (host.home / "nightly" / "objects").chmod(0)
        unprivileged = ("setpriv", "--bounding-set=-all") if os.geteuid() == 0 else ()
        failed = host.attempt("BACKUP_DIR=nightly sh offsite.sh", *unprivileged)
        (host.home / "nightly" / "objects").chmod(0o700)
        assert failed.returncode == 3, failed.stderr
        assert host.attempt("mkdir unmounted; BACKUP_DIR=unmounted sh offsite.sh").returncode != 0
        assert [snapshot.get("tags") for snapshot in snapshots(host)] == [["complete"], None]
    check_bucket_has_no_plaintext(bucket_url, "restic/")
    check_restore(tmp_path, off_site.RESTIC, bucket_url, site)


def test_restic_step_survives_a_new_host_name_and_fails_on_corruption(tmp_path: Path, bucket_url: str) -> None:
    own_host_name = ("unshare", "--map-root-user", "--uts")
    if programs.attempt(tmp_path, {}, *own_host_name, "true").returncode:
        skip_unsupported("a UTS namespace")
    exports = off_site.example(off_site.RESTIC, "BUCKET-KEY", bucket_url).replace("/restic", "/corrupt")
    step = off_site.example(off_site.RESTIC, "restic forget")
    (tmp_path / "nightly").mkdir()
    (tmp_path / "nightly/raftfs-backups.json").write_bytes(LARGE)

    def run_on(name: str, script: str) -> subprocess.CompletedProcess[str]:
        script = f"hostname {name}\n{exports}{script}"
        return programs.attempt(tmp_path, {"BACKUP_DIR": "nightly"}, *own_host_name, "sh", "-ec", script)

    first = run_on("job-1", f"restic init\n{step}")
    assert first.returncode == 0, first.stderr
    s3 = MINIO_KEY.client(bucket_url)
    packs = s3.list_objects_v2(Bucket=off_site.BUCKET, Prefix="corrupt/data/")["Contents"]
    key = max(packs, key=lambda pack: pack["Size"])["Key"]
    data = bytearray(s3.get_object(Bucket=off_site.BUCKET, Key=key)["Body"].read())
    data[1000] ^= 1
    s3.put_object(Bucket=off_site.BUCKET, Key=key, Body=bytes(data))

    second = run_on("job-2", step)
    assert "1 unmodified" in second.stdout
    assert second.returncode != 0
    assert "repository contains errors" in second.stderr
    listed = json.loads(run_on("job-3", "restic snapshots --json").stdout)
    assert [snapshot.get("tags") for snapshot in listed] == [["complete"], None]


def test_rclone_streams_without_a_staging_disk(tmp_path: Path, bucket_url: str) -> None:
    require_mounts()
    no_large_files = f"ulimit -f {len(LARGE) // 2 // 1024}\n"
    with doomed_site(tmp_path, off_site.RCLONE, bucket_url) as site:
        host = site.host
        job = no_large_files + shorten(host.example("backup create"), "head -n -6", "head -n -0")
        site.write(LARGE)
        host.run(job)
        first = host.run("rclone lsf -R --files-only offsite:")
        reported = site.reported_revision()

        site.write(b"second")
        cut_off = f'raftfs() {{ command raftfs "$@" | head -c {MIB}; }}\n'
        assert host.attempt(cut_off + job).returncode != 0
        kept, unfinished = sorted(host.run("rclone lsf -R --files-only offsite:").split())
        assert kept == first.strip()
        assert unfinished.startswith("unfinished/")
        # The stream is complete, but the bucket becomes unreachable before the backup is in its place.
        outage = 'rclone() { [ "$1" != moveto ] && command rclone "$@"; }\n'
        assert host.attempt(outage + job).returncode != 0
        assert "AccessDenied" in host.attempt("unset RCLONE_CONFIG_BUCKET_NO_CHECK_BUCKET\n" + job).stderr
        assert site.reported_revision() == reported

        host.run(job)
        [last] = host.run("rclone lsf -R --files-only offsite:").split()
        assert last.startswith("complete/")
        assert last > kept
        assert site.reported_revision() > reported
    check_bucket_has_no_plaintext(bucket_url, "rclone/")
    check_restore(tmp_path, off_site.RCLONE, bucket_url, site, no_large_files)


def test_bucket_as_a_destination_points_to_the_recipes(tmp_path: Path) -> None:
    done = programs.attempt(tmp_path, {"COLUMNS": "500"}, "raftfs", "backup", "create", "s3://offsite/nightly")
    assert done.returncode != 0
    assert off_site.PAGE in done.stderr
