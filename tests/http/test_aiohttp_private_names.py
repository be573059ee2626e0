"""The server keeps working if aiohttp renames the private attributes of its request handler."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import aiohttp
from aiohttp import web

from tests.support.repository import ROOT

USERS = ("web_protocol.py", "web_server.py", "web_ws.py")  # they use the private names
KEPT = "_cache"  # propcache looks it up by name

PROGRAM = """
import asyncio
from tests.server.api import test_connection_limits as tests

asyncio.run(tests.test_who_comes_too_late_is_told_so_and_who_is_served_goes_on())
asyncio.run(tests.test_half_requests_keep_nobody_out())
"""


def test_a_server_needs_no_private_name_and_says_once_what_it_lacks(tmp_path: Path) -> None:
    _renamed_aiohttp(tmp_path / "aiohttp")
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], cwd=ROOT, env=os.environ | {"PYTHONPATH": f"{tmp_path}:{ROOT}"},
        capture_output=True, text=True, timeout=300, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("\n") == 1, done.stderr
    assert f"aiohttp {aiohttp.__version__} is newer than the versions that this raftfs" in done.stderr


def _renamed_aiohttp(folder: Path) -> None:
    """Copy the installed aiohttp, renaming all private attributes of its request handler."""
    names = [name for name in web.RequestHandler.__slots__ if name.startswith("_") and name != KEPT]
    assert "_messages" in names
    folder.mkdir()
    for file in Path(aiohttp.__file__).parent.iterdir():
        if file.name in USERS:
            text = re.sub(rf"\b({'|'.join(names)})\b", r"_other\1", file.read_text())
            (folder / file.name).write_text(text)
        elif file.name != "__pycache__":
            (folder / file.name).symlink_to(file)
