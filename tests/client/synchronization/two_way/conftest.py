import itertools
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from raftfs import BothSummary, Client
from tests.client.synchronization.two_way.store import RestorableStore
from tests.fault_injection.nemesis.machine import CannotRun, run_program
from tests.support.host_resources import skip_unsupported

_numbers = itertools.count(1)


def write(top: Path, files: Mapping[str, str]) -> None:
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)


def read(top: Path) -> dict[str, str]:
    """Return the text of each file below a directory, without following links to directories."""
    return {path.relative_to(top).as_posix(): path.read_text() for path in top.rglob("*") if path.is_file()}


def numbered_files(count: int, prefix: str = "") -> dict[str, str]:
    return {f"{prefix}{number}": f"text {prefix}{number}" for number in range(count)}


@dataclass
class SyncPair:
    """A local directory and the directory in the store that it is synced with."""

    fs: Client
    here: Path
    top: str
    state: Path

    def sync(self, **options: Any) -> BothSummary:
        return self.fs.sync.both(self.here, self.top, **options)

    def write_and_sync(self, files: Mapping[str, str]) -> None:
        write(self.here, files)
        self.sync()

    def write_remote(self, name: str, text: str) -> None:
        self.fs.write(f"{self.top}/{name}", text.encode(), parents=True)

    def remove_remote(self, name: str) -> None:
        self.fs.remove(f"{self.top}/{name}", recursive=True)

    def read_remote(self) -> dict[str, str]:
        files = [entry.path for entry in self.fs.list(self.top, recursive=True) if entry.type == "file"]
        return {path.removeprefix(f"{self.top}/"): self.fs.read(path).decode() for path in files}


@pytest.fixture(scope="package")
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RestorableStore]:
    with RestorableStore(tmp_path_factory.mktemp("store")) as running:
        yield running


@pytest.fixture
def pair(store: RestorableStore, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> SyncPair:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "here").mkdir()
    return SyncPair(store.client, tmp_path / "here", f"/test-{next(_numbers)}", tmp_path / "state" / "raftfs")


@pytest.fixture
def mount() -> Iterator[Callable[..., None]]:
    """A function that runs ``mount`` with its arguments. The last argument is unmounted after the test."""
    mounted: list[Path] = []

    def run(*words: str | Path) -> None:
        Path(words[-1]).mkdir(exist_ok=True)
        try:
            run_program("mount", *map(str, words))
        except CannotRun as error:
            skip_unsupported(f"a second file system: {error}")
        mounted.append(Path(words[-1]))

    yield run
    for path in reversed(mounted):
        run_program("umount", "--lazy", str(path), check=False)
