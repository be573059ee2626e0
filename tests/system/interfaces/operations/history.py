"""Reading and restoring the state after an earlier step."""

import time

from raftfs import LifecycleRule
from raftfs.errors import Pruned
from tests.system.interfaces.adapters import Interfaces
from tests.system.interfaces.adapters.library import Library
from tests.system.interfaces.model import DIRECTORIES, PATHS, Deletion, Model, Version, content_of, files_in
from tests.system.interfaces.operations.base import Operation, operation
from tests.system.interfaces.outcomes import Difference, expect_content

_PRUNE_S_MAX = 10.0  # the snapshot of an earlier restore can keep a version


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
        if self.path in model.paths_with_forgotten:  # if that was the last version, the store asks for a revision
            return False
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
        if any(map(model.may_have_removed, DIRECTORIES)):
            # To keep its quota, a directory is first renamed back or undeleted, with the files that it had last.
            model.knows_versions = False
        model.replace_files(model.checkpoint(self.step).files)

    def run(self, interfaces: Interfaces, model: Model) -> None:
        if not interfaces[self.via].restore(model.checkpoint(self.step).revision):
            raise Difference("unexpected error", "some paths were not restored")


@operation
class RestoreAfterPruning(Operation):
    """Prune the old versions of a file, and roll the bucket back to a state that had one of them. Each path must be
    restored, or be reported and left as it is."""

    interfaces = ("library",)
    allows_faults = False
    is_predictable = False  # pruning follows a file through its renames, which the model does not
    path: str
    step: int

    def is_possible(self, model: Model) -> bool:
        earlier = model.checkpoint(self.step).files
        current = model.files
        was_replaced = self.path in earlier and self.path in current and earlier[self.path] is not current[self.path]
        return was_replaced and bool(earlier.keys() - current.keys())

    def run(self, interfaces: Interfaces, model: Model) -> None:
        library = interfaces.library
        checkpoint = model.checkpoint(self.step)
        self._prune(library)
        failed = library.fs.snapshots.restore(library.root, revision=checkpoint.revision).failed
        for path in PATHS:
            if library.absolute(path) in failed:
                found = library.read(path)
                if found not in self._contents_that_may_move_to(path, model):
                    expect_content(f"{path}, which was reported,", found, model.content(path))
            else:
                expect_content(path, library.read(path), content_of(checkpoint.files.get(path)))

    @staticmethod
    def _contents_that_may_move_to(path: str, model: Model) -> list[bytes | None]:
        """A directory that is renamed back takes its files along, even those that cannot be rolled back."""
        directory, _, name = path.rpartition("/")
        others = [other for other in model.files if other.endswith(f"/{name}")] if directory else []
        return [model.content(other) for other in others]

    def _prune(self, library: Library) -> None:
        library.fs.admin.lifecycle.set(library.root, [LifecycleRule(id="prune", prefix=self.path, noncurrent_s=1)])
        deadline = time.monotonic() + _PRUNE_S_MAX
        while len(library.fs.history.list(library.absolute(self.path)).versions) > 1 and time.monotonic() < deadline:
            time.sleep(0.1)
        library.fs.admin.lifecycle.set(library.root, [])
