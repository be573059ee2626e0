"""Reads of the current files."""

import time

from raftfs import limits
from tests.system.interfaces.adapters import MOUNTS, Interfaces
from tests.system.interfaces.model import Model, files_in
from tests.system.interfaces.operations.base import Operation, offset_in, operation
from tests.system.interfaces.outcomes import Difference, expect_content


@operation
class Read(Operation):
    interfaces = ("library", "command", "http", "s3", "webdav", *MOUNTS)
    weight = 3
    path: str

    def run(self, interfaces: Interfaces, model: Model) -> None:
        expect_content(self.path, interfaces[self.via].read(self.path), model.content(self.path))


@operation
class ReadPart(Operation):
    interfaces = ("library", *MOUNTS)
    path: str
    position: int
    size: int

    def is_possible(self, model: Model) -> bool:
        return bool(model.content(self.path)) and self.size > 0

    def run(self, interfaces: Interfaces, model: Model) -> None:
        content = model.content(self.path)
        start = offset_in(content, self.position)
        found = interfaces[self.via].read_range(self.path, start, start + self.size)
        expect_content(f"{self.path} from {start}", found, content[start : start + self.size])


@operation
class List(Operation):
    interfaces = ("library", "s3", *MOUNTS)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        found = interfaces[self.via].sizes()
        expected = {path: len(file.content) for path, file in model.files.items()}
        if found != expected and self.via in MOUNTS:  # a fault may have interrupted its watch
            time.sleep(limits.MOUNT_STALENESS_S_MAX)
            found = interfaces[self.via].sizes()
        if found != expected:
            raise Difference("wrong listing", f"found {found}, expected {expected}")


@operation
class SyncDown(Operation):
    """Update a local copy that was made after an earlier step."""

    interfaces = ("command",)
    weight = 2
    directory: str
    step: int

    def is_possible(self, model: Model) -> bool:
        return bool(files_in(model.files, self.directory))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        outdated = files_in(model.checkpoint(self.step).files, self.directory)
        found = interfaces.command.sync_down(self.directory, outdated)
        expected = files_in(model.files, self.directory)
        for name in found.keys() | expected.keys():
            expect_content(f"the local copy of {self.directory}/{name}", found.get(name), expected.get(name))
