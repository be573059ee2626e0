"""One sequence of steps on two new bucket names: the model, and what later steps refer to."""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from raftfs import errors
from raftfs.common.net.tokens import share_digest, share_name
from raftfs.models import Entry
from tests.system.exposure.deployment import Deployment, Site
from tests.system.exposure.model import ROOT, Model, Restrictions, is_within
from tests.system.exposure.past import Past

FILE_KEYS = ("x", "d/x", "d/y", "e/x", "e")
DIRECTORY_KEYS = ("d", "e")
"""Few names, so that steps meet. ``e`` is a file at some times, and a directory at others."""


class Backup(NamedTuple):
    directory: Path
    model: Model


class Standby(NamedTuple):
    site: Site
    path: str


@dataclass
class Credential:
    """A token or a user that can read, write and publish at and below ``scope``."""

    name: str
    scope: str
    token: str = field(repr=False)
    created: int
    """The number of that step."""
    is_user: bool = False
    is_enabled: bool = True


class Episode:
    def __init__(self, deployment: Deployment, number: int) -> None:
        self.deployment = deployment
        self.site = deployment.main
        self.model = Model()
        self.names = (f"/left{number}", f"/right{number}")
        self.token_names = (f"ada{number}", f"bob{number}")
        self.user_name = f"user{number}"
        self.credentials: dict[str, Credential] = {}
        self.revoked_tokens: list[str] = []
        self.past = Past()
        self.entries: dict[str, Entry] = {}
        self.revisions: list[int] = []
        """The store's revision after each step so far."""
        self.trees: list[dict[str, Entry]] = []
        """The entries after each step so far."""
        self.links: dict[str, str] = {}
        """The shared path of every link, also of those that have ended."""
        self.last_move: tuple[str, str] | None = None
        self.backup: Backup | None = None
        self.standby: Standby | None = None

    @property
    def unused_names(self) -> list[str]:
        return [name for name in self.names if name not in self.model.directories]

    @property
    def step(self) -> int:
        """The number of the step that is being applied, starting from 1."""
        return len(self.revisions) + 1

    def revision_after(self, step: int) -> int:
        return self.revisions[step - 1]

    def files_after(self, step: int) -> list[str]:
        return sorted(path for path, entry in self.trees[step - 1].items() if entry.type == "file")

    def take_turns[T](self, items: Sequence[T]) -> Sequence[T]:
        """Return one of the items, if there are any, and the next one after the next step."""
        return [items[self.step % len(items)]] if items else []

    def authors_of(self, path: str) -> list[Credential]:
        return [one for one in self.credentials.values() if one.is_enabled and is_within(path, one.scope)]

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
        self.trees.append(self.entries)
        self.past.finish_step({path: self.entries[path].inode for path in self.model.directories})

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

    def allow_end_of_links(self, path: str) -> None:
        stored = {one.name for one in self.site.fs.shares.list()}
        for link, share in list(self.model.links.items()):
            if share.path == path and share_name(share_digest(link.removeprefix("/s/"))) not in stored:
                del self.model.links[link]

    def clean_up(self) -> None:
        """Leave the cluster empty, also after a difference, when the model no longer describes it."""
        fs = self.site.fs
        for share in fs.shares.list():
            fs.shares.delete(share.name)
        for credential in self.credentials.values():
            if credential.is_user:
                fs.admin.users.delete(credential.name)
            else:
                fs.admin.tokens.revoke(credential.name)
        with suppress(errors.NotFound):
            fs.admin.policies.delete(self.user_name)
        for snapshot in fs.snapshots.list():
            fs.snapshots.delete(snapshot.name)
        for name in self.names:
            with suppress(errors.NotFound):
                fs.buckets.delete(name[1:], force=True)
        self.site.command("cluster", "settings", "ignore_public_acls=0").expect()
