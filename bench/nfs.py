"""NFS 4 without the kernel's help, for ``bench.mount``: the server nfs-ganesha, and the client libnfs (Debian:
``nfs-ganesha-vfs`` and ``libnfs-utils``). It keeps one copy."""

from __future__ import annotations

import ctypes
import ctypes.util
import os
import subprocess
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from bench import peers
from bench.turns import folder
from raftfs.testing.ports import HOST, free_ports

_WRITE_BYTES: Final = 3000  # libnfs 4 cannot encode more in one call of NFS 4
_CONFIG: Final = """
NFS_CORE_PARAM {{ NFS_Port = {port}; Protocols = 4; Enable_NLM = false; Enable_RQUOTA = false; Bind_addr = {host}; }}
NFSv4 {{ Graceless = true; RecoveryRoot = {dir}/recovery; }}
EXPORT {{ Export_Id = 1; Path = {files}; Pseudo = /files; Access_Type = RW; Squash = No_Root_Squash; SecType = sys;
  FSAL {{ Name = VFS; }} }}
"""


class Nfs:
    """A running NFS server. ``files``: the directory that it serves."""

    def __init__(self, files: Path, port: int) -> None:
        self.files, self._port = files, port
        self._library = ctypes.CDLL(ctypes.util.find_library("nfs"))
        self._library.nfs_init_context.restype = ctypes.c_void_p
        self._library.nfs_get_error.restype = ctypes.c_char_p
        self._context = ctypes.c_void_p()

    def _url(self, name: str) -> str:
        return f"nfs://{HOST}/files/{name}?version=4&nfsport={self._port}"

    def _call(self, name: str, *arguments: object) -> None:
        if (result := getattr(self._library, f"nfs_{name}")(self._context, *arguments)) < 0:
            raise OSError(-result, self._library.nfs_get_error(self._context).decode())

    def unpack(self, archive: Path) -> float:
        """Write the files of an archive as ``tar x`` does. Return the seconds."""
        self._context = ctypes.c_void_p(self._library.nfs_init_context())  # the server has forgotten an earlier client
        assert self._library.nfs_parse_url_dir(self._context, self._url("").encode()) != 0
        self._call("mount", HOST.encode(), b"/files")
        begun, made = time.perf_counter(), set[str]()
        with tarfile.open(archive) as entries:
            for entry in entries:
                for above in reversed([str(path) for path in Path(entry.name).parents[:-1]]):
                    if above not in made:
                        self._call("mkdir", f"/{above}".encode())
                        made.add(above)
                content, file = entries.extractfile(entry), ctypes.c_void_p()
                assert content is not None
                data = content.read()
                flags = os.O_CREAT | os.O_EXCL | os.O_WRONLY
                self._call("open2", f"/{entry.name}".encode(), flags, 0o644, ctypes.byref(file))
                for start in range(0, len(data), _WRITE_BYTES):
                    part = data[start : start + _WRITE_BYTES]
                    self._call("write", file, ctypes.c_uint64(len(part)), part)
                self._call("close", file)
        return time.perf_counter() - begun

    def read(self, name: str) -> None:
        subprocess.run(["nfs-cat", self._url(name)], check=True, stdout=subprocess.DEVNULL)


def is_here() -> bool:
    """Return True if this machine can run the server and the client; else print what is missing."""
    if os.geteuid() == 0 and not peers.lacks("ganesha.nfsd") and not peers.lacks("nfs-cat"):
        return True
    print("NFS is not measured: it takes root, and Debian's nfs-ganesha-vfs and libnfs-utils")
    return False


@contextmanager
def server(dir: Path) -> Iterator[Nfs]:
    """Run the server. It keeps its own files in ``dir``, too."""
    (port,), files = free_ports(1), folder(dir, "files")
    folder(dir, "recovery")
    (dir / "config").write_text(_CONFIG.format(port=port, host=HOST, dir=dir, files=files))
    arguments = ["-F", "-f", dir / "config", "-L", dir / "log", "-p", dir / "pid"]
    with peers.running("ganesha.nfsd", arguments, dir):
        peers.wait(lambda: "NFS SERVER INITIALIZED" in (dir / "log").read_text() or None, "NFS")
        yield Nfs(files, port)
