"""``wait_ready`` raises if only an operator can help, and keeps waiting for members that are merely slow."""

import shutil
from pathlib import Path

import pytest

from raftfs import Node, errors
from tests.embedded.nodes import WAIT_S, configure, form_cluster, run_ready
from tests.support.three_services import until


async def test_lost_directory_raises_and_the_running_node_can_be_replaced(tmp_path: Path) -> None:
    *others, lost = await form_cluster(tmp_path, 3)
    shutil.rmtree(lost.data_dir)
    async with run_ready(others) as (other, _), Node(lost) as node, other.client() as fs:
        with pytest.raises(errors.ConfigError, match="raftfs cluster replace n3"):
            await node.wait_ready(WAIT_S)
        assert not other.status().needs_operator
        await fs.admin.cluster.replace("n3", timeout=WAIT_S)
        await node.wait_ready(WAIT_S)


async def test_lost_majority_needs_an_operator_but_a_slow_one_does_not(tmp_path: Path) -> None:
    first, second, third = await form_cluster(tmp_path, 3)
    shutil.rmtree(second.data_dir)
    shutil.rmtree(third.data_dir)
    async with Node(first) as survivor, Node(second) as empty:
        await until(lambda: "replace n2" in survivor.status().reason)
        assert not survivor.status().needs_operator
        async with Node(third):
            await until(lambda: survivor.status().needs_operator and empty.status().needs_operator)
            assert "raftfs cluster recover" in survivor.status().reason


async def test_formed_marker_needs_an_operator_once_all_members_are_known_to_be_empty(tmp_path: Path) -> None:
    first, second = (config.model_copy(update={"formed_marker": tmp_path}) for config in configure(tmp_path, 2))
    async with Node(first) as node:
        await until(lambda: "refuses connections" in node.status().reason)
        assert not node.status().needs_operator
        async with Node(second):
            await until(lambda: node.status().needs_operator)
            assert "restore a backup" in node.status().reason


async def test_new_member_waits_to_be_added(tmp_path: Path) -> None:
    first, second = configure(tmp_path, 2)
    first = first.model_copy(update={"members": [first.me]})
    second = second.model_copy(update={"formed_marker": tmp_path})
    async with run_ready([first]) as (founder,), Node(second) as node, founder.client() as fs:
        await until(lambda: "raftfs cluster add n2" in node.status().reason)
        assert not node.status().needs_operator
        await fs.admin.cluster.add("n2", second.me.peer, second.me.url)
        await node.wait_ready(WAIT_S)
