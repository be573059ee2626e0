"""An unsupported SQLite is reported by name, before anything is written."""

import sqlite3
from pathlib import Path

import pytest

from raftfs.config import MemberConfig, NodeConfig
from raftfs.errors import ConfigError
from raftfs.server.node import Node
from tests.support.clusters import SMALL_RESERVE_BYTES
from tests.support.ports import free_address


async def assert_node_does_not_start(data_dir: Path, message: str) -> None:
    member = MemberConfig(id="n1", peer=free_address(), url=f"http://{free_address()}")
    config = NodeConfig(id="n1", cluster_id="c", data_dir=data_dir, reserve_bytes=SMALL_RESERVE_BYTES, members=[member])
    with pytest.raises(ConfigError, match=message):
        async with Node(config):
            pass
    assert not list(data_dir.iterdir())


async def test_node_rejects_an_older_sqlite(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sqlite3.sqlite_version", "3.33.0")
    monkeypatch.setattr("sqlite3.sqlite_version_info", (3, 33, 0))
    await assert_node_does_not_start(tmp_path, r"uses SQLite 3\.33\.0, and a node needs 3\.34 or newer; upgrade")


async def test_node_rejects_a_sqlite_without_json(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    db = sqlite3.connect(":memory:", check_same_thread=False)
    db.execute("CREATE TABLE json_each (value)")  # hides the function
    monkeypatch.setattr("sqlite3.connect", lambda _: db)
    await assert_node_does_not_start(tmp_path, "built without the JSON functions that a node needs; upgrade")
