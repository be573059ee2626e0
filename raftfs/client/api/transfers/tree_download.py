"""Downloads of trees. A path that cannot be written locally is left out with all that is below it, and the download
continues."""

from collections.abc import Callable, Container, Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from raftfs import limits
from raftfs.client.api.listing import iter_pages
from raftfs.client.api.omissions import Omissions
from raftfs.client.api.transfer import TreeSummary, for_each
from raftfs.client.api.transfers.file_transfers import FileTransferMixin
from raftfs.client.api.transfers.links import fetch_link_target
from raftfs.client.http.responses import adding_hints_to_errors
from raftfs.client.local import durability, modes, stored_links, temporary_files
from raftfs.client.progress import ProgressCallback, Tally, progress_reporter
from raftfs.client.threads import run_in_thread, to_thread
from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.errors import InvalidRequest, Pruned
from raftfs.models import Consistency, Entry
lazy from raftfs.client.export_pages import TreeEntry
lazy from raftfs.client.http.read_holds import ReadHolds
lazy from raftfs.client.local.files import MayReplace
lazy from raftfs.client.local.names import ancestor_paths, find_name_collisions, safe_local_path


class LocalTarget:
    """The local directory ``path``, which receives the directory ``top`` of the store. Names are relative to both."""

    def __init__(self, path: Path, top: str, omissions: Omissions) -> None:
        stored_links.reject_created_links(path)
        self.path = path
        self.top = top
        self.omissions = omissions
        self._abandoned: list[Path] = []

    def path_of(self, name: str) -> Path:
        return safe_local_path(self.path, name)

    def path_for_stored(self, path: str) -> Path:
        return self.path_of(paths.relative_to(path, self.top))

    def omit(self, name: str, error: OSError | InvalidRequest) -> None:
        if not self.is_omitted(name):
            self.omissions.add_local(paths.join(self.top, name), error)

    def is_omitted(self, name: str) -> bool:
        errors = self.omissions.errors
        return bool(errors) and any(paths.join(self.top, one) in errors for one in (name, *ancestor_paths(name)))

    async def try_each[T](self, names: Iterable[str], action: Callable[[str], T]) -> dict[str, T]:
        """Run a blocking action on each name that is not omitted, and return the results. Omit those that fail."""
        results: dict[str, T] = {}
        failures: dict[str, OSError | InvalidRequest] = {}

        def run() -> None:
            for name in names:
                try:
                    if not self.is_omitted(name):
                        results[name] = action(name)
                except (OSError, InvalidRequest) as error:
                    failures[name] = error

        await run_in_thread(run)
        for name, error in failures.items():  # here, because the caller's ``on_error`` must not run in a worker thread
            self.omit(name, error)
        return results

    async def omit_colliding_names(self, names: Iterable[str]) -> None:
        collisions = await to_thread(find_name_collisions, self.path, names)
        for name, error in collisions.items():
            self.omit(name, error)

    async def create_top(self, client: FileTransferMixin, **read_options: Any) -> None:
        """Create the target if it is missing. Raises OSError."""
        if self.path.is_dir():
            return
        entry = None
        with suppress(Pruned):
            entry = await client._stat_if_permitted(self.top, **read_options)
        mode = 0o700 if entry is None else modes.for_new_directory(entry.metadata)  # an unknown mode may be private
        await run_in_thread(durability.make_directories, self.path, mode)

    async def create_directories(self, entries: Mapping[str, Entry | TreeEntry]) -> None:
        """Durably create the directories among and above these entries, and note their abandoned downloads."""
        metadata = {name: entry.metadata for name, entry in entries.items() if entry.type == "directory"}
        parents = {name.rpartition("/")[0] for name in entries}  # one whose old state was pruned has no entry
        ready = {""}
        changed: set[Path] = set()

        def create(name: str) -> None:
            if name in ready:
                return
            create(name.rpartition("/")[0])  # fails again if it has failed, so that no remaining link is followed
            path = self.path_of(name)
            if stored_links.is_created_link(path):
                path.unlink()
            if not path.is_dir():
                path.mkdir(modes.for_new_directory(metadata[name]) if name in metadata else 0o700, exist_ok=True)
                changed.add(path.parent)
            ready.add(name)

        await self.try_each(sorted(parents.union(metadata)), create)
        await run_in_thread(durability.flush_directories, changed)
        self._abandoned = await to_thread(temporary_files.find_abandoned, map(self.path_of, ready))
        await run_in_thread(temporary_files.remove_large_leftovers, self._abandoned_except(entries))

    async def download_links(
        self,
        client: FileTransferMixin,
        sizes: Mapping[str, int],
        may_replace: MayReplace | None = None,
        **read_options: Any,
    ) -> None:
        """Recreate stored symbolic links, given by their paths in the store."""

        async def download(path: str) -> None:
            local = self.path_for_stored(path)
            with self.omissions.if_download_fails(path):
                link = await fetch_link_target(client, path, sizes[path], **read_options)
                if may_replace is None or may_replace(local):
                    await run_in_thread(stored_links.create_link, self.path, local, link)

        await for_each(sizes, download, limits.CLIENT_TRANSFERS_AT_ONCE_DEFAULT)
        await run_in_thread(durability.flush_directories, (self.path_for_stored(path).parent for path in sizes))

    async def remove_abandoned_downloads(self, stored: Container[str]) -> None:
        await run_in_thread(temporary_files.remove_abandoned_downloads, self._abandoned_except(stored))

    def _abandoned_except(self, stored: Container[str]) -> list[Path]:
        return [path for path in self._abandoned if path.relative_to(self.path).as_posix() not in stored]


async def download_tree(
    client: FileTransferMixin,
    target: LocalTarget,
    progress: bool | ProgressCallback | None,
    concurrency: int,
    consistency: Consistency,
    revision: StoreRevision | None,
    holds: ReadHolds,
) -> TreeSummary:
    """Implement ``get_tree``."""
    top = target.top
    omissions = target.omissions
    entries: dict[str, Entry] = {}
    with adding_hints_to_errors(not_a_directory="use get to download a file"):
        async for page in iter_pages(
            client, top, recursive=True, consistency=consistency, revision=revision, skip_pruned=True
        ):
            for pruned in page.pruned:
                if pruned.type == "file":
                    omissions.add_pruned(pruned.path, page.revision)
            entries |= {paths.relative_to(entry.path, top): entry for entry in page.entries}
            revision = page.revision
            holds.add(top, revision)
    local_paths = await target.try_each(entries, target.path_of)
    await target.omit_colliding_names(local_paths)
    await target.create_top(client, consistency=consistency, at=revision)
    await target.create_directories(entries)
    wanted = [entry for name, entry in entries.items() if not target.is_omitted(name)]
    sizes = {entry.path: entry.size for entry in wanted if entry.type == "file"}
    links = {entry.path: entry.size for entry in wanted if stored_links.is_stored_link(entry)}
    files = {path: size for path, size in sizes.items() if path not in links}
    with progress_reporter(progress, top) as report:
        tally = Tally(report, sum(files.values()), len(files))
        await client._fetch_files(
            files,
            lambda path: local_paths[paths.relative_to(path, top)],
            tally,
            concurrency,
            revision=revision,
            consistency=consistency,
            omissions=omissions,
        )
    await target.download_links(client, links, consistency=consistency, at=revision)
    await target.remove_abandoned_downloads(entries)
    omissions.raise_unless_reported()
    fetched = [size for path, size in sizes.items() if path not in omissions.errors]
    return TreeSummary(len(fetched), len(wanted) - len(sizes) + 1, sum(fetched))
