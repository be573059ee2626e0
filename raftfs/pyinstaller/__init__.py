"""Hooks that PyInstaller finds through an entry point, so that a frozen application can embed a node without build
options. ``hook-raftfs.server.py`` adds the files that no import names, and the runtime hook in ``rthooks`` lets the
executable act as a node's child processes. Nothing in raftfs imports this package.
"""

from pathlib import Path


def hook_directories() -> list[str]:
    return [str(Path(__file__).parent)]
