"""``raftfs diff``: compare two versions of a file, two files or two directories, either local or in the store."""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from raftfs import paths
from raftfs.errors import ConfigError, InvalidRequest, NotFound
from raftfs_cli.arguments import connection, revisions
from raftfs_cli.arguments.completion import remote_paths
from raftfs_cli.commands.files.sync import Place
from raftfs_cli.commands.files.transfer import Skipped
from raftfs_cli.terminal import output
from raftfs_cli.terminal.file_names import in_store

if TYPE_CHECKING:
    from raftfs.client import AsyncClient, SyncSummary

_DIFFERENT: Final = 1  # the same exit code as diff(1)


@connection.asking
def diff(
    old: Annotated[str, typer.Argument(metavar="OLD", help="A file or directory.", autocompletion=remote_paths)],
    new: Annotated[
        str | None,
        typer.Argument(metavar="[NEW]", help="The path to compare with. Default: the current version of OLD."),
    ] = None,
    since: Annotated[
        str | None,
        typer.Option(
            "--revision",
            metavar="REVISION",
            help="Compare OLD as of this revision number or snapshot name. Default for a file: its previous version.",
        ),
    ] = None,
    at: revisions.At = None,
) -> None:
    """Show the differences between two files, two directories, or two versions of one.

    Both paths are in the store, unless only one starts with `raftfs:`, in which case the other is local. For
    directories, + marks added files, - deleted files and ~ modified files. Exits with code 1 if there are differences
    or if some local files cannot be compared.
    """
    sides = _parse_places(old, new)
    if (since, at) != (None, None) and sides[0].local is not None:
        raise InvalidRequest(f"--revision and --at require OLD to be in the store, but {old} is a local path")

    async def compare(client: AsyncClient) -> bool:
        revision = await revisions.resolve(client, since, at)
        if new is None and await _is_or_was_directory(client, sides[0].path, revision):
            if revision is None:
                raise InvalidRequest(
                    f"{old} is a directory: specify a past state (such as --at yesterday) or a second directory"
                )
            from raftfs.client.synchronization import remote_sync  # imported lazily: few commands hash files

            return _show_changes(await remote_sync.compare(client, paths.normalize(sides[0].path), revision))
        if new is None or not await _is_directory(client, sides[0]):
            return await _compare_files(client, *sides, is_itself=new is None, revision=revision)
        if revision is not None:
            raise InvalidRequest(
                "--revision and --at compare a directory with its own past state: omit the second directory"
            )
        return await _compare_trees(client, *sides)

    if not connection.run(compare):
        raise typer.Exit(_DIFFERENT)


def _parse_places(old: str, new: str | None) -> tuple[Place, Place]:
    words = [old] if new is None else [old, new]
    named = [in_store(word) for word in words]
    if any(path is not None for path in named):
        found = [
            Place(Path(word)) if path is None else Place(path=path) for word, path in zip(words, named, strict=True)
        ]
    else:
        found = [Place(path=word) for word in words]
    return found[0], found[-1]


async def _is_directory(client: AsyncClient, place: Place) -> bool:
    return place.local.is_dir() if place.local is not None else await client.isdir(place.path)


async def _is_or_was_directory(client: AsyncClient, path: str, revision: int | None) -> bool:
    """Return True if ``path`` is a directory or, if it is deleted, was one at ``revision``. Raises NotFound."""
    try:
        return (await client.stat(path)).type == "directory"
    except NotFound:
        if revision is None:
            raise
        return (await client.stat(path, revision=revision)).type == "directory"


async def _compare_files(client: AsyncClient, old: Place, new: Place, *, is_itself: bool, revision: int | None) -> bool:
    """Print the output of diff(1) for two files, and return True if they are equal."""
    program = shutil.which("diff")
    if program is None:
        raise ConfigError("comparing files requires the diff program: install diffutils")
    if is_itself and revision is None:
        versions = (await client.history(old.path, limit=2)).versions
        if len(versions) < 2:
            raise NotFound(f"{old.path} has no previous version in the history")
        revision = versions[1].at
    with tempfile.TemporaryDirectory(prefix="raftfs-") as folder:
        files, labels = [], []
        for number, (place, at) in enumerate(((old, revision), (new, None))):
            label, file = str(place.local), place.local
            if file is None:
                label = paths.normalize(place.path) + ("" if at is None else f"@{at}")
                file = Path(folder, str(number))
                await client.get(place.path, file, revision=at)
            files.append(str(file))
            labels += ["--label", output.printable(label, kept="")]
        command = [program, "-u", *labels, "--", *files]
        done = await asyncio.to_thread(subprocess.run, command, stdout=subprocess.PIPE, check=False)
    if done.returncode > _DIFFERENT:
        raise ConfigError(f"diff exited with code {done.returncode}")
    if output.json_wanted():
        output.result({"same": done.returncode == 0, "diff": done.stdout.decode(errors="replace")})
    else:
        with output.reader_may_leave():
            sys.stdout.flush()
            sys.stdout.buffer.write(done.stdout)
            sys.stdout.buffer.flush()
    return done.returncode == 0


async def _compare_trees(client: AsyncClient, old: Place, new: Place) -> bool:
    """Print the changes that ``raftfs sync`` would make, and return True if the directories are equal."""
    how: dict[str, Any] = {"delete": True, "dry_run": True}
    skipped = Skipped("compared")
    found: SyncSummary
    if new.local is not None:
        found = await client.sync_put(new.local, old.path, on_error=skipped.add, **how)
    elif old.local is not None:  # also a dry-run upload, because that reports the local files that cannot be compared
        back = await client.sync_put(old.local, new.path, on_error=skipped.add, **how)
        found = replace(back, added=[*back.removed, *back.kept], removed=back.added, kept=[])
    else:
        found = await client.sync_copy(new.path, old.path, **how)
    return _show_changes(found, skipped.found) and not skipped.found


def _show_changes(found: SyncSummary, skipped: Sequence[dict[str, str]] = ()) -> bool:
    """Print the differences, and return True if there are none."""
    removed = sorted({*found.removed, *found.kept})
    marks = dict.fromkeys(found.added, "+") | dict.fromkeys(removed, "-")
    marks |= dict.fromkeys({*found.changed} | ({*found.added} & {*removed}), "~")
    result = {"added": found.added, "changed": found.changed, "removed": removed, "skipped": skipped}
    output.result(result, *_marked_lines(marks))
    return not marks


def _marked_lines(marks: dict[str, str]) -> Iterable[str]:
    return (f"{marks[name]} {name}" for name in sorted(marks))
