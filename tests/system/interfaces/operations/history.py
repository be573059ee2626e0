"""Reading and restoring the state after an earlier step."""

from __future__ import annotations

from raftfs.errors import Pruned
from tests.system.interfaces.adapters import Interfaces
from tests.system.interfaces.model import PATHS, Deletion, Model, Version, content_of, files_in
from tests.system.interfaces.operations.base import Operation, operation
from tests.system.interfaces.outcomes import Difference, expect_content


@operation
class ReadRevision(Operation):
    interfaces = ("library", "command")
    weight = 2
    path: str
    step: int

    def run(self, interfaces: Interfaces, model: Model) -> None:
        checkpoint = model.checkpoint(self.step)
        version = checkpoint.files.get(self.path)
        allowed = [content_of(version)]
        if model.may_be_lost(version):
            allowed.append(None)
        try:
            found = interfaces[self.via].read(self.path, checkpoint.revision)
        except Pruned:
            found = None
        expect_content(f"{self.path} at revision {checkpoint.revision}", found, *allowed)


@operation
class Undelete(Operation):
    """Bring back the file that was deleted last."""

    interfaces = ("library", "command")
    path: str

    def is_possible(self, model: Model) -> bool:
        match model.histories[self.path]:
            case (Deletion(), Version() as deleted, *_):
                return not model.may_be_lost(deleted)
        return False

    def predict(self, model: Model) -> None:
        model.write(self.path, model.histories[self.path][1].content)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].undelete(self.path)


@operation
class UndeleteRevision(Operation):
    interfaces = ("library", "command")
    path: str
    step: int

    def is_possible(self, model: Model) -> bool:
        version = model.checkpoint(self.step).files.get(self.path)
        return version is not None and not model.may_be_lost(version)

    def predict(self, model: Model) -> None:
        model.write(self.path, model.checkpoint(self.step).files[self.path].content)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].undelete(self.path, model.checkpoint(self.step).revision)


@operation
class UndeleteDirectory(Operation):
    interfaces = ("library", "command")
    directory: str
    step: int

    def is_possible(self, model: Model) -> bool:
        files = model.checkpoint(self.step).files
        return bool(files_in(files, self.directory)) and not any(map(model.may_be_lost, files.values()))

    def predict(self, model: Model) -> None:
        model.replace_directory(self.directory, files_in(model.checkpoint(self.step).files, self.directory))

    def run(self, interfaces: Interfaces, model: Model) -> None:
        interfaces[self.via].undelete(self.directory, model.checkpoint(self.step).revision)


@operation
class Restore(Operation):
    """Roll the bucket back."""

    interfaces = ("library", "command")
    is_atomic = False
    step: int

    def is_possible(self, model: Model) -> bool:
        return not any(map(model.may_be_lost, model.checkpoint(self.step).files.values()))

    def predict(self, model: Model) -> None:
        files = model.checkpoint(self.step).files
        for path in PATHS:
            if path in files:
                model.write(path, files[path].content)
            elif path in model.files:
                model.remove(path)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        if not interfaces[self.via].restore(model.checkpoint(self.step).revision):
            raise Difference("unexpected error", "some paths were not restored")


@operation
class RestoreIncomplete(Operation):
    """Roll the bucket back to a state of which the history has lost a file. The other missing files must come back."""

    interfaces = ("library", "command")
    allows_faults = False
    is_predictable = False  # a lost file is left as it is, under whichever name it has now
    step: int

    def is_possible(self, model: Model) -> bool:
        files = model.checkpoint(self.step).files
        lost = {path for path, version in files.items() if model.may_be_lost(version)}
        return bool(lost) and bool(files.keys() - lost - model.files.keys())

    def run(self, interfaces: Interfaces, model: Model) -> None:
        checkpoint = model.checkpoint(self.step)
        is_complete = interfaces[self.via].restore(checkpoint.revision)
        for path in PATHS:
            wanted = checkpoint.files.get(path)
            allowed = [content_of(wanted)]
            if not is_complete and (model.may_be_lost(wanted) or path in model.files):
                allowed.append(model.content(path))
            expect_content(path, interfaces.library.read(path), *allowed)
