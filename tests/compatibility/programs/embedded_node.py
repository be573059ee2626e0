"""A node that is defined at module level, and nodes in both kinds of block."""

from pathlib import Path
from typing import assert_type

import raftfs

shared = raftfs.Node("node.toml")


def describe(node: raftfs.Node) -> str:
    return node.describe()


def use_blocking() -> None:
    assert_type(shared.client(token="@app.token", ca=Path("ca.crt")), raftfs.Client)
    assert_type(shared.async_client(deadline_s=5), raftfs.AsyncClient)
    shared.wait_ready(60)
    with raftfs.Node(Path("node.toml"), id="n2") as node:
        assert_type(node.client(), raftfs.Client)
        assert_type(node.wait_ready().ready, bool)
        describe(node)
    shared.client(tokn="@app.token")  # rejected
    shared.async_client(deadline_s="5")  # rejected
    raftfs.Node({"id": "n1"})  # rejected


async def use_on_loop() -> None:
    async with raftfs.Node(raftfs.NodeConfig.load("node.toml")) as node:
        assert_type(node.client(), raftfs.AsyncClient)
        assert_type((await node.wait_ready()).ready, bool)
        describe(node)
    async with shared:
        await shared.wait()
