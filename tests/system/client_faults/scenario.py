"""The base class of scenarios, and helpers for their checks."""

import importlib
import itertools
import pkgutil
import random
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import ClassVar, Final

from raftfs import Client
from raftfs.client.local.temporary_files import STAGED, TRASH_DIR, is_partial_download
from tests.system.client_faults import scenarios
from tests.system.client_faults.faults import Fault, FaultKind
from tests.system.client_faults.machine import Machine, Result

_SIZES: Final = (20, 20, 3000, 3000, 50_000, 50_000, 300_000)  # small files are transferred in batches


class Violation(AssertionError):
    """A command has broken a rule."""


def require(holds: object, rule: str) -> None:
    if not holds:
        raise Violation(rule)


class Scenario(ABC):
    """One command and its users, for one seed. All random choices come from ``rng``."""

    name: ClassVar[str]
    operations: ClassVar[int]
    """Faults strike at one of a command's first so many operations on files, such as an open or a rename."""
    faults: ClassVar[tuple[FaultKind, ...]] = tuple(FaultKind)
    """A seed has one round for each."""
    planted_bugs: ClassVar[tuple[Callable[[], None], ...]] = ()
    disk_bytes: ClassVar[int] = 64 * 1024**2

    def __init__(self, rng: random.Random, machine: Machine, store: Client, top: str) -> None:
        self.rng = rng
        self.machine = machine
        self.store = store
        self.top = top  # an empty directory in the store, which gets the quota
        self.local = machine.disk.path / "files"
        self.local.mkdir()
        self.log: list[str] = []  # shown after a violation
        self.cleanup = ExitStack()  # closed after the last round, when all commands have ended
        self._numbers = itertools.count()

    @abstractmethod
    def change(self) -> None:
        """Give the command something to do. The disk is flushed afterwards."""

    def change_without_flush(self) -> None:  # noqa: B027 - optional
        """Make further local changes, which a power cut may undo."""

    @abstractmethod
    def run(self, fault: Fault | None) -> Result:
        """Run the command, and pass ``fault`` to the machine."""

    @abstractmethod
    def check_nothing_lost(self) -> None:
        """Called after every run, when the fault is over."""

    @abstractmethod
    def check_finished(self) -> None:
        """Also called if the run's exit status was 0."""

    def new_content(self, size: int | None = None) -> bytes:
        """Return bytes that no other file has. They start with a label for ``labels``."""
        label = f"v{next(self._numbers)} ".encode()
        return label + self.rng.randbytes(size or self.rng.choice(_SIZES))

    def local_files(self, top: Path | None = None) -> dict[str, bytes]:
        """Return the regular files below a local directory, without the temporary files and the trash of raftfs."""
        top = top or self.local
        found = {}
        for path in sorted(top.rglob("*")):
            name = path.relative_to(top).as_posix()
            is_internal = name.startswith((STAGED, TRASH_DIR)) or is_partial_download(name)
            if not is_internal and not path.is_symlink() and path.is_file():
                found[name] = path.read_bytes()
        return found

    def stored_files(self, top: str | None = None) -> dict[str, bytes]:
        top = top or self.top
        files = sorted(entry.path for entry in self.store.list(top, recursive=True) if entry.type == "file")
        return {path.removeprefix(f"{top}/"): self.store.read(path) for path in files}


def labels(contents: Iterable[bytes]) -> list[str]:
    """Describe results of ``new_content`` for a message."""
    return sorted(f"{data[:8].partition(b' ')[0].decode(errors='replace')} ({len(data)} bytes)" for data in contents)


def all_scenarios() -> dict[str, type[Scenario]]:
    found = {}
    for module in pkgutil.iter_modules(scenarios.__path__, f"{scenarios.__name__}."):
        for value in vars(importlib.import_module(module.name)).values():
            if isinstance(value, type) and issubclass(value, Scenario) and hasattr(value, "name"):
                found[value.name] = value
    return found
