"""Starts a node's child processes from any host program, in which ``sys.executable`` need not be Python."""

import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

from raftfs.errors import ConfigError


def python_command(program: Literal["node", "thumbnail"], python_arguments: Sequence[str]) -> list[str]:
    """Return the command that runs ``program``: Python with ``python_arguments``, or else the frozen application, in
    which the runtime hook of ``raftfs.pyinstaller`` takes over. Raises ConfigError."""
    if not getattr(sys, "frozen", False):
        return [_find_python(), *python_arguments]
    if not hasattr(sys, "_raftfs_runtime_hook"):  # the command would start the application again, endlessly
        raise ConfigError(
            f"this frozen application cannot start a {program} process: build it with PyInstaller, in an environment "
            "in which raftfs is installed"
        )
    return [sys.executable, f"--raftfs-{program}"]


def _find_python() -> str:
    if "python" in Path(sys.executable or "").name.lower():
        return sys.executable
    # A server that embeds the interpreter, such as uWSGI, names itself.
    python = Path(sys.exec_prefix, "bin", f"python{sys.version_info.major}.{sys.version_info.minor}")
    if not python.exists():
        raise ConfigError(f"{sys.executable!r} is not Python, and {python} does not exist: set sys.executable")
    return str(python)
