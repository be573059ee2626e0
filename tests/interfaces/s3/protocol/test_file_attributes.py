"""Every interface handles file attributes as docs/reference/attributes.md specifies."""

import base64
import http.client
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import fsspec
import pytest

from raftfs import Client, limits
from raftfs_cli.main import run
from tests.interfaces.s3.conftest import Endpoint
from tests.interfaces.s3.protocol.other_interfaces import send, webdav

__all__ = ["webdav"]  # a fixture

PRIVATE = {"mode": "0100600", "uid": "1000", "gid": "100"}
OUTDATED = {"mtime": "1000000000", "ctime": "1000000000", "md5chksum": "b2xk", "s3:sums": "3 0123"}


class TargetFile(NamedTuple):
    """The file ``path`` (the object "f" in ``bucket``), clients that reach it, and a local file containing "new"."""

    fs: Client
    s3: Any
    webdav: str
    bucket: str
    path: str
    local: Path

    def http(self, method: str, target: str, body: bytes = b"", **headers: str) -> http.client.HTTPResponse:
        token = f"Bearer {self.fs.options.token}"
        return send(self.fs.options.endpoints[0], method, target, body, Authorization=token, **headers)

    def dav(self, method: str, path: str, body: bytes = b"", **headers: str) -> http.client.HTTPResponse:
        return send(self.webdav, method, path, body, Authorization=f"Bearer {self.fs.options.token}", **headers)

    def write_source(self) -> str:
        return self.fs.write(f"/{self.bucket}/source", b"new").path


@pytest.fixture
def place(
    endpoint: Endpoint, s3: Any, webdav: str, bucket: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> TargetFile:
    for name, value in {
        "RAFTFS_ENDPOINTS": endpoint.fs.options.endpoints[0],
        "RAFTFS_TOKEN": endpoint.fs.options.token or "",
        "VISUAL": "sed -i s/old/new/",
        "XDG_STATE_HOME": str(tmp_path / "state"),
    }.items():
        monkeypatch.setenv(name, value)
    (tmp_path / "local").mkdir()
    (tmp_path / "local/f").write_bytes(b"new")
    path = endpoint.fs.write(f"/{bucket}/f", b"old", metadata=PRIVATE | OUTDATED).path
    return TargetFile(endpoint.fs, s3, webdav, bucket, path, tmp_path / "local/f")


def write_in_transaction(place: TargetFile) -> None:
    with place.fs.transaction() as changes:
        changes.write(place.path, b"new")


def write_with_tus(place: TargetFile) -> None:
    tus = {"Tus_Resumable": "1.0.0"}
    named = f"path {base64.b64encode(place.path.encode()).decode()}"
    upload = place.http("POST", "/v1/uploads", Upload_Length="3", Upload_Metadata=named, **tus).headers["Location"]
    target = f"/v1/uploads/{upload.rpartition('/')[2]}"
    place.http("PATCH", target, b"new", Upload_Offset="0", Content_Type="application/offset+octet-stream", **tus)


def write_multipart(place: TargetFile) -> None:
    key = {"Bucket": place.bucket, "Key": "f"}
    key["UploadId"] = place.s3.create_multipart_upload(**key)["UploadId"]
    part = {"PartNumber": 1, "ETag": place.s3.upload_part(**key, PartNumber=1, Body=b"new")["ETag"]}
    place.s3.complete_multipart_upload(**key, MultipartUpload={"Parts": [part]})


def write_with_fsspec(place: TargetFile, mode: str) -> None:
    with fsspec.filesystem("raftfs", skip_instance_cache=True).open(place.path, mode) as file:
        file.write(b"new")


WRITERS: dict[str, Callable[[TargetFile], object]] = {
    "write": lambda at: at.fs.write(at.path, b"new"),
    "large write": lambda at: at.fs.write(at.path, bytes(2 * limits.CHUNK_BYTES) + b"new"),
    "append": lambda at: at.fs.append(at.path, b"new"),
    "compose": lambda at: at.fs.compose(at.path, [at.path, b"new"]),
    "copy": lambda at: at.fs.copy(at.write_source(), at.path, replace=True),
    "transaction": write_in_transaction,
    "HTTP": lambda at: at.http("PUT", f"/v1/files{at.path}", b"new"),
    "tus": write_with_tus,
    "raftfs put": lambda at: run(["put", str(at.local), at.path]),
    "raftfs edit": lambda at: run(["edit", at.path]),
    "raftfs sync": lambda at: run(["sync", str(at.local.parent), f"raftfs:/{at.bucket}"]),
    "S3": lambda at: at.s3.put_object(Bucket=at.bucket, Key="f", Body=b"new"),
    "S3 multipart": write_multipart,
    "S3 copy": lambda at: at.s3.copy_object(Bucket=at.bucket, Key="f", CopySource=at.write_source()),
    "WebDAV": lambda at: at.dav("PUT", at.path, b"new"),
    "WebDAV copy": lambda at: at.dav("COPY", at.write_source(), Destination=at.webdav + at.path),
    "fsspec": lambda at: write_with_fsspec(at, "wb"),
    "fsspec append": lambda at: write_with_fsspec(at, "ab"),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_overwrite_keeps_mode_and_owner_but_drops_times_and_checksums(place: TargetFile, writer: str) -> None:
    WRITERS[writer](place)
    assert place.fs.read(place.path).endswith(b"new")
    found = place.fs.stat(place.path).metadata.items()
    assert PRIVATE.items() <= found
    assert not OUTDATED.items() & found


def test_putting_an_executable_does_not_make_a_private_file_readable(place: TargetFile) -> None:
    place.local.chmod(0o755)
    assert place.fs.put(place.local, place.path).metadata == PRIVATE | {"mode": "0100700"}


@pytest.mark.parametrize("both", [False, True])
@pytest.mark.parametrize("data", [b"new", b"newer"])
def test_sync_changes_only_the_execute_bits(place: TargetFile, data: bytes, both: bool) -> None:
    def sync(*options: str) -> None:
        assert run(["sync", *options, str(place.local.parent), f"raftfs:/{place.bucket}"]) == 0

    place.local.chmod(0o755)
    sync()
    options = ["--both"] * both
    sync(*options)
    assert place.fs.stat(place.path).metadata["mode"] == "0100700"
    place.local.write_bytes(data)
    place.local.chmod(0o644)
    for _ in range(2):
        sync(*options)
        assert PRIVATE.items() <= place.fs.stat(place.path).metadata.items()
        assert not os.access(place.local, os.X_OK)


def test_sync_within_the_store_makes_exact_copies(place: TargetFile) -> None:
    place.fs.write(f"/{place.bucket}-source/f", b"new", metadata={"mtime": "5", "ctime": "6"}, parents=True)
    assert run(["sync", f"raftfs:/{place.bucket}-source", f"raftfs:/{place.bucket}"]) == 0
    assert place.fs.stat(place.path).metadata == {"mtime": "5", "ctime": "6"}


def test_restore_and_rename_preserve_metadata_exactly(place: TargetFile, tmp_path: Path) -> None:
    original = place.fs.write(f"/{place.bucket}/plain", b"new", metadata={"ctime": "5"})
    assert run(["backup", "create", str(tmp_path / "backup"), "--no-secrets", "--no-former-versions"]) == 0
    restores: list[Callable[[], object]] = [
        lambda: place.fs.trash.restore(original.path, revision=original.revision, replace=True),
        lambda: run(["backup", "restore", str(tmp_path / "backup"), "--path", original.path, "--replace"]),
    ]
    for restore in restores:
        place.fs.write(original.path, b"other", metadata=PRIVATE)
        restore()
        assert (place.fs.read(original.path), place.fs.stat(original.path).metadata) == (b"new", original.metadata)
    assert place.fs.rename(original.path, place.path, replace=True).metadata == original.metadata


def test_ls_and_find_use_the_preserved_time(place: TargetFile, capfd: pytest.CaptureFixture[str]) -> None:
    def output(*words: str) -> list[str]:
        assert run(list(words)) == 0
        return capfd.readouterr().out.splitlines()

    top = f"/{place.bucket}"
    place.fs.write(f"{top}/nonsense", b"", metadata={"mtime": "999999999999"})
    place.fs.write(f"{top}/mc", b"", metadata={"mc-attrs": "mtime:1600000000#0"})
    listed = [(line.split()[3][:4], line.split()[-1]) for line in output("ls", "-lt", top)]
    assert listed == [(time.strftime("%Y"), "nonsense"), ("2020", "mc"), ("2001", "f")]
    assert output("find", top, "--age", "+30") == [f"{top}/f", f"{top}/mc"]


PRIVATE_DIRECTORY = {"mode": "042700", "uid": "1000", "gid": "100"}


def test_writing_a_directory_key_keeps_mode_and_owner(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    s3.put_object(Bucket=bucket, Key="d/f")
    endpoint.fs.set_metadata(f"/{bucket}/d", PRIVATE_DIRECTORY | {"old": "1"})
    s3.put_object(Bucket=bucket, Key="d/")
    assert s3.head_object(Bucket=bucket, Key="d/")["Metadata"] == PRIVATE_DIRECTORY
    s3.copy_object(Bucket=bucket, Key="d/", CopySource=f"{bucket}/d/f")
    assert s3.head_object(Bucket=bucket, Key="d/")["Metadata"] == PRIVATE_DIRECTORY
    s3.copy_object(
        Bucket=bucket, Key="d/", CopySource=f"{bucket}/d/", MetadataDirective="REPLACE", Metadata={"uid": "7"}
    )
    assert s3.head_object(Bucket=bucket, Key="d/")["Metadata"] == PRIVATE_DIRECTORY | {"uid": "7"}


@pytest.mark.parametrize("version", [{}, {"VersionId": "null"}])
def test_deleting_a_directory_key_keeps_mode_and_owner(endpoint: Endpoint, s3: Any, bucket: str, version: Any) -> None:
    if version:
        endpoint.fs.buckets.set(bucket, versioning="Enabled")
    s3.put_object(Bucket=bucket, Key="d/f")
    s3.put_object(Bucket=bucket, Key="d/", Metadata=PRIVATE_DIRECTORY | {"other": "1"})
    s3.delete_object(Bucket=bucket, Key="d/", **version)
    assert endpoint.fs.stat(f"/{bucket}/d").metadata == PRIVATE_DIRECTORY | {"s3:implicit": "true"}
    for prefix in ("", "d/"):
        assert [one["Key"] for one in s3.list_objects_v2(Bucket=bucket, Prefix=prefix)["Contents"]] == ["d/f"]
        assert [one["Key"] for one in s3.list_object_versions(Bucket=bucket, Prefix=prefix)["Versions"]] == ["d/f"]
    with pytest.raises(s3.exceptions.NoSuchKey):
        s3.get_object(Bucket=bucket, Key="d/")

    s3.put_object(Bucket=bucket, Key="d/")
    assert s3.head_object(Bucket=bucket, Key="d/")["Metadata"] == PRIVATE_DIRECTORY
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "d/", **version}, {"Key": "d/f"}]})
    assert "Contents" not in s3.list_objects_v2(Bucket=bucket)
