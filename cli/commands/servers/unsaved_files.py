"""``raftfs mount status`` and ``raftfs mount save``: list and save the files that mounts could not save."""

import os
from typing import Any, Final

import typer

from raftfs.common.disk import remote_spellings
from raftfs_cli.arguments import connection
from raftfs_cli.terminal import exit_codes, output
lazy from raftfs.interfaces.mount.content.unsaved_files import (
    UnsavedFileRecord,
    default_unsaved_directory,
    list_unsaved,
)
lazy from raftfs.interfaces.mount.content.unsaved_recovery import save_copies

_ALL_SAVED: Final = "all files are saved"


def show_status(directories: list[str]) -> None:
    unsaved = _select(directories)
    lines = [one.describe() for one in unsaved] or [_ALL_SAVED]
    output.result({"unsaved": [_as_json(one) for one in unsaved]}, *lines)
    if unsaved:
        raise typer.Exit(exit_codes.FAILURE)


def save(directories: list[str], *, keep_both: bool) -> None:
    records = _select(directories)
    outcomes = []
    if records:
        outcomes = connection.run_with_client(lambda client: save_copies(client, records, keep_both=keep_both))
    saved = [{"path": one.record.path, "saved_as": one.saved_as} for one in outcomes if one.saved_as]
    unsaved = [_as_json(one.record) | {"problem": one.problem} for one in outcomes if not one.saved_as]
    lines = [one.describe() for one in outcomes] or [_ALL_SAVED]
    output.result({"saved": saved, "unsaved": unsaved}, *lines)
    if unsaved:
        raise typer.Exit(exit_codes.FAILURE)


def _select(directories: list[str]) -> list[UnsavedFileRecord]:
    """Return the unsaved files of these mount points or copies, or of all of this user's mounts."""
    names = {str(remote_spellings.require_local(word).absolute()) for word in directories}
    names |= {os.path.normpath(name) for name in names}
    records = list(list_unsaved(default_unsaved_directory()))
    if not names:
        return records
    mount_points = names - {str(one.copy) for one in records}
    return [one for one in records if str(one.copy) in names or any(map(one.may_be_from, mount_points))]


def _as_json(record: UnsavedFileRecord) -> dict[str, Any]:
    file = None if record.file is None else str(record.file)
    return record._asdict() | {"copy": str(record.copy), "file": file}
