"""Filters that compare a release with the data format of a cluster. A switch of the format cannot be undone."""

from __future__ import annotations

import re
import zipfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

_FORMAT = re.compile(rb"^FORMAT_VERSION\b[^=\n]*= (\d+)", re.MULTILINE)


def newest_format(wheel: str, base: str) -> int:
    """Return the newest data format that a wheel supports. ``base`` completes a relative path.

    It reads the source, because the controller may lack the libraries to run it. The module differs by release."""
    with zipfile.ZipFile(Path(base, Path(wheel).expanduser())) as archive:
        for name in archive.namelist():
            if name.endswith(".py") and (found := _FORMAT.search(archive.read(name))):
                return int(found[1])
    raise ValueError(f"{wheel} names no data format. Set raftfs_wheel to a wheel of raftfs.")


def format_notice(present: int, newest: int, is_automatic: bool) -> str:
    """Say whether a downgrade stays possible. ``present``: the cluster's format, or 0 if no member reports it."""
    if present == newest:
        return f"The cluster keeps data format {present}. You can downgrade to any release that supports it."
    if not is_automatic:
        return (
            "The cluster keeps its data format, because auto_switch is false, so you can still downgrade. To switch to "
            f"format {newest} for good, remove auto_switch from raftfs_node_settings later, and run site.yml."
        )
    origin = f"data format {present}" if present else "any older data format"
    return (
        "The upgrade becomes IRREVERSIBLE as soon as all members run this release, which can be before the frontends "
        f"and gateways do. The cluster then switches from {origin} to {newest}, and a downgrade is impossible. "
        "To postpone that, set auto_switch: false in raftfs_node_settings before the members restart."
    )


class FilterModule:
    """The filters, in the form that Ansible loads."""

    def filters(self) -> dict[str, Callable[..., Any]]:
        return {"raftfs_format_notice": format_notice, "raftfs_newest_format": newest_format}
