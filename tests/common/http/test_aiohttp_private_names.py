"""The server keeps working if aiohttp renames the private attributes of its request handler."""

import os
import re
import subprocess
import sys
from pathlib import Path

import aiohttp
from aiohttp import web

from tests.support.repository import ROOT

MODULES_TO_REWRITE = ("web_protocol.py", "web_server.py", "web_ws.py")  # they use the private names
UNCHANGED_NAME = "_cache"  # propcache looks it up by name

PROGRAM = """
import asyncio
from tests.server.api import test_connection_limits as tests

asyncio.run(tests.test_connections_over_the_limit_get_503_while_accepted_ones_complete())
asyncio.run(tests.test_incomplete_requests_do_not_lock_out_other_clients())
"""


def test_server_works_without_aiohttp_private_names_and_warns_once(tmp_path: Path) -> None:
    _copy_aiohttp_with_new_names(tmp_path / "aiohttp")
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": f"{tmp_path}:{ROOT}"},
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert done.stderr.count("\n") == 1, done.stderr
    assert f"aiohttp {aiohttp.__version__} is newer than the versions that this raftfs" in done.stderr


def _copy_aiohttp_with_new_names(directory: Path) -> None:
    """Copy the installed aiohttp, renaming all private attributes of its request handler."""
    names = [name for name in web.RequestHandler.__slots__ if name.startswith("_") and name != UNCHANGED_NAME]
    assert "_messages" in names
    directory.mkdir()
    for file in Path(aiohttp.__file__).parent.iterdir():
        if file.name in MODULES_TO_REWRITE:
            text = re.sub(rf"\b({'|'.join(names)})\b", r"_other\1", file.read_text())
            (directory / file.name).write_text(text)
        elif file.name != "__pycache__":
            (directory / file.name).symlink_to(file)
