"""ID-mapped mounts, which container runtimes make for containers in a user namespace (Linux 6.12)."""

import ctypes
import errno
import os
import re
import stat
import struct
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.interfaces.mount.conftest import SharedDirectory
from tests.interfaces.mount.system_calls import ADA, BOB, CREATE_BY_KIND, as_user, libc, portable_stat

FIRST_HOST_ID: Final = 1_000_000  # root in the container
_OPEN_TREE, _MOUNT_SETATTR = 428, 442  # system calls, with the same numbers on all architectures
_AT_FDCWD, _AT_EMPTY_PATH, _OPEN_TREE_CLONE, _MOUNT_ATTR_IDMAP = -100, 0x1000, 1, 0x100000

pytestmark = [pytest.mark.cluster, pytest.mark.skipif(os.getuid() != 0, reason="only root may map IDs")]


@pytest.fixture
def user_namespace() -> Iterator[int]:
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (6, 12):
        pytest.skip("ID-mapped FUSE mounts require Linux 6.12")
    command = ["unshare", "--user", "sh", "-c", "echo; read _"]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdout is not None
        if not process.stdout.readline():
            pytest.skip("this machine has no user namespaces")
        try:
            for name in ("uid_map", "gid_map"):
                Path(f"/proc/{process.pid}/{name}").write_text(f"0 {FIRST_HOST_ID} 65536")
        except PermissionError:
            pytest.skip("this process may not map these IDs")
        with open(f"/proc/{process.pid}/ns/user", "rb") as namespace:
            yield namespace.fileno()


@pytest.fixture
def mapped(place: SharedDirectory, user_namespace: int, monkeypatch: pytest.MonkeyPatch) -> SharedDirectory:
    """Change into an ID-mapped clone of ``place.here``. It is attached nowhere, and ends with the test."""
    place.here.chmod(0o777)
    tree = libc.syscall(_OPEN_TREE, _AT_FDCWD, bytes(place.here), _OPEN_TREE_CLONE | os.O_CLOEXEC)
    if tree < 0 and ctypes.get_errno() in (errno.EPERM, errno.ENOSYS):
        pytest.skip("this process may not clone mounts")
    try:
        attributes = struct.pack("4Q", _MOUNT_ATTR_IDMAP, 0, 0, user_namespace)
        size = ctypes.c_size_t(len(attributes))
        failed = libc.syscall(_MOUNT_SETATTR, tree, b"", _AT_EMPTY_PATH, attributes, size)
        assert not failed, os.strerror(ctypes.get_errno())
        monkeypatch.chdir(f"/proc/self/fd/{tree}")
    finally:
        os.close(tree)
    return place


def test_the_store_has_the_ids_that_the_container_sees(mapped: SharedDirectory) -> None:
    for kind in ("file", "directory", "fifo", "symlink"):
        with as_user(FIRST_HOST_ID + ADA, FIRST_HOST_ID + BOB):
            CREATE_BY_KIND[kind](kind)
        assert portable_stat(kind)[1:3] == (FIRST_HOST_ID + ADA, FIRST_HOST_ID + BOB)
        assert portable_stat(str(mapped.there / kind))[1:3] == (ADA, BOB)
    with as_user(FIRST_HOST_ID + ADA, FIRST_HOST_ID + ADA):
        os.chown("directory", -1, FIRST_HOST_ID + ADA)
    assert mapped.fs.stat(f"{mapped.path}/directory").metadata["gid"] == str(ADA)


def test_modes_are_enforced_for_the_mapped_users(mapped: SharedDirectory) -> None:
    private = Path("private")
    with as_user(FIRST_HOST_ID + ADA, FIRST_HOST_ID + ADA):
        private.touch(0o600)
        private.write_text("secret")
        assert private.read_text() == "secret"
    for other in (FIRST_HOST_ID + BOB, ADA):
        with as_user(other, other), pytest.raises(PermissionError):
            private.read_text()


def test_only_the_owner_clears_set_id_bits_with_an_empty_chown(
    place: SharedDirectory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The kernel does not check this call, and does not name its caller once any mount may be ID-mapped."""
    place.here.chmod(0o755)
    monkeypatch.chdir(place.here)
    program = Path("program")
    program.touch()
    os.chown(program, ADA, ADA)
    for uid, expected in ((BOB, 0o4755), (ADA, 0o755), (0, 0o755)):
        program.chmod(0o4755)
        with as_user(uid, uid):
            os.chown(program, -1, -1)
        assert stat.S_IMODE(program.stat().st_mode) == expected
