"""``raftfs diff``: compare two versions of a file, two files or two directories, either local or in the store."""

import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from raftfs.common import paths
from raftfs.common.revisions import StoreRevision
from raftfs.common.thread_pool import to_thread
from raftfs.errors import ConfigError, InvalidRequest, NotFound
from raftfs_cli.arguments import connection, local_paths, revisions
from raftfs_cli.arguments.completion import complete_store_path
from raftfs_cli.arguments.store_paths import to_store_path
from raftfs_cli.commands.files.sync import SyncSide
from raftfs_cli.commands.files.transfer import SkippedFileReporter
from raftfs_cli.selection import parse_location
from raftfs_cli.terminal import output
from raftfs_cli.terminal.omissions import reporting_omissions
lazy from raftfs.client import AsyncClient, DiffSummary

_EXIT_DIFFERENT: Final = 1  # the same exit code as diff(1)


@connection.with_client_options
def diff(
    old: Annotated[str, typer.Argument(metavar="OLD", help="A file or directory.", autocompletion=complete_store_path)],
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
    at: revisions.AtOption = None,
    until: Annotated[
        str | None,
        typer.Option("--until", metavar="TIME", help="Compare with NEW as of this time or snapshot, instead of now."),
    ] = None,
) -> None:
    """Show the differences between two files, two directories, or two versions of one.

    Both paths are in the store, unless only one starts with `raftfs:`, in which case the other is local. For
    directories, + marks added files, - deleted files and ~ modified files. Exits with code 1 if there are differences
    or if some local files cannot be compared.
    """
    sides = _parse_diff_operands(old, new)
    if (since, at) != (None, None) and sides[0].local is not None:
        raise InvalidRequest(f"--revision and --at require OLD to be in the store, but {old} is a local path")
    if until is not None and sides[1].local is not None:
        raise InvalidRequest(f"--until requires NEW to be in the store, but {new} is a local path")
    if until is not None and (new, since, at) == (None, None, None):
        raise InvalidRequest("--until requires --at, --revision or a second path")

    async def compare(client: AsyncClient) -> bool:
        past = await revisions.resolve_for_file(client, since, at)
        later = await revisions.resolve_for_file(client, None, until)
        revision = past.get("revision", past.get("at"))
        if not await _are_directories(client, *sides, revision, later.get("at")):
            return await _diff_files_and_return_equal(client, *sides, same_file=new is None, past=past, later=later)
        if new is None and revision is None:
            raise InvalidRequest(
                f"{old} is a directory: specify a past state (such as --at yesterday) or a second directory"
            )
        if all(side.local is None for side in sides):
            found = await client.diff(
                sides[0].path, sides[1].path, at=revision, until=later.get("at"), on_error=omissions.add
            )
            return _print_diff_and_return_equal(found)
        if past or later:
            raise InvalidRequest("a local directory can be compared only with the current state of the store")
        return await _diff_local_tree_and_return_equal(client, *sides)

    with reporting_omissions() as omissions:
        is_same = connection.run_with_client(compare)
    if not is_same:
        raise typer.Exit(_EXIT_DIFFERENT)


def _parse_diff_operands(old: str, new: str | None) -> tuple[SyncSide, SyncSide]:
    words = [old] if new is None else [old, new]
    in_store = [word for word in words if parse_location(word) is not None] or words
    found = []
    for word in words:
        if word in in_store:
            found.append(SyncSide(path=to_store_path(word)))
        else:
            found.append(SyncSide(Path(local_paths.parse_source(word, local_paths.CONNECTIONS_ADVICE))))
    return found[0], found[-1]


async def _are_directories(
    client: AsyncClient, old: SyncSide, new: SyncSide, at: StoreRevision | None, until: StoreRevision | None
) -> bool:
    """One path that is compared with itself has its later type, unless it was deleted by then. Raises NotFound."""
    if old.local is not None:
        return old.local.is_dir()
    if old == new:
        with suppress(NotFound):
            return (await client.stat(new.path, at=until)).type == "directory"
    return (await client.stat(old.path, at=at)).type == "directory"


async def _diff_files_and_return_equal(
    client: AsyncClient, old: SyncSide, new: SyncSide, *, same_file: bool, past: dict[str, Any], later: dict[str, Any]
) -> bool:
    """Print the output of diff(1) for two files, and return True if they are equal. ``past`` selects a version of
    ``old`` and ``later`` one of ``new``, as from ``resolve_for_file``."""
    program = shutil.which("diff")
    if program is None:
        raise ConfigError("comparing files requires the diff program: install diffutils")
    if same_file and not past:
        versions = (await client.history.list(old.path, limit=2)).versions
        if len(versions) < 2:
            raise NotFound(f"{old.path} has no previous version in the history")
        past = {"at": versions[1].at}
    with tempfile.TemporaryDirectory(prefix="raftfs-") as temp_dir:
        files, labels = [], []
        for number, (side, options) in enumerate(((old, past), (new, later))):
            label, file = str(side.local), side.local
            if file is None:
                label = paths.normalize(side.path) + "".join(f"@{revision}" for revision in options.values())
                file = Path(temp_dir, str(number))
                with await to_thread(file.open, "wb") as copy:  # a stored link is compared as text
                    await client.get(side.path, copy, **options)
            files.append(str(file))
            labels += ["--label", output.printable(label, allowed="")]
        command = [program, "-u", *labels, "--", *files]
        done = await to_thread(subprocess.run, command, stdout=subprocess.PIPE, check=False)
    if done.returncode > _EXIT_DIFFERENT:
        raise ConfigError(f"diff exited with code {done.returncode}")
    if output.is_json_mode():
        output.result({"same": done.returncode == 0, "diff": done.stdout.decode(errors="replace")})
    else:
        with output.exit_on_broken_pipe():
            sys.stdout.flush()
            sys.stdout.buffer.write(done.stdout)
            sys.stdout.buffer.flush()
    return done.returncode == 0


async def _diff_local_tree_and_return_equal(client: AsyncClient, old: SyncSide, new: SyncSide) -> bool:
    """Print the changes that ``raftfs sync`` would make, and return True if the directories are equal. Either direction
    is a dry-run upload, because that reports the local files that cannot be compared."""
    local = new.local or old.local
    assert local is not None
    stored = old.path if old.local is None else new.path
    skipped = SkippedFileReporter("compared")
    plan = await client.sync.put(local, stored, delete=True, dry_run=True, follow_links=True, on_error=skipped.add)
    only_stored = sorted({*plan.removed, *plan.kept})
    if old.local is None:
        found = DiffSummary(added=plan.added, changed=plan.changed, removed=only_stored)
    else:
        found = DiffSummary(added=only_stored, changed=plan.changed, removed=plan.added)
    return _print_diff_and_return_equal(found, skipped.entries) and not skipped.entries


def _print_diff_and_return_equal(found: DiffSummary, skipped: Sequence[dict[str, str]] = ()) -> bool:
    """Print the differences, and return True if there are none."""
    marks = dict.fromkeys(found.added, "+") | dict.fromkeys(found.removed, "-")
    marks |= dict.fromkeys({*found.changed} | ({*found.added} & {*found.removed}), "~")
    output.result({**asdict(found), "skipped": skipped}, *_difference_lines(marks))
    return not found


def _difference_lines(marks: dict[str, str]) -> Iterable[str]:
    return (f"{marks[name]} {name}" for name in sorted(marks))
