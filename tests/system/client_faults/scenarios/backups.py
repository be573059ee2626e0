"""``backup create`` and ``backup prune``. Every backup that is visible is intact, and a reported one is not lost."""

from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from raftfs.common.disk import fsync
from raftfs.copying import backup
from raftfs.errors import CorruptData, InvalidRequest, NotFound
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.machine import Result
from tests.system.client_faults.scenario import Scenario, Violation, require


def data_is_not_flushed() -> None:
    fsync.sync_data = lambda *_: None
    fsync.sync_disposable = lambda _: None


def names_are_not_flushed() -> None:
    fsync.sync_directory = lambda _: None


class Backups(Scenario):
    faults = tuple(kind for kind in FaultKind if kind is not FaultKind.QUOTA)

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.current: dict[str, bytes] = {}

    def change(self) -> None:
        for _ in range(5):
            path = f"{self.top}/{self.rng.randrange(10)}"
            self.current[path] = self.new_content()
            self.store.write(path, self.current[path])

    def verify_and_read(self, location: Path) -> dict[str, bytes]:
        """Return the scenario's files in the newest backup."""
        found = {}
        try:
            with closing(backup.open_source(location)) as source:
                findings = backup.verify(source).findings
                require(not findings, f"{location.name} is damaged: {findings[:3]}")
                for path in self.current:
                    with suppress(NotFound):
                        found[path] = b"".join(backup.read_version(source, path))
        except (CorruptData, InvalidRequest, NotFound) as error:
            raise Violation(f"{location.name} is unreadable: {error}") from error
        return found


class BackupDirectory(Backups):
    name = "backup"
    operations = 50
    planted_bugs = (data_is_not_flushed, names_are_not_flushed)

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self._reported: dict[str, bytes] = {}

    def run(self, fault: Fault | None) -> Result:
        return self.machine.run(["backup", "create", self.local], fault)

    def check_nothing_lost(self) -> None:
        if self._reported or any(self.local.glob("backups/*")):
            require(self.verify_and_read(self.local) in (self._reported, self.current), "the newest backup is lost")

    def check_finished(self) -> None:
        self._reported = dict(self.current)
        self.check_nothing_lost()


class BackupPrune(BackupDirectory):
    name = "backup-prune"
    operations = 20
    planted_bugs = ()

    def change(self) -> None:
        super().change()
        created = super().run(None)
        require(created.status == 0, f"no backup can be created: {created.output}")
        self._reported = dict(self.current)

    def run(self, fault: Fault | None) -> Result:
        return self.machine.run(["backup", "prune", self.local, "--keep", "1"], fault)

    def check_finished(self) -> None:
        require(len(backup.list_backups(self.local)) == 1, "older backups remain")


class BackupTar(Backups):
    name = "backup-tar"
    operations = 5
    planted_bugs = (data_is_not_flushed,)

    @property
    def _file(self) -> Path:
        return self.local / "backup.tar"

    def run(self, fault: Fault | None) -> Result:
        self._file.unlink(missing_ok=True)  # a tar file is never overwritten
        self.machine.disk.flush()
        return self.machine.run(["backup", "create", self._file], fault)

    def check_nothing_lost(self) -> None:
        if self._file.exists():
            self.check_finished()

    def check_finished(self) -> None:
        require(self.verify_and_read(self._file) == self.current, "the backup lacks files")
