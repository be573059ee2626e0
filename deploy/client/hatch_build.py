"""Selects the files of raftfs-client. Hatch's own patterns cannot exclude anything outside the project's directory."""

from __future__ import annotations

import runpy
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ClientFiles(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        repository = Path(self.root).parents[1]
        left_out = runpy.run_path(str(repository / "raftfs/common/client_only.py"))["SERVER_PACKAGES"]
        included = build_data["force_include"]
        included[str(repository / "cli")] = "raftfs_cli"
        for file in (repository / "raftfs").rglob("*"):
            name = file.relative_to(repository)
            packages = {".".join(parent.parts) for parent in name.parents}
            if file.is_file() and "__pycache__" not in name.parts and packages.isdisjoint(left_out):
                included[str(file)] = name.as_posix()
