"""The client matrix: real programs of each S3 SDK family do their everyday job.

Exit codes prove little (`mc mirror` exits with 0 after copying nothing), so the tests compare contents. Each test has a
row in the compatibility table of docs/reference/s3.md, made from its ``client`` mark and its docstring.
"""

import inspect
import json
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from raftfs import Client
from tests.support.host_resources import skip_unsupported
from tests.support.polling import wait_for
from tests.support.processes import background_process
from tests.support.repository import ROOT
from tests.system.s3_clients.client_setup import (
    local_files,
    modes_and_mtimes,
    run_python,
    stored_files,
    use_mc,
    use_s3cmd,
)
from tests.system.s3_clients.conftest import CLIENTS_DIR, FILES, LARGE, MODE, MTIME, Shell

client = pytest.mark.client
FAMILIES = {"Python", "C++", "Go", "minio-go", "Rust", "JavaScript", "libcurl"}


def run_javascript(run: Shell, job: str) -> str:
    if not (CLIENTS_DIR / "javascript.installed").exists():
        skip_unsupported("the SDKs for JavaScript are not installed: scripts/clients.sh needs npm")
    return run(f'node "$JOBS/{job}_job.cjs"')


def use_rclone(run: Shell) -> None:
    """Define rclone's remote ``r`` for the gateway."""
    run.environment |= {
        "RCLONE_CONFIG_R_TYPE": "s3",
        "RCLONE_CONFIG_R_PROVIDER": "Other",
        "RCLONE_S3_UPLOAD_CUTOFF": "5M",
        "RCLONE_CONFIG_R_ENDPOINT": run.environment["AWS_ENDPOINT_URL"],
        "RCLONE_CONFIG_R_REGION": "us-east-1",
        "RCLONE_CONFIG_R_ACCESS_KEY_ID": run.environment["AWS_ACCESS_KEY_ID"],
        "RCLONE_CONFIG_R_SECRET_ACCESS_KEY": run.environment["AWS_SECRET_ACCESS_KEY"],
    }


@client("AWS CLI (boto3)", "Python")
def test_aws(run: Shell, fs: Client) -> None:
    """`s3 sync` in both directions with `--metadata`, server-side `cp`, `presign`, `rm --recursive`"""
    run("aws s3 mb s3://$BUCKET")
    run("aws s3 sync source s3://$BUCKET/tree --no-progress --metadata colour=red")
    assert stored_files(fs, f"/{run.bucket}/tree") == FILES
    assert run("aws s3 sync source s3://$BUCKET/tree --no-progress") == "", "nothing was left to do"
    run("aws s3 cp s3://$BUCKET/tree s3://$BUCKET/copy --recursive")
    assert {fs.stat(f"/{run.bucket}/{name}").metadata["colour"] for name in ("tree/x/large", "copy/a")} == {"red"}
    run("aws s3 rm s3://$BUCKET/copy// --recursive")
    run("aws s3 sync s3://$BUCKET/copy back")
    assert local_files(run.directory / "back") == FILES
    assert run('curl -sf "$(aws s3 presign s3://$BUCKET/tree/a)"') == "a"
    run("aws s3 rb s3://$BUCKET --force")
    assert not fs.exists(f"/{run.bucket}")


@client("s3cmd", "Python")
def test_s3cmd(run: Shell, fs: Client) -> None:
    """`sync --preserve` in both directions, keeping modes and times; `del --recursive` with Signature Version 2"""
    use_s3cmd(run)
    run("s3cmd mb s3://$BUCKET")
    run("s3cmd sync --preserve --no-progress source/ s3://$BUCKET/tree/")
    assert stored_files(fs, f"/{run.bucket}/tree") == FILES
    run("s3cmd sync --preserve --no-progress s3://$BUCKET/tree/ back/")
    assert (local_files(run.directory / "back"), modes_and_mtimes(run.directory / "back")) == (FILES, {(MODE, MTIME)})
    run("s3cmd --signature-v2 del --recursive --force s3://$BUCKET && s3cmd --signature-v2 rb s3://$BUCKET")
    assert not fs.exists(f"/{run.bucket}")


@client("MinIO SDK for Python", "Python")
def test_minio(run: Shell, fs: Client) -> None:
    """multipart upload with metadata and tags, copy, list, download, batch delete"""
    run_python(run, "minio")
    assert stored_files(fs, f"/{run.bucket}") == {f"copy/{name}": data for name, data in FILES.items()}
    assert local_files(run.directory / "back") == FILES


@client("pyarrow", "C++")
def test_pyarrow(run: Shell, fs: Client) -> None:
    """write and query a partitioned Parquet dataset; streams with metadata, random access, move, delete"""
    assert json.loads(run_python(run, "pyarrow")) == {"north": [12, 5], "tail": LARGE[-8:].decode(), "type": "a/b"}
    assert stored_files(fs, f"/{run.bucket}/tree") == local_files(run.directory / "back") == FILES
    assert stored_files(fs, f"/{run.bucket}/moved") == {"large": LARGE}
    assert not fs.exists(f"/{run.bucket}/sales")


@client("rclone", "Go")
def test_rclone(run: Shell, fs: Client) -> None:
    """`sync --metadata` in both directions, keeping modes and times; `check`, server-side copy, `purge`"""
    use_rclone(run)
    run("rclone sync --metadata source r:$BUCKET/tree && rclone check source r:$BUCKET/tree")
    assert stored_files(fs, f"/{run.bucket}/tree") == FILES
    run("rclone copy --metadata r:$BUCKET/tree r:$BUCKET/copy && rclone sync --metadata r:$BUCKET/copy back")
    assert (local_files(run.directory / "back"), modes_and_mtimes(run.directory / "back")) == (FILES, {(MODE, MTIME)})
    run("rclone purge r:$BUCKET")
    assert not fs.exists(f"/{run.bucket}")


@client("mc", "minio-go")
def test_mc(run: Shell, fs: Client) -> None:
    """`mirror --preserve` to, between and from buckets, keeping modes and times; `ready`, `rb --force`"""
    use_mc(run)
    run("mc ready r && mc mb r/$BUCKET r/$BUCKET-copy")
    run("mc mirror --preserve source r/$BUCKET && mc mirror --preserve r/$BUCKET r/$BUCKET-copy")
    assert stored_files(fs, f"/{run.bucket}") == stored_files(fs, f"/{run.bucket}-copy") == FILES
    run("mc mirror --preserve r/$BUCKET-copy back")
    assert (local_files(run.directory / "back"), modes_and_mtimes(run.directory / "back")) == (FILES, {(MODE, MTIME)})
    run("mc rb --force r/$BUCKET")
    assert not fs.exists(f"/{run.bucket}")


@client("restic", "minio-go")
def test_restic(run: Shell) -> None:
    """`backup`, `forget --prune`, `check --read-data`, `restore`"""
    repository = f"s3:{run.environment['AWS_ENDPOINT_URL']}/{run.bucket}"
    run.environment |= {"RESTIC_REPOSITORY": repository, "RESTIC_PASSWORD": "x"}
    run("restic init && restic backup source && restic backup source")
    run("restic forget --keep-last 1 --prune && restic check --read-data")
    run("restic restore latest --target back")
    assert (local_files(run.directory / "back/source"), modes_and_mtimes(run.directory / "back/source")) == (
        FILES,
        {(MODE, MTIME)},
    )


@client("obstore (object_store)", "Rust")
def test_obstore(run: Shell, fs: Client) -> None:
    """multipart upload with attributes and tags, conditional writes, rename, ranges, batch delete"""
    fs.mkdir(f"/{run.bucket}")
    run_python(run, "obstore")
    assert stored_files(fs, f"/{run.bucket}") == {f"moved/{name}": data for name, data in FILES.items()}
    assert local_files(run.directory / "back") == FILES


@client("delta-rs", "Rust")
def test_deltalake(run: Shell, fs: Client) -> None:
    """concurrent appends to a Delta table, compaction, time travel, vacuum"""
    fs.mkdir(f"/{run.bucket}")
    assert json.loads(run_python(run, "deltalake")) == {"first": [0], "last": [0, 1, 2, 3, 4]}
    assert len([name for name in stored_files(fs, f"/{run.bucket}/table") if name.startswith("part-")]) == 1


@client("AWS SDK for JavaScript v3", "JavaScript")
def test_javascript(run: Shell, fs: Client) -> None:
    """streamed multipart upload with metadata and checksums, copy, paginated list, presigned URLs, batch delete"""
    run_javascript(run, "javascript")
    assert stored_files(fs, f"/{run.bucket}") == {"presigned": b"by URL"} | {
        f"copy/{k}": data for k, data in FILES.items()
    }
    assert local_files(run.directory / "back") == FILES


@client("MinIO SDK for JavaScript", "JavaScript")
def test_minio_js(run: Shell, fs: Client) -> None:
    """multipart upload, copy, list with metadata, tags, presigned URLs and forms, events, forced delete"""
    run_javascript(run, "minio")
    copies = {f"copy/{name}": data for name, data in FILES.items()}
    assert stored_files(fs, f"/{run.bucket}") == copies | {"presigned": b"by form"}
    assert local_files(run.directory / "back") == FILES


@contextmanager
def s3fs_mount(run: Shell) -> Iterator[None]:
    """Mount the bucket at ``mount``, with an empty cache."""
    run("s3fs --version")
    if not os.access("/dev/fuse", os.R_OK | os.W_OK):
        skip_unsupported("s3fs needs /dev/fuse")
    point, found = run.directory / "mount", run.environment
    point.mkdir(exist_ok=True)
    passwords = run.directory / "passwords"
    passwords.touch(0o600)
    passwords.write_text(f"{found['AWS_ACCESS_KEY_ID']}:{found['AWS_SECRET_ACCESS_KEY']}\n")
    options = f"url={found['AWS_ENDPOINT_URL']},endpoint=us-east-1,use_path_request_style,passwd_file={passwords}"
    command = ["s3fs", run.bucket, str(point), "-f", "-o", f"{options},multipart_size=5"]
    # s3fs unmounts when it is terminated.
    with background_process(command, env=found, stdin=subprocess.DEVNULL) as process:
        wait_for(lambda: point.is_mount() or process.poll() is not None)
        assert point.is_mount()
        yield


@client("s3fs-fuse", "libcurl")
def test_s3fs(run: Shell, fs: Client) -> None:
    """`cp -a` into and out of a mount, keeping modes and times; rename a directory, append, `rm -r`"""
    fs.mkdir(f"/{run.bucket}")
    with s3fs_mount(run):
        run("cp -a source mount/first && mv mount/first mount/tree && echo 1 > mount/log && echo 2 >> mount/log")
    assert stored_files(fs, f"/{run.bucket}") == {"log": b"1\n2\n"} | {
        f"tree/{name}": data for name, data in FILES.items()
    }
    with s3fs_mount(run):
        run("cp -a mount/tree back && rm -r mount/tree mount/log")
    assert (local_files(run.directory / "back"), modes_and_mtimes(run.directory / "back")) == (FILES, {(MODE, MTIME)})
    assert list(fs.list(f"/{run.bucket}")) == []


@client("curl", "libcurl")
def test_curl(run: Shell, fs: Client) -> None:
    """`--aws-sigv4`: upload with metadata, download, delete"""
    curl = (
        'curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" '
        "-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' $AWS_ENDPOINT_URL/$BUCKET"
    )
    run(f"{curl} -X PUT && {curl}/large -T source/x/large -H 'x-amz-meta-colour: red'")
    assert fs.stat(f"/{run.bucket}/large").metadata["colour"] == "red"
    assert run(f"{curl}/large").encode() == LARGE
    run(f"{curl}/large -X DELETE")
    assert stored_files(fs, f"/{run.bucket}") == {}


def test_go_clients_sign_with_version_2(run: Shell, fs: Client) -> None:
    use_mc(run)
    use_rclone(run)
    run('mc alias set old "$AWS_ENDPOINT_URL" "$AWS_ACCESS_KEY_ID" "$AWS_SECRET_ACCESS_KEY" --api s3v2')
    run("mc mb --with-lock old/$BUCKET && mc retention set --default governance 1d old/$BUCKET")
    run("rclone --s3-v2-auth copy source r:$BUCKET")  # one file has several parts
    assert stored_files(fs, f"/{run.bucket}") == FILES
    assert "GOVERNANCE" in run("mc retention info old/$BUCKET/x/large")


def test_compatibility_table_in_the_manual_matches_these_tests() -> None:
    tests = [test for name, test in globals().items() if name.startswith("test_") and hasattr(test, "pytestmark")]
    rows = [(*test.pytestmark[0].args, inspect.getdoc(test)) for test in tests]
    assert {family for _, family, _ in rows} == FAMILIES
    lines = [("Client", "SDK family", "Tested"), ("---",) * 3, *rows]
    table = "".join(f"| {' | '.join(line)} |\n" for line in lines)
    manual = (ROOT / "docs" / "reference" / "s3.md").read_text()
    assert f"\n{table}\n" in manual, f"docs/reference/s3.md needs this table:\n{table}"
