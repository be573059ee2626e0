"""Nodes whose configured addresses are not the stored ones: copies for staging, and members that have moved."""

import asyncio
import shutil
from contextlib import AsyncExitStack
from pathlib import Path

import pytest

from raftfs import AsyncClient, Node, NodeConfig, errors
from raftfs.common.net.addresses import split_address
from tests.embedded.nodes import WAIT_S, configure, form_cluster, run_ready
from tests.support.three_services import until
from tests.system.security.token_requests import ROOT

# The outcome is unknown if the time runs out during an attempt, and not between two.
TIMED_OUT = (errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)


async def copy_new_cluster(folder: Path, count: int, **options) -> tuple[list[NodeConfig], list[NodeConfig]]:
    originals = await form_cluster(folder / "original", count)
    shutil.copytree(folder / "original", folder / "copy")
    return originals, configure(folder / "copy", count, **options)


@pytest.mark.parametrize("count", [1, 3])
async def test_copy_with_tls_serves_its_own_data_and_names_the_difference(tmp_path: Path, count: int, caplog) -> None:
    originals, copies = await copy_new_cluster(tmp_path, count, is_secured=True)
    urls = {config.id: config.me.url for config in copies}
    async with run_ready(originals) as (original, *_), run_ready(copies) as nodes:
        for node in nodes:
            me = node.config.me
            command = f"raftfs cluster move {me.id} --peer {me.peer} --url {me.url}"
            assert command in node.status().address_problem
            assert command in caplog.text
            assert node.status().members == urls
            for direct in (True, False):
                async with node.client(token=ROOT, direct=direct) as fs:
                    await fs.append("/a", b"+")
        async with nodes[0].client(token=ROOT) as fs:
            assert await fs.read("/a") == b"a" + b"++" * count
            assert {one.id: one.configured_url for one in (await fs.admin.cluster.status()).members} == urls
            for member in copies[0].members:
                await fs.admin.cluster.move(member.id, member.peer, member.url)
        await until(lambda: not any(node.status().address_problem for node in nodes))
        async with original.client() as fs:
            assert await fs.read("/a") == b"a"
        assert original.status().address_problem is None


async def test_partly_moved_or_partly_listed_copy_never_connects_to_the_original(tmp_path: Path) -> None:
    originals, copies = await copy_new_cluster(tmp_path, 3)
    first, second, _ = copies
    contacted = []

    def record(_: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        contacted.append(writer.get_extra_info("sockname"))
        writer.close()

    async with AsyncExitStack() as stack:
        for config in originals:
            for address in (config.peer_address, config.client_address):
                await stack.enter_async_context(await asyncio.start_server(record, *split_address(address)))
        async with run_ready(copies) as nodes, nodes[0].client() as fs:
            await fs.admin.cluster.move("n1", first.me.peer, first.me.url)
            await fs.write("/a", b"b", ack="all")
        for config in (first, second.model_copy(update={"members": [second.me]})):
            async with Node(config) as node, node.client() as fs:
                with pytest.raises(TIMED_OUT):
                    await fs.write("/a", b"c", timeout=1)
                assert node.status().needs_operator == (config is not first)
    assert contacted == []


async def test_copy_of_one_member_does_not_use_the_originals_that_its_file_lists(tmp_path: Path) -> None:
    originals, (copy, _) = await copy_new_cluster(tmp_path, 2)
    copy = copy.model_copy(update={"members": [copy.me, originals[1].me]})
    async with run_ready(originals) as (original, _), original.client() as original_fs:
        await original_fs.write("/a", b"original", ack="all")
        async with Node(copy) as node, node.client() as fs:
            with pytest.raises(TIMED_OUT):
                await fs.write("/a", b"staging", timeout=2)
            await until(lambda: node.status().needs_operator)
            assert "is a clone" in node.status().reason
        assert await original_fs.read("/a") == b"original"


@pytest.mark.deep
async def test_members_move_one_by_one_although_the_other_files_stay_outdated(tmp_path: Path) -> None:
    configs = await form_cluster(tmp_path, 3)
    for index, new in enumerate(configure(tmp_path, 2)):
        members = [new.me if member.id == new.id else member for member in configs[index].members]
        moved = configs[index] = configs[index].model_copy(update={"members": members})
        others = [config for config in configs if config is not moved]
        async with run_ready(others) as (other, _), Node(moved) as node, node.client() as fs:
            command = f"raftfs cluster move {new.id} --peer {new.me.peer}"
            assert command in node.status().reason
            assert await fs.read("/a")
            if index == 0:
                await until(lambda: node.status().needs_operator)
                assert command in other.status().address_problem
            await fs.write("/a", b"before the move")
            assert await fs.read("/a") == b"before the move"
            await fs.admin.cluster.move(new.id, new.me.peer, new.me.url)
            await until(lambda: node.status().ready and not node.status().address_problem)
            await fs.admin.cluster.transfer(new.id, timeout=WAIT_S)
            async with AsyncClient(other.url, direct=False) as forwarded:
                await forwarded.write("/a", b"after the move", ack="all")


async def test_others_follow_a_url_that_only_its_own_member_has_configured(tmp_path: Path) -> None:
    first, second = await form_cluster(tmp_path, 2)
    (spare,) = configure(tmp_path)
    async with Node(first) as other, AsyncClient(other.url, direct=False) as fs:
        for url in (spare.me.url, second.me.url):
            members = [first.me, second.me.model_copy(update={"url": url})]
            async with run_ready([second.model_copy(update={"members": members})]):
                await fs.admin.cluster.transfer("n2", timeout=WAIT_S)
                await fs.write("/a", b"forwarded")
                assert f"--url {url}" in other.status().address_problem
                await fs.admin.cluster.move("n2", url=url)
                await until(lambda: other.status().address_problem is None)
                assert other.status().members["n2"] == url
