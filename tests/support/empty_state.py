"""Copies of an empty state database. Migrating a new one through all formats takes longer than most tests do."""

from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from raftfs.common.disk.private_files import open_private
from raftfs.compatibility.version_numbers import FORMAT_VERSION
from raftfs.server.state import StateMachine
from raftfs.server.state.storage.page_checksums import sidecar_path


def create_state_if_missing(path: Path, version: int = FORMAT_VERSION) -> None:
    """Write the database and the checksums that a new state machine of this format leaves behind."""
    if any(path.parent.glob(f"{path.name}*")):  # also if a test has deleted only some of the files
        return
    path.parent.mkdir(exist_ok=True)
    for suffix, content in _contents_by_suffix(version).items():
        with open_private(sidecar_path(path, suffix), "xb") as file:
            file.write(content)


@cache
def _contents_by_suffix(version: int) -> dict[str, bytes]:
    with TemporaryDirectory() as directory:
        path = Path(directory, "state.db")
        StateMachine(path, version=version).close()
        return {suffix: sidecar_path(path, suffix).read_bytes() for suffix in ("", "-sums")}
