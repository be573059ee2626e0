"""The ``raftfs`` command."""

import json
import shlex
import shutil
from pathlib import Path

from tests.system.interfaces.deployment import IS_OLDER_RELEASE, Deployment
from tests.system.interfaces.outcomes import Difference, Unavailable

_FAILURE = 1
_UNDELETE = ["undelete"] if IS_OLDER_RELEASE else ["history", "restore"]
_RESTORE = ["restore"] if IS_OLDER_RELEASE else ["snapshot", "restore"]
_NOT_FOUND = 3
_UNAVAILABLE = 5
_UNKNOWN_OUTCOME = 6


class Command:
    def __init__(self, deployment: Deployment, timeout_s: float, bucket: str) -> None:
        self._server = deployment.command_server
        self._options = ["--endpoint", deployment.cluster.url, "--timeout", str(timeout_s)]
        self._root = f"/{bucket}"
        self._output = deployment.scratch / "output"
        self._file = deployment.scratch / "file"
        self._directory = deployment.scratch / "directory"

    def run(self, *arguments: str | Path, tolerated: int = 0) -> int:
        """Run a command and return its exit code, which must be 0 or ``tolerated``."""
        editor = shlex.join(["sh", "-c", 'cat "$0" >> "$1"', str(self._file)])
        request = {
            "arguments": [*map(str, arguments), *self._options],
            "environment": {"VISUAL": editor},
            "output": str(self._output),
        }
        print(json.dumps(request), file=self._server.stdin, flush=True)
        code = int(self._server.stdout.readline())
        if code in (0, tolerated):
            return code
        detail = f"raftfs {arguments[0]} exited with {code}: {self._output.read_text()}"
        if code in (_UNAVAILABLE, _UNKNOWN_OUTCOME):
            raise Unavailable(detail, may_be_applied=code == _UNKNOWN_OUTCOME)
        raise Difference("unexpected error", detail)

    def read(self, path: str, revision: int | None = None) -> bytes | None:
        self._file.unlink(missing_ok=True)
        if self.run("get", self._absolute(path), self._file, *_revision_option(revision), tolerated=_NOT_FOUND):
            return None
        return self._file.read_bytes()

    def write(self, path: str, content: bytes) -> None:
        self._file.write_bytes(content)
        self.run("put", self._file, self._absolute(path))

    put = write

    def edit(self, path: str, appended: bytes) -> None:
        self._file.write_bytes(appended)
        self.run("edit", self._absolute(path))

    def copy(self, source: str, target: str) -> None:
        self.run("cp", self._absolute(source), self._absolute(target))

    def rename(self, source: str, target: str) -> None:
        self.run("mv", self._absolute(source), self._absolute(target))

    def remove(self, path: str) -> None:
        self.run("rm", "-r", self._absolute(path))

    def undelete(self, path: str, revision: int | None = None) -> None:
        replace = [] if revision is None else ["--replace"]
        self.run(*_UNDELETE, self._absolute(path), *_revision_option(revision), *replace)

    def restore(self, revision: int) -> bool:
        """Return whether all paths were restored."""
        return self.run(*_RESTORE, self._root, *_revision_option(revision), tolerated=_FAILURE) == 0

    def sync_up(self, directory: str, contents: dict[str, bytes]) -> None:
        self._fill_local_directory(contents)
        self.run("sync", "--delete", self._directory, f"raftfs:{self._absolute(directory)}")

    def sync_down(self, directory: str, contents: dict[str, bytes]) -> dict[str, bytes]:
        """Sync into a local directory that has ``contents``, and return what it has afterwards."""
        self._fill_local_directory(contents)
        self.run("sync", "--delete", f"raftfs:{self._absolute(directory)}", self._directory)
        return {file.name: file.read_bytes() for file in self._directory.iterdir() if file.name != ".raftfs-trash"}

    def _fill_local_directory(self, contents: dict[str, bytes]) -> None:
        shutil.rmtree(self._directory, ignore_errors=True)
        self._directory.mkdir()
        for name, content in contents.items():
            (self._directory / name).write_bytes(content)

    def _absolute(self, path: str) -> str:
        return f"{self._root}/{path}"


def _revision_option(revision: int | None) -> list[str]:
    if revision is None:
        return []
    return ["--revision", str(revision)] if IS_OLDER_RELEASE else ["--at", f"revision:{revision}"]
