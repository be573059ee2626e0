"""``raftfs follow`` between two clusters with TLS and tokens, while replicators and the leaders of both are killed."""

from __future__ import annotations

import asyncio
import itertools
import json
import random
import subprocess
from contextlib import ExitStack, suppress

import pytest

from raftfs import errors
from raftfs.client import AsyncClient, Transaction
from raftfs.follow import marker as markers
from raftfs.testing import LocalCluster
from raftfs.testing.processes import raftfs_command, raftfs_environment
from tests.follow.test_following import REFUSALS, add_any, check, tree

pytestmark = pytest.mark.cluster


async def test_the_target_is_the_source_at_its_marker_whatever_is_killed(tmp_path):
    draw, is_over = random.Random(1), asyncio.Event()
    with ExitStack() as stack:
        one, other = (stack.enter_context(LocalCluster(3, tmp_path / name, tls=True, auth=True)) for name in "ab")
        log = stack.enter_context((tmp_path / "log").open("w"))
        for site, role in ((one, "reader"), (other, "writer")):
            with site.client() as client:
                (tmp_path / role).write_text(client.token_create("replicator", [f"{role}:/"]))
        command = [*raftfs_command(), "follow", "--to", other.url, "--to-ca", other.ca]
        command += ["--to-token", f"@{tmp_path}/writer"]

        def start() -> subprocess.Popen:
            words = [*command, "--from", one.url, "--ca", one.ca, "--token", f"@{tmp_path}/reader"]
            process = stack.enter_context(subprocess.Popen(words, env=raftfs_environment(), stdout=log, stderr=log))
            stack.callback(process.kill)
            return process

        async def change() -> None:
            while not is_over.is_set():
                add_any(asked := Transaction(), draw)
                with suppress(*REFUSALS, errors.Unavailable, errors.UnknownOutcome, errors.DeadlineExceeded):
                    await source.commit(asked)
                await asyncio.sleep(0.2)

        async def catch_up(path: str) -> None:
            revision = (await source.write(path, b"")).revision
            async with asyncio.timeout(200):
                while (stored := await markers.load(target)) is None or (stored.marker.revision or 0) < revision:
                    assert [process.poll() for process in running] == [None, None], (tmp_path / "log").read_text()
                    await asyncio.sleep(0.1)

        source, target = (AsyncClient(site.url, ca=site.ca, token=f"@{site.token}") for site in (one, other))
        async with source, target, asyncio.TaskGroup() as tasks:
            running, numbers = [start(), start()], itertools.count()
            changing = tasks.create_task(change())
            await catch_up("/begun")
            for site in (one, other):
                site.kill(leader := await asyncio.to_thread(site.leader))
                await catch_up(f"/{next(numbers)}")
                await asyncio.to_thread(site.start, leader)
            for process in running:
                process.kill()
            running = [start(), start()]
            await catch_up("/last")
            promoting = [*command, "--promote", "--json"]
            said = json.loads(await asyncio.to_thread(subprocess.check_output, promoting, env=raftfs_environment()))
            await source.write("/too-late", b"")
            assert [await asyncio.to_thread(process.wait, 100) for process in running] == [0, 0]
            is_over.set()
            await changing
            assert await tree(target) == await tree(source, revision=said["revision"])
            await check((source, target))
