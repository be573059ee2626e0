"""Things that happen while a program has a file open."""

import io
import time
from typing import IO

from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.model import Model
from tests.system.interfaces.operations.base import DataOperation, Operation, offset_in, operation
from tests.system.interfaces.outcomes import Difference, expect_content

_LINE = b"the job is still running\n"
_LINES = 150
_LINE_PERIOD_S = 0.2
"""The lines take 30 s. That is three times the documented limit for unsaved data, to allow for a busy machine."""
_SENT_BYTES = 24 * 1024**2  # more than a part, so that the seek goes into data that the cluster already has
_REPEATED_BYTES_MIN = 1024**2


@operation
class WriteOpenFile(DataOperation):
    """Write or append through a file object of the library. A write then overwrites and truncates some of its data."""

    interfaces = ("library",)
    weight = 2
    path: str
    position: int
    flag: bool

    def predict(self, model: Model) -> None:
        file = io.BytesIO()
        if self.flag:
            file.write(model.content(self.path) or b"")
        self._fill(file)
        model.write(self.path, file.getvalue())

    def is_possible(self, model: Model) -> bool:
        return self.size > 0

    def run(self, interfaces: Interfaces, model: Model) -> None:
        library = interfaces.library
        with library.fs.open(library.absolute(self.path), "ab" if self.flag else "wb") as file:
            self._fill(file)

    def _fill(self, file: IO[bytes]) -> None:
        data = self.data
        file.write(data)
        if not self.flag:
            file.write(data * (_SENT_BYTES // len(data)) if len(data) >= _REPEATED_BYTES_MIN else b"")
            file.seek(offset_in(data, self.position))
            file.write(data[:100][::-1])
            file.truncate(len(data))


@operation
class RenameBeforeClose(DataOperation):
    """Write a file and rename it before closing it. Others must see the old or the new content of the target."""

    interfaces = MOUNTS
    allows_faults = False
    path: str
    target: str

    def is_possible(self, model: Model) -> bool:
        return self.path != self.target

    def predict(self, model: Model) -> None:
        model.allow_drafts(self.path)
        model.remove(self.path)
        self.predict_write(model, self.target, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        mount = interfaces[self.via]
        with (mount.root / self.path).open("wb") as file:
            file.write(self.data)
            file.flush()
            mount.rename(self.path, self.target)
            found = interfaces.library.read(self.target)
            expect_content(f"{self.target} before close", found, self.data, model.content(self.target))


@operation
class AppendAcrossRename(DataOperation):
    """Append to a file, which the library renames halfway through."""

    interfaces = MOUNTS
    allows_faults = False
    path: str
    target: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files and self.path != self.target

    def predict(self, model: Model) -> None:
        renamed = model.files[self.path]
        model.allow_drafts(self.path)
        model.remove(self.path)
        self.predict_write(model, self.target, renamed.content + self.data)
        model.allow_hiding(self.target, renamed.version_id)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        data = self.data
        with (interfaces[self.via].root / self.path).open("ab") as file:
            file.write(data[: self.size // 2])
            file.flush()
            interfaces.library.rename(self.path, self.target)
            file.write(data[self.size // 2 :])


@operation
class ReadAcrossOverwrite(DataOperation):
    """Read a file, which S3 overwrites halfway through. The reader keeps the version that it opened."""

    interfaces = ("library", *MOUNTS)
    allows_faults = False
    path: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files

    def predict(self, model: Model) -> None:
        model.write(self.path, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        content = model.content(self.path)
        with interfaces[self.via].open(self.path) as file:
            found = file.read(len(content) // 2)
            interfaces.s3.write(self.path, self.data)
            found += file.read()
        expect_content(f"the open file {self.path}", found, content)


@operation
class WriteSteadily(Operation):
    """Like ``job > log``: write lines without a pause long enough to count as idle, until others see the first one.
    Before that, they see the old content, or an empty file."""

    interfaces = MOUNTS[:1]
    allows_faults = False
    path: str

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, _LINE * _LINES)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        with (interfaces[self.via].root / self.path).open("wb", buffering=0) as file:
            for lines in range(1, _LINES + 1):
                file.write(_LINE)
                time.sleep(_LINE_PERIOD_S)
                saved = interfaces.library.read(self.path)
                if saved and saved != model.content(self.path):
                    expect_content(self.path, saved, (_LINE * lines)[: len(saved)])
                    file.write(_LINE * (_LINES - lines))
                    return
        raise Difference("unsaved data", f"{self.path} had no new line after {_LINES * _LINE_PERIOD_S:g} s of writing")
