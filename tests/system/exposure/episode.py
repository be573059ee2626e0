"""One sequence of steps on two new bucket names: the model, and what later steps refer to."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from raftfs import errors
from raftfs.models import Entry
from tests.system.exposure.deployment import Deployment, Site
from tests.system.exposure.model import ROOT, Model, Restrictions, is_within

FILE_KEYS = ("x", "d/x", "d/y", "e/x", "e")
DIRECTORY_KEYS = ("d", "e")
"""Few names, so that steps meet. ``e`` is a file at some times, and a directory at others."""


class Backup(NamedTuple):
    directory: Path
    model: Model


class Standby(NamedTuple):
    site: Site
    path: str


class Episode:
    def __init__(self, deployment: Deployment, number: int) -> None:
        self.deployment = deployment
        self.site = deployment.main
        self.model = Model()
        self.names = (f"/left{number}", f"/right{number}")
        self.entries: dict[str, Entry] = {}
        self.revisions: list[int] = []
        """The store's revision after each step so far."""
        self.trees: list[list[str]] = []
        """The paths that existed after each step so far."""
        self.links: dict[str, str] = {}
        """The shared path of every link, also of those that have ended."""
        self.last_move: tuple[str, str] | None = None
        self.backup: Backup | None = None
        self.standby: Standby | None = None

    @property
    def unused_names(self) -> list[str]:
        return [name for name in self.names if name not in self.model.directories]

    def file_targets(self) -> list[str]:
        """Return the paths in existing buckets to which a file can be written."""
        paths = [f"{bucket}/{key}" for bucket in self.model.buckets for key in FILE_KEYS]
        return [path for path in paths if path not in self.model.directories and not self._is_below_file(path)]

    def directory_targets(self) -> list[str]:
        paths = [f"{bucket}/{key}" for bucket in self.model.buckets for key in DIRECTORY_KEYS]
        return [*self.names, *(path for path in paths if path not in self.model.files)]

    def _is_below_file(self, path: str) -> bool:
        return any(path.startswith(f"{file}/") for file in self.model.files)

    def read_tree(self) -> None:
        self.entries = {entry.path: entry for entry in self.site.fs.list(ROOT, recursive=True)}
        files = {path for path, entry in self.entries.items() if entry.type == "file"}
        self.model.set_tree(files, self.entries.keys() - files)

    def finish_step(self) -> None:
        self.read_tree()
        self.revisions.append(self.site.fs.history.bookmark().revision)
        self.trees.append(self.model.paths)

    def adopt_restrictions(self) -> None:
        """Read the settings that a moved or restored directory has brought along. A bucket that has restrictions must
        keep them, so the model does not ask for those."""
        self.read_tree()
        for bucket in self.model.buckets:
            if any(self.model.restrictions_at(bucket)):
                continue
            shown = self.site.fs.buckets.show(bucket[1:])
            block = dict(shown.public_access_block or {})
            is_enforced = shown.ownership == "BucketOwnerEnforced"
            self.model.restrictions[bucket] = Restrictions(**block, owner_enforced=is_enforced)

    def has_stored_shares(self, bucket: str) -> bool:
        return any(is_within(share.path, bucket) for share in self.site.fs.shares.list())

    def allow_end_of_share(self, path: str) -> None:
        """Where the rules leave it open whether a public share ends, follow the cluster."""
        stored = {one.path for one in self.site.fs.shares.list() if one.type == "public" and not one.policy}
        if path not in stored:
            self.model.shares.pop(path, None)

    def clean_up(self) -> None:
        """Leave the cluster empty, also after a difference, when the model no longer describes it."""
        fs = self.site.fs
        for share in fs.shares.list():
            fs.shares.delete(share.name)
        for snapshot in fs.snapshots.list():
            fs.snapshots.delete(snapshot.name)
        for name in self.names:
            with suppress(errors.NotFound):
                fs.buckets.delete(name[1:], force=True)
        self.site.command("cluster", "settings", "ignore_public_acls=0").expect()
