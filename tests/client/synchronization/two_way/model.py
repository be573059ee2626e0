"""Checks ``sync --both`` against a model. Users on two machines write, delete, rename and link at random, while runs
are killed and the store is rolled back, also during a run.

Each version has a text of its own, and is alive until a user replaces or deletes a copy of it. After every run:

- each live version is in a folder or in the store; the trash does not count
- each version that has left the folder is in its trash
- files behind links and excluded files are untouched

In the end, both folders and the store must become equal.
"""

import argparse
import itertools
import os
import random
import shutil
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from raftfs import errors
from tests.client.synchronization.two_way.store import RestorableStore
from tests.client.synchronization.two_way.sync_process import SyncRunner, forking_sync_runner

Fault = Literal["trusts_the_record", "hides_links", "no_trash"]
"""A deliberately injected bug, which proves that the model detects it."""

_NAMES: Final = ("a", "b", "c", "d", "e.tmp")
_EXCLUDE: Final = "*.tmp"
_STEPS: Final = 16
_SEEDS_PER_STORE: Final = 10  # each backup copies all data that the store has accumulated


class ModelViolation(AssertionError):
    """The sync violated an invariant of the model."""


def _read_versions(top: Path, *, follow: bool) -> dict[str, str]:
    """Return the version of each file below a directory. Without ``follow``, symbolic links are skipped."""
    paths = (Path(above, name) for above, _, names in os.walk(top, followlinks=follow) for name in names)
    return {
        path.relative_to(top).as_posix(): path.read_text().strip()
        for path in paths
        if path.is_file() and (follow or not path.is_symlink())
    }


def _is_excluded(name: str) -> bool:
    return ".tmp/" in f"{name}/"


def _visible_files(home: Path) -> dict[str, str]:
    return {name: text for name, text in _read_versions(home / "folder", follow=True).items() if ".raftfs-" not in name}


def _trashed_versions(home: Path) -> set[str]:
    return {*_read_versions(home / "state" / "raftfs" / "trash", follow=False).values()}


def _protected_files(home: Path) -> object:
    excluded = {
        name: text for name, text in _read_versions(home / "folder", follow=False).items() if _is_excluded(name)
    }
    return excluded, sorted((home / "outside").rglob("*")), _read_versions(home / "outside", follow=False)


class SyncModel:
    """The model check for one seed. ``counts`` tallies the events by kind."""

    def __init__(
        self,
        seed: int,
        store: RestorableStore,
        sync: SyncRunner,
        directory: Path,
        counts: Counter[str],
        fault: Fault | None = None,
    ) -> None:
        self._rng, self._store, self._run, self._counts, self._fault = random.Random(seed), store, sync, counts, fault
        self._top, self._homes = f"/model-{time.monotonic_ns()}", [directory / "one", directory / "two"]
        self._alive: set[str] = set()
        self._numbers = itertools.count()
        self._log: list[str] = []

    def check(self) -> None:
        """Run the random scenario. Raises ModelViolation."""
        rng = self._rng
        for home in self._homes:
            for name in ("folder", "outside"):
                (home / name).mkdir(parents=True)
        self._store.back_up()
        changes = [self._write] * 5 + [self._delete, self._delete, self._rename, self._rename, self._link]
        for _ in range(_STEPS):
            for _ in range(rng.randint(0, 5)):
                rng.choice(changes)(rng.choice(self._homes))
            if rng.random() < 0.15:
                rng.choice([self._back_up, self._roll_back, self._roll_back])()
            home = rng.choice(self._homes)
            if self._sync(home, rng.choices([None, "kill", "pause"], [12, 6, 2])[0])["outcome"] == "stopped":
                self._sync(home, None, **rng.choice([{"max_delete": 100}, {"resync": True}]))
        self._converge()

    def _require(self, holds: object, rule: str) -> None:
        if not holds:
            raise ModelViolation("\n  ".join([rule, *self._log]))

    def _log_event(self, kind: str, *details: object) -> None:
        self._counts[kind] += 1
        self._log.append(" ".join(map(str, (kind, *details))).replace(f"{self._homes[0].parent}/", ""))

    # User actions

    def _new_version(self, path: Path) -> None:
        text = f"v{next(self._numbers)}"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text + " " * self._rng.choice([0, 0, 0, 40_000]))  # large files are transferred one by one
        self._alive.add(text)
        self._log_event("write", path, text)

    def _random_path(self, home: Path) -> Path | None:
        """Return a random path, or None if its parent is a file."""
        path = (home / "folder").joinpath(*self._rng.choices(_NAMES, k=self._rng.randint(1, 2)))
        return None if path.parent.is_file() else path

    def _existing_path(self, home: Path) -> Path | None:
        """Return a random existing file or directory, which may be a conflict copy or lie below a symbolic link."""
        names = sorted(_visible_files(home))
        if not names:
            return None
        name = self._rng.choice(names)
        return home / "folder" / (name.partition("/")[0] if self._rng.random() < 0.3 else name)

    def _write(self, home: Path) -> None:
        path = self._random_path(home) if self._rng.random() < 0.6 else self._existing_path(home)
        if path is not None and not path.is_dir():
            if path.exists():
                self._alive.discard(path.read_text().strip())
            self._new_version(path)

    def _delete(self, home: Path) -> None:
        if (path := self._existing_path(home)) is not None:
            self._alive -= (
                {*_read_versions(path, follow=True).values()} if path.is_dir() else {path.read_text().strip()}
            )
            shutil.rmtree(path) if path.is_dir() and not path.is_symlink() else path.unlink()
            self._log_event("delete", path)

    def _rename(self, home: Path) -> None:
        source, target = self._existing_path(home), self._random_path(home)
        if source and target and not target.exists() and source not in target.parents:
            if target.parent.is_symlink() and (source.is_dir() or source.is_symlink()):
                return  # links could then form a cycle
            target.parent.mkdir(exist_ok=True)
            source.rename(target)
            self._log_event("rename", source, target)

    def _link(self, home: Path) -> None:
        """Link to a new file or directory, or move an existing one out of the sync root and replace it with a link."""
        path, goal = self._random_path(home), home / "outside" / f"{next(self._numbers)}"
        if path is None or path.is_symlink() or path.parent.is_symlink():
            return
        if path.exists():
            path.rename(goal)
        else:
            self._new_version(self._rng.choice([goal, goal / "a"]))
        path.parent.mkdir(exist_ok=True)
        path.symlink_to(goal)
        self._log_event("link", path, goal)

    # The store

    def _remote_files(self) -> dict[str, str]:
        fs = self._store.client
        try:
            files = [entry.path for entry in fs.list(self._top, recursive=True) if entry.type == "file"]
            return {path.removeprefix(f"{self._top}/"): fs.read(path).decode().strip() for path in files}
        except errors.NotFound:
            return {}

    def _back_up(self) -> None:
        self._store.back_up()
        self._log_event("backup")

    def _roll_back(self) -> None:
        """Roll the store back. A version in the middle of a rename may be only in the store; a trash must have it."""
        revision = self._store.client.revision()
        self._store.roll_back()
        if self._rng.random() < 0.5:
            self._store.advance_to_revision(revision + 1)
        self._log_event("rollback", "from", revision, "to", self._store.client.revision())
        lost = self._lost_versions()
        self._require(
            lost <= _trashed_versions(self._homes[0]) | _trashed_versions(self._homes[1]),
            f"lost from every place: {lost}",
        )
        self._alive -= lost

    def _lost_versions(self) -> set[str]:
        lost = set(self._alive)
        for home in self._homes:
            lost -= {*_visible_files(home).values(), *_read_versions(home / "outside", follow=False).values()}
        return lost and lost - {*self._remote_files().values()}

    # Runs

    def _sync(self, home: Path, interruption: str | None, **options: Any) -> dict[str, Any]:
        if self._fault == "trusts_the_record":
            self._forge_bookmark(home)
        before, untouchable = _visible_files(home), _protected_files(home)
        at, while_paused = self._rng.randint(4, 26), self._rng.choice([self._roll_back, self._roll_back, self._back_up])
        result = self._run(
            {
                "url": self._store.url,
                "top": self._top,
                "home": str(home),
                "interruption": interruption,
                "at": at,
                "hides_links": self._fault == "hides_links",
                "options": {
                    "exclude": [_EXCLUDE],
                    "trash_days": int(self._fault != "no_trash"),
                    "follow_links": True,
                    **options,
                },
            },
            while_paused,
        )
        shown = {key: value for key, value in result.items() if value and key not in ("outcome", "trash")}
        self._log_event(f"run {result['outcome']}", home, interruption, at, options, shown)
        self._counts["merge"] += result.get("diverged", False)
        after = _visible_files(home)
        self._require(result["outcome"] != "failed", "a run failed")
        self._require(_protected_files(home) == untouchable, "a run changed an excluded file or one outside the folder")
        self._require(not (lost := self._lost_versions()), f"live versions are lost: {lost}")
        gone = {*before.values()} - {*after.values(), *_read_versions(home / "outside", follow=False).values()}
        self._require(gone <= _trashed_versions(home), f"not in the trash: {gone - _trashed_versions(home)}")
        if result["outcome"] == "stopped" or result.get("diverged"):
            self._require(not Counter(before.values()) - Counter(after.values()), "a merge or a stop removed files")
        return result

    def _forge_bookmark(self, home: Path) -> None:
        now = self._store.client.history.bookmark()
        for path in (home / "state" / "raftfs" / "syncs").glob("?" * 64):
            record = msgspec.msgpack.decode(path.read_bytes()) | {"revision": now.revision, "timeline": now.timeline}
            path.write_bytes(msgspec.msgpack.encode(record))

    def _converge(self) -> None:
        """Replace links with copies, because changes below links are never applied. A few runs must then converge."""
        for home in self._homes:
            while link := next((path for path in (home / "folder").rglob("*") if path.is_symlink()), None):
                goal = link.resolve()
                link.unlink()
                shutil.copytree(goal, link) if goal.is_dir() else shutil.copy2(goal, link)
            shutil.rmtree(home / "outside")  # so that its files no longer count as surviving versions
        self._alive -= self._lost_versions()  # these were visible only through a link that a run removed
        for home in self._homes * 3:
            result = self._sync(home, None, max_delete=100)
        self._require(not any(result[key] for key in ("sent", "fetched", "late")), "the last run still had work")
        for home in self._homes:
            files = {
                name: text
                for name, text in _read_versions(home / "folder", follow=True).items()
                if not _is_excluded(name)
            }
            self._require(files == self._remote_files(), f"{home.name} has {files}, the store {self._remote_files()}")
            self._require(not [*(home / "folder").glob(".raftfs-sync-*")], "a staging directory was left behind")


def main(words: Sequence[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.client.synchronization.two_way.model", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0)
    parser.add_argument("--seed", type=int, help="repeat only this one")
    arguments = parser.parse_args(words)
    first = arguments.seed if arguments.seed is not None else random.randrange(10**6)
    end_s, tried, failed, counts = time.monotonic() + 60 * arguments.minutes, 0, 0, Counter[str]()
    with forking_sync_runner() as sync, suppress(KeyboardInterrupt):
        while not tried or time.monotonic() < end_s:
            with (
                tempfile.TemporaryDirectory(prefix="sync-model-") as directory,
                RestorableStore(Path(directory)) as store,
            ):
                for number in range(_SEEDS_PER_STORE):
                    seed = first if arguments.seed is not None else first + tried
                    try:
                        SyncModel(seed, store, sync, Path(directory, str(number)), counts).check()
                    except ModelViolation as error:
                        failed += 1
                        print(f"\n--seed {seed}: {error}", flush=True)
                    tried += 1
                    if time.monotonic() >= end_s:
                        break
    print(", ".join(f"{kind}: {count}" for kind, count in sorted(counts.items())))
    print(f"{tried} seeds from {first} on, {failed} differences")
    return min(failed, 100)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
