"""S3 clients can use files to which a mount has given extended attributes of any name."""

from typing import Any

from raftfs.interfaces.mount.handlers import xattrs
from tests.interfaces.mount.handlers.xattr_names import NAMES
from tests.interfaces.s3.conftest import Endpoint


def test_xattr_names_that_are_invalid_in_headers_are_omitted(endpoint: Endpoint, s3: Any, bucket: str) -> None:
    endpoint.fs.write(f"/{bucket}/file", b"data")
    for name in NAMES:
        endpoint.fs.set_metadata(
            f"/{bucket}/file", xattrs.metadata_changes_for_setxattr({}, b"user." + name, b"value", 0)
        )
    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/file")
    found = s3.get_object(Bucket=bucket, Key="copy")
    assert (found["Body"].read(), found["Metadata"], found["MissingMeta"]) == (
        b"data",
        {"case": "value"},
        len(NAMES) - 1,
    )
    assert xattrs.list_xattr_names(endpoint.fs.stat(f"/{bucket}/copy").metadata).count(b"\0") == len(NAMES)
