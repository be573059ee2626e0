"""``raftfs edit``: edit a stored file without losing the user's text or overwriting concurrent changes."""

import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any, Final

from raftfs.client.local import durability
from raftfs.client.local.names import safe_local_path
from raftfs.client.local.stored_links import is_stored_link
from raftfs.common import paths
from raftfs.common.disk import portability
from raftfs.errors import InvalidRequest, IsADirectory, NotFound, RaftfsError
from raftfs_cli.arguments import connection, store_paths
from raftfs_cli.terminal import output
lazy from raftfs.client import AsyncClient
lazy from raftfs.client.api.versions import locate
lazy from raftfs.client.http.encoding import guess_content_type
lazy from raftfs.common.disk.file_attributes import for_new_contents
lazy from raftfs.models import Entry

_DEFAULT_EDITOR: Final = "notepad" if sys.platform == "win32" else "vi"
_EDITOR_RUN_S_MIN: Final = 2.0
"""An editor that exits sooner may have handed the file to a window that is still open."""


class UnsavedEdit(RaftfsError):
    """Raised when the edited text could not be saved to the store and exists only in a local file."""

    code = "not_saved"
    title = "The file was not saved"


@connection.with_client_options
def edit(path: Annotated[str, store_paths.path_argument(help="A file. If it does not exist, it is created.")]) -> None:
    """Edit a file with $VISUAL, $EDITOR or vi.

    The file is saved only if no other client has changed it in the meantime. If saving fails, your edits are kept in a
    local file, which the error message names.
    """
    paths.reject_trailing_slash(path)
    name = paths.normalize(path)
    copy = safe_local_path(_create_edit_directory(), paths.split(name)[1] or "root")
    try:
        before = connection.run_with_client(lambda client: _download_for_edit(client, name, copy))
    except BaseException:
        _remove_edit_directory(copy)
        raise
    old, started_s = copy.read_bytes(), time.monotonic()
    try:
        _run_editor(copy)
    finally:
        _flush_edits(copy)
    new = copy.read_bytes() if copy.exists() else old
    if new == old and (before is not None or not new):
        if time.monotonic() - started_s < _EDITOR_RUN_S_MIN:
            output.say(
                f"no changes. If the editor is still open, save the file there, then {_manual_upload_hint(copy, name)}"
            )
        else:
            _remove_edit_directory(copy)
            output.say("no changes")
        return
    try:
        entry = connection.run_with_client(lambda client: _upload_if_unchanged(client, name, new, before))
    except (Exception, KeyboardInterrupt) as error:
        advice = f"your edits are in {copy}; {_manual_upload_hint(copy, name)}"
        if not isinstance(error, RaftfsError):
            raise UnsavedEdit(f"{name} was not saved ({str(error) or 'interrupted'}): {advice}") from error
        error.detail = f"{name} was not saved: {error.detail}; {advice}"
        raise
    _remove_edit_directory(copy)
    output.result(entry, f"saved {entry.path}")


def _create_edit_directory() -> Path:
    """Create a directory for one edited file, in a location that survives a reboot. Raises OSError."""
    top = portability.state_directory() / "raftfs" / "edits"
    durability.make_directories(top, 0o700)
    return Path(tempfile.mkdtemp(dir=top))


async def _download_for_edit(client: AsyncClient, path: str, copy: Path) -> Entry | None:
    """Download the current file to ``copy`` and return its entry, or None if the file does not exist."""
    try:
        entry, at = await locate(client, path)
    except NotFound:
        copy.touch()
        return None
    if entry.type == "directory":
        raise IsADirectory(f"{path} is a directory")
    if is_stored_link(entry):
        raise InvalidRequest(f"{path} is a symbolic link: edit its target, which `raftfs cat` prints")
    with copy.open("wb") as file:  # the stored mode may be read-only, and the directory is private
        await client.get(path, file, at=at)
    return entry


def _run_editor(copy: Path) -> None:
    command = os.environ.get("VISUAL") or os.environ.get("EDITOR") or _DEFAULT_EDITOR
    is_windows = sys.platform == "win32"  # many Windows editors are launched by a script, which needs a shell
    words: str | list[str] = f'{command} "{copy}"' if is_windows else [*shlex.split(command), str(copy)]
    before = signal.signal(signal.SIGINT, lambda *_: None)  # the editor also gets Ctrl-C, and handles it
    try:
        code = subprocess.run(words, shell=is_windows, check=False).returncode
    except OSError as error:
        _remove_edit_directory(copy)
        raise InvalidRequest(
            f"the editor {command!r} could not be started ({error.strerror}): set EDITOR to an installed editor"
        ) from None
    finally:
        signal.signal(signal.SIGINT, before)
    if code:
        raise UnsavedEdit(f"the editor exited with code {code}, so the file was not uploaded. Your edits are in {copy}")


def _flush_edits(copy: Path) -> None:
    """Until the upload has succeeded, this is the only copy. A failure here must not prevent that upload."""
    with suppress(OSError):
        durability.flush_files([copy])
        durability.flush_directories(copy.parents[:2])


async def _upload_if_unchanged(client: AsyncClient, path: str, data: bytes, before: Entry | None) -> Entry:
    condition: dict[str, Any] = {"if_absent": True, "parents": True, "content_type": guess_content_type(path)}
    if before is not None:
        metadata = for_new_contents(before.metadata)
        condition = {"if_match": before.revision, "content_type": before.content_type, "metadata": metadata}
    return await client.write(path, data, in_place=True, **condition)


def _manual_upload_hint(copy: Path, path: str) -> str:
    return f"run `raftfs put {shlex.quote(str(copy))} {shlex.quote(path)}` to overwrite the stored file"


def _remove_edit_directory(copy: Path) -> None:
    shutil.rmtree(copy.parent, ignore_errors=True)
