"""Operations that change the content of files."""

from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.adapters.s3 import PART_BYTES_MIN
from tests.system.interfaces.model import Model, files_in
from tests.system.interfaces.operations.base import DataOperation, Operation, offset_in, operation, patched

_CHANGED_BYTES_MAX = 1024**2  # so that most chunks of a large file stay unchanged


@operation
class Write(DataOperation):
    interfaces = ("library", "command", "http", "s3", "webdav", *MOUNTS)
    weight = 3
    path: str

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, self.data)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].write(self.path, self.data)


@operation
class MultipartUpload(Write):
    interfaces = ("s3",)
    weight = 1

    def run(self, interfaces: Interfaces, model: Model) -> None:
        data = self.data
        starts = range(0, max(len(data), 1), PART_BYTES_MIN)
        interfaces.s3.upload_parts(self.path, [data[start : start + PART_BYTES_MIN] for start in starts])


@operation
class Append(DataOperation):
    interfaces = ("library", *MOUNTS)
    weight = 2
    path: str

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, (model.content(self.path) or b"") + self.data)

    def is_possible(self, model: Model) -> bool:
        return self.size > 0

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].append(self.path, self.data)


@operation
class Edit(Append):
    """``raftfs edit``, with an editor that appends."""

    interfaces = ("command",)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces.command.edit(self.path, self.data)


@operation
class Patch(DataOperation):
    interfaces = ("library", *MOUNTS)
    weight = 2
    path: str
    position: int

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files and self.size > 0

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, self.result(model))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].patch(self.path, offset_in(model.content(self.path), self.position), self.data)

    def result(self, model: Model) -> bytes:
        content = model.content(self.path)
        return patched(content, offset_in(content, self.position), self.data)


@operation
class PutChanged(Patch):
    """Upload a changed local copy of a file. For a large file, only the changed chunks are sent."""

    interfaces = ("library", "command")

    @property
    def data(self) -> bytes:
        return super().data[:_CHANGED_BYTES_MAX]

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].put(self.path, self.result(model))


@operation
class Truncate(Operation):
    interfaces = MOUNTS
    path: str
    size: int

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.path, model.content(self.path)[: self.size].ljust(self.size, b"\0"))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].truncate(self.path, self.size)


@operation
class SyncUp(DataOperation):
    """Sync a local copy of a directory in which ``a`` has changed, and which may lack ``b``."""

    interfaces = ("command",)
    weight = 2
    is_atomic = False
    directory: str
    position: int
    flag: bool

    def predict(self, model: Model) -> None:
        model.replace_directory(self.directory, self._local_files(model))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces.command.sync_up(self.directory, self._local_files(model))

    def _local_files(self, model: Model) -> dict[str, bytes]:
        contents = files_in(model.files, self.directory)
        old = contents.get("a", b"")
        contents["a"] = patched(old, offset_in(old, self.position), self.data)
        if self.flag:
            contents.pop("b", None)
        return contents
