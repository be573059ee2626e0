"""A simulated next release of raftfs: a patched copy of this code with the next format and features gated by it.

The patches cover what a real release may add: a command (``Stamp``) with its own table, a field in an old command
(``label`` of MakeDirectory), a changed rule (the copy limit), a reworded error, and fields in the handshake, a Raft
message and a status, which the old release must skip. To use the new field or command through the HTTP API, create a
directory whose name ends in ``-labelled`` or ``-stamped``.
"""

import os
import shutil
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import raftfs
import raftfs_cli
from raftfs.compatibility.version_numbers import FORMAT_VERSION

NEXT_FORMAT = FORMAT_VERSION + 1
NEXT_COPY_ENTRIES_MAX = 2
"""The maximum number of entries in one copy operation under the next format's rules."""
SourceEdit = tuple[str, str, str]
"""A file within the package ``raftfs``, text that occurs exactly once in it, and the replacement."""

NEXT_EDITS: Sequence[SourceEdit] = (
    (
        "compatibility/version_numbers.py",
        f"FORMAT_VERSION: Final = {FORMAT_VERSION}\n",
        f"FORMAT_VERSION: Final = {NEXT_FORMAT}\n",
    ),
    (
        "server/consensus/transport/peer_port.py",
        "\n\n\nclass PeerWelcome(",
        '\n    colour: str = "red"\n\n\nclass PeerWelcome(',
    ),
    (
        "server/consensus/messages.py",
        "\n\n\nclass StateSnapshotRequired(",
        "\n    hint: int = 7\n\n\nclass StateSnapshotRequired(",
    ),
    ("server/service/cluster/status.py", "\n\n\n_encoder =", '\n    mood: str = "sunny"\n\n\n_encoder ='),
    (
        "server/state/commands/files.py",
        "    parents: bool = False\n    exist_ok: bool = False\n",
        "    parents: bool = False\n    exist_ok: bool = False\n"
        f'    label: Annotated[str, Added({NEXT_FORMAT})] = ""\n',
    ),
    (
        "server/state/commands/files.py",
        "\nclass ChunkRef(",
        f"\n@declare(Weight.LIGHT, Space.FREE, Changes.DATA, Standby.ACCEPTS, since={NEXT_FORMAT})\n"
        "class Stamp(BaseCommand, frozen=True, tag=True):\n    path: str\n\n\nclass ChunkRef(",
    ),
    ("server/state/commands/__init__.py", "import Stat as Stat\n", "import Stamp as Stamp, Stat as Stat\n"),
    (
        "server/upgrade/migrations.py",
        "tuple[str, ...]]] = {",
        f'tuple[str, ...]]] = {{{NEXT_FORMAT}: ("CREATE TABLE stamp (path TEXT, time_ms INTEGER)",),',
    ),
    (
        "server/state/rules.py",
        f" {FORMAT_VERSION}: FORMAT_{FORMAT_VERSION},\n",
        f" {FORMAT_VERSION}: FORMAT_{FORMAT_VERSION},"
        f" {NEXT_FORMAT}: msgspec.structs.replace(FORMAT_{FORMAT_VERSION}, copy_entries_max={NEXT_COPY_ENTRIES_MAX})\n",
    ),
    (
        "server/state/applying/handlers.py",
        "        c.MakeDirectory: tree.make_directory,\n",
        "        c.MakeDirectory: partial(_make_directory, tree),\n        c.Stamp: partial(_stamp, tree),\n",
    ),
    (
        "server/state/applying/handlers.py",
        "def _file_handlers(",
        "def _stamp(tree, context, command):\n"
        "    tree.db.execute('INSERT INTO stamp VALUES (?, ?)', (command.path, tree.meta.clock_ms))\n"
        "    return Result(Code.OK, tree.meta.revision)\n"
        "\n"
        "def _make_directory(tree, context, command):\n"
        "    made = tree.make_directory(context, command)\n"
        "    if command.label:\n"
        "        tree.set_metadata(context, c.SetMetadata(command.path, {'label': command.label}))\n"
        "    return made\n"
        "\n"
        "def _file_handlers(",
    ),
    ("server/state/files/tree.py", 'NOT_FOUND, f"{path} does not exist"', 'NOT_FOUND, f"there is nothing at {path}"'),
    (
        "server/api/files/writing.py",
        "        command = MakeDirectory(normalize(request.path), "
        'request.query.get("parents"), exist_ok=not if_absent)\n'
        "        try:\n"
        "            result = await self.service.proposer.write(command, write, is_deferrable=True)\n",
        "        label = 'new' if request.path.endswith('-labelled') else ''\n"
        "        parents = request.query.get('parents')\n"
        "        command = MakeDirectory(normalize(request.path), parents, exist_ok=not if_absent, label=label)\n"
        "        try:\n"
        "            result = await self.service.proposer.write(command, write, is_deferrable=True)\n"
        "            if request.path.endswith('-stamped'):\n"
        "                from raftfs.server.state.commands import Stamp\n"
        "                await self.service.proposer.propose(Stamp(command.path))\n",
    ),
)

EARLY_UPGRADE: SourceEdit = (
    "server/service/cluster/format_upgrade.py",
    "newest = min(member.format_max for member in known)",
    "newest = max(member.format_max for member in known)",
)
"""Makes the leader upgrade the format without waiting for members that run older code."""


@dataclass(frozen=True)
class Release:
    """A copy of the code. ``program`` is its ``raftfs`` command, for ``LocalCluster.start``."""

    folder: Path

    @property
    def environment(self) -> dict[str, str]:
        return {**os.environ, "PYTHONPATH": str(self.folder), "PYTHONDONTWRITEBYTECODE": "1"}

    @property
    def program(self) -> list[str]:
        # env execs the command, as LocalCluster requires
        return ["env", f"PYTHONPATH={self.folder}", sys.executable, "-P", "-m", "raftfs_cli"]


def build_release(folder: Path, *edits: SourceEdit) -> Release:
    """Copy this code to ``folder`` and apply ``edits``. Raise AssertionError if an edit no longer matches."""
    ignore = shutil.ignore_patterns("__pycache__")
    shutil.copytree(Path(raftfs.__file__).parent, folder / "raftfs", ignore=ignore)
    shutil.copytree(Path(raftfs_cli.__file__).parent, folder / "raftfs_cli", ignore=ignore)
    for name, old, new in edits:
        path = folder / "raftfs" / name
        text = path.read_text(encoding="utf-8")
        assert text.count(old) == 1, f"{name} holds {text.count(old)} times: {old}"
        path.write_text(text.replace(old, new), encoding="utf-8")
    return Release(folder)
