"""Copies, renames and deletions of files and directories."""

from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.model import DIRECTORIES, Model, files_in
from tests.system.interfaces.operations.base import Operation, offset_in, operation


@operation
class Copy(Operation):
    interfaces = ("library", "command", "s3", "webdav", *MOUNTS)
    weight = 2
    path: str
    target: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files and (self.path != self.target or self.via == "s3")

    def predict(self, model: Model) -> None:
        self.predict_write(model, self.target, model.content(self.path))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].copy(self.path, self.target)


@operation
class UploadPartCopy(Operation):
    """Copy a file from an offset to its end."""

    interfaces = ("s3",)
    weight = 2
    path: str
    target: str
    position: int

    def is_possible(self, model: Model) -> bool:
        return bool(model.content(self.path))

    def predict(self, model: Model) -> None:
        content = model.content(self.path)
        model.write(self.target, content[offset_in(content, self.position) :])

    def run(self, interfaces: Interfaces, model: Model) -> None:
        content = model.content(self.path)
        part = {"CopySource": f"{interfaces.s3.bucket}/{self.path}"}
        if offset := offset_in(content, self.position):
            part["CopySourceRange"] = f"bytes={offset}-{len(content) - 1}"
        interfaces.s3.upload_parts(self.target, [part])


@operation
class Rename(Operation):
    interfaces = ("library", "command", "webdav", *MOUNTS)
    weight = 3
    path: str
    target: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files and self.path != self.target

    def predict(self, model: Model) -> None:
        model.write(self.target, model.content(self.path))
        model.remove(self.path)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].rename(self.path, self.target)


@operation
class Remove(Operation):
    interfaces = ("library", "command", "s3", "webdav", *MOUNTS)
    path: str

    def is_possible(self, model: Model) -> bool:
        return self.path in model.files

    def predict(self, model: Model) -> None:
        model.remove(self.path)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].remove(self.path)


@operation
class RemoveDirectory(Operation):
    interfaces = ("library", "command", "webdav")
    directory: str

    def is_possible(self, model: Model) -> bool:
        return bool(files_in(model.files, self.directory))

    def predict(self, model: Model) -> None:
        model.replace_directory(self.directory, {})

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].remove(self.directory)


@operation
class CopyDirectory(Operation):
    """Replace the other directory with a copy of this one."""

    interfaces = ("library", "webdav")
    directory: str

    @property
    def other(self) -> str:
        return next(other for other in DIRECTORIES if other != self.directory)

    def is_possible(self, model: Model) -> bool:
        return bool(files_in(model.files, self.directory))

    def predict(self, model: Model) -> None:
        model.replace_directory(self.other, files_in(model.files, self.directory))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].copy(self.directory, self.other)


@operation
class RenameDirectory(CopyDirectory):
    """Rename a directory over the other one."""

    interfaces = ("library", "webdav", *MOUNTS)
    weight = 2

    def is_possible(self, model: Model) -> bool:
        if self.via in MOUNTS and files_in(model.files, self.other):  # POSIX replaces only empty directories
            return False
        return super().is_possible(model)

    def predict(self, model: Model) -> None:
        super().predict(model)
        model.replace_directory(self.directory, {})

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].rename(self.directory, self.other)
