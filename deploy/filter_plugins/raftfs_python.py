"""Filters that select the Python that runs raftfs on a host, and check it before anything is changed.

By default it is the archive that ``make wheels`` puts beside the wheel. ``raftfs_python`` selects the host's own.
"""

from __future__ import annotations

import hashlib
import re
import tarfile
import zipfile
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

_REQUIRES_PYTHON = re.compile(r"^Requires-Python: >=(\d+\.\d+)", re.MULTILINE)
_USE_SHIPPED = "remove raftfs_python to use the Python that `make wheels` builds"


def python_archive(wheel: str, base: str) -> str:
    """Return the path on the controller of the interpreter for a wheel. ``base`` completes a relative path."""
    return str(Path(base, Path(wheel).expanduser()).parent / "python.tar.gz")


def shipped_python(archive: str, root: str) -> str:
    """Return the path that the interpreter in an archive has on a host."""
    with open(archive, "rb") as file:
        digest = hashlib.file_digest(file, "sha256").hexdigest()
    return f"{root}/python/{digest[:12]}/bin/python3"


def required_python(wheel: str, base: str) -> str:
    """Return the oldest Python on which a wheel runs. That of an earlier release allows a downgrade to its Python."""
    with zipfile.ZipFile(Path(base, Path(wheel).expanduser())) as files:
        for name in files.namelist():
            if name.endswith(".dist-info/METADATA") and (found := _REQUIRES_PYTHON.search(files.read(name).decode())):
                return found[1]
    raise ValueError(f"{wheel} names no version of Python. Set raftfs_wheel to a wheel of raftfs.")


def own_python_problems(seen: Mapping[str, Any], host: str, required: str) -> list[str]:
    """Return the reasons why the services cannot use ``raftfs_python``. ``seen``: what ``raftfs_look`` found."""
    python = seen["python"]
    if not python["version"]:
        return [f"{python['path']} was not found on {host}. Install it, or {_USE_SHIPPED}."]
    if _is_older(python["version"], required):
        return [
            f"{python['path']} on {host} is Python {python['version']}, but raftfs_wheel needs {required} or later. "
            f"Select a newer one, or {_USE_SHIPPED}."
        ]
    if python["hidden_in"]:
        return [
            f"{python['path']} on {host} needs files in {python['hidden_in']}, which the services' sandbox hides. "
            f"Install it in /opt or /usr/local, or {_USE_SHIPPED}."
        ]
    return []


def archive_problems(seen: Mapping[str, Any], host: str, required: str, archive: str) -> list[str]:
    """Return the reasons why the services cannot use the interpreter in ``archive``."""
    try:
        version, architecture = _read_platform(archive)
    except (tarfile.TarError, EOFError, ValueError) as error:
        return [f"{archive} is not the Python of raftfs: {error}. Run `make wheels` again."]
    if _is_older(version, required):
        return [f"{archive} has Python {version}, but raftfs_wheel needs {required} or later. Run `make wheels` again."]
    if architecture != seen["architecture"]:
        return [
            f"{archive} is for {architecture}, but {host} is {seen['architecture']}. Run `make wheels` on a machine "
            "with that architecture, and set this host's raftfs_wheel to the result. Or set raftfs_python."
        ]
    return []


def _read_platform(archive: str) -> tuple[str, str]:
    """Return the version and the architecture. Their file comes first, so the rest is not decompressed."""
    with tarfile.open(archive) as files:
        for member in files:
            if member.name == "./PLATFORM" and (file := files.extractfile(member)):
                version, architecture = file.read().decode().split()
                return version, architecture
    raise ValueError("it has no file PLATFORM")


def _is_older(version: str, required: str) -> bool:
    return _numbers(version) < _numbers(required)


def _numbers(version: str) -> list[int]:
    return [int(number) for number in version.split(".")[:2]]


class FilterModule:
    """The filters, in the form that Ansible loads."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {
            "raftfs_archive_problems": archive_problems,
            "raftfs_own_python_problems": own_python_problems,
            "raftfs_python_archive": python_archive,
            "raftfs_required_python": required_python,
            "raftfs_shipped_python": shipped_python,
        }
