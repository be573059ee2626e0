"""Every ``user.`` attribute name that Linux allows is stored, without affecting other interfaces."""

import os

import pytest

from tests.interfaces.mount.conftest import SharedDirectory
from tests.interfaces.mount.handlers.xattr_names import NAMES

pytestmark = pytest.mark.cluster


def test_all_xattr_names_survive_a_write_and_a_rename(place: SharedDirectory) -> None:
    expected = {b"user." + name: b"%d\0" % number for number, name in enumerate(NAMES)}
    (place.here / "file").write_text("old")
    before = (place.here / "file").stat()
    for name, value in expected.items():
        os.setxattr(place.here / "file", name, value, os.XATTR_CREATE)
    after = (place.here / "file").stat()
    assert (after.st_mode, after.st_uid, after.st_mtime_ns) == (before.st_mode, before.st_uid, before.st_mtime_ns)
    (place.here / "file").write_text("new")
    (place.here / "file").rename(place.here / "moved")
    there = place.there / "moved"
    assert {os.fsencode(name): os.getxattr(there, name) for name in os.listxattr(there)} == expected
    assert place.fs.read(f"{place.path}/moved") == b"new"
    assert not any(key.startswith("s3:") for key in place.fs.stat(f"{place.path}/moved").metadata)
    for name in expected:
        os.removexattr(there, name)
    assert os.listxattr(there) == []


def test_metadata_that_cannot_be_an_attribute_is_not_listed(place: SharedDirectory) -> None:
    hidden = ["s3:tags", "x" * 251, "a\0b", "xattr:", "xattr:plain", "xattr:%00:"]
    place.fs.write(f"{place.path}/file", b"", metadata=dict.fromkeys([*hidden, "shown", "xattr:a:b"], "1"))
    assert sorted(os.listxattr(place.here / "file")) == ["user.a:b", "user.shown"]
