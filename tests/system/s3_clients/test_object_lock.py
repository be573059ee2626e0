"""Real programs in buckets with object lock."""

import json

from raftfs import Client, ObjectLock
from tests.system.s3_clients.client_setup import local_files, run_python, stored_files, use_mc
from tests.system.s3_clients.conftest import FILES, Shell


def lock_of(fs: Client, run: Shell, key: str) -> ObjectLock:
    return fs.stat(f"/{run.bucket}/{key}").object_lock or ObjectLock()


def test_mc_locks(run: Shell, fs: Client) -> None:
    use_mc(run)
    run("mc mb --with-lock r/$BUCKET && mc mirror source r/$BUCKET")
    assert "NO RETENTION" in run("mc retention info r/$BUCKET/a")
    run("mc retention set --recursive governance 3d r/$BUCKET && mc legalhold set r/$BUCKET/a")
    assert {lock_of(fs, run, key).mode for key in FILES} == {"governance"}
    assert "GOVERNANCE, expiring in 2 days" in run("mc retention info r/$BUCKET/a")
    assert json.loads(run("mc legalhold info --json r/$BUCKET/a"))["legalhold"] == "ON"
    assert json.loads(run("mc stat --json r/$BUCKET/a"))["metadata"]["X-Amz-Object-Lock-Mode"] == "GOVERNANCE"
    run("mc rm --versions --force r/$BUCKET/empty || mc rm --versions --force --bypass r/$BUCKET/a || true")
    assert stored_files(fs, f"/{run.bucket}") == FILES
    run("mc legalhold clear r/$BUCKET/a && mc retention clear r/$BUCKET/a && mc rm --versions --force r/$BUCKET/a")
    run("mc retention set --default governance 1y r/$BUCKET && mc cp source/a r/$BUCKET/default")
    assert json.loads(run("mc retention info --default --json r/$BUCKET"))["validity"] == "1YEARS"
    run("mc retention clear --default r/$BUCKET && mc cp source/a r/$BUCKET/free")
    assert (lock_of(fs, run, "default").mode, lock_of(fs, run, "free").mode) == ("governance", None)
    run("mc rm --versions --recursive --force --bypass r/$BUCKET && mc rb r/$BUCKET")
    assert not fs.exists(f"/{run.bucket}")


def test_minio_locks(run: Shell, fs: Client) -> None:
    run_python(run, "minio", "minio_lock")
    assert stored_files(fs, f"/{run.bucket}") == {"free": FILES["a"]}


def test_restic_locks(run: Shell, fs: Client) -> None:
    """restic deletes its lock files and pruned packs, which only adds delete markers."""
    fs.mkdir(f"/{run.bucket}")
    fs.admin.retention.enable(f"/{run.bucket}", "compliance", days=1)
    repository = f"s3:{run.environment['AWS_ENDPOINT_URL']}/{run.bucket}"
    run.environment |= {"RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": "x"}
    run("restic init && echo old > source/old && restic backup source && rm source/old && restic backup source")
    before = {entry.path: entry.revision for entry in fs.glob(f"/{run.bucket}/**") if entry.type == "file"}
    run("restic forget --keep-last 1 --prune --max-unused 0 && restic check --read-data")
    run("restic restore latest --target back")
    assert local_files(run.directory / "back/source") == FILES
    pruned = {(path, revision) for path, revision in before.items() if not fs.exists(path)}
    assert any("/data/" in path for path, _ in pruned)
    assert pruned <= {(one.path, one.revision) for one in fs.admin.retention.list(f"/{run.bucket}").versions}
