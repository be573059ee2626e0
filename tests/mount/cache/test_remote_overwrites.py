"""How a mount shows a file that was overwritten through another interface."""

from __future__ import annotations

import os
import stat

from tests.mount.conftest import SharedDirectory


def test_put_preserves_mode_and_owner_but_updates_mtime(place: SharedDirectory) -> None:
    file = place.here / "private"
    file.write_bytes(b"old")
    file.chmod(0o600)
    os.utime(file, (5, 5))
    place.fs.set_metadata(f"{place.path}/private", {"uid": "1000", "gid": "100"})
    written = place.fs.write(f"{place.path}/private", b"new")
    seen = (place.there / "private").stat()
    assert (seen.st_mode, seen.st_uid, seen.st_gid) == (stat.S_IFREG | 0o600, 1000, 100)
    assert seen.st_mtime_ns == written.modified_ms * 10**6
