"""The commands of "Recovering from ransomware" recover the files after the worst that a stolen token can do."""

import asyncio
import json
import re
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress

import pytest

from raftfs import AsyncClient, Transaction
from raftfs.client.gateway_client import GatewayClient
from raftfs.errors import Forbidden, ObjectLocked
from raftfs.models.lifecycle import LifecycleRule
from raftfs.models.replication import Marker, MarkerChange
from raftfs.testing.layout import ClusterLayout
from tests.docs.conftest import ExampleRunner
from tests.support.repository import ROOT

pytestmark = pytest.mark.cluster

NAME = "docs/how-to/ransomware.md"
PAGE = (ROOT / NAME).read_text(encoding="utf-8")


def between(start: str, end: str) -> str:
    """Return a part of the page, padded so that its line numbers are unchanged."""
    first, last = PAGE.index(start), PAGE.index(end)
    return "\n" * PAGE.count("\n", 0, first) + PAGE[first:last]


async def attack_without_purging(thief: GatewayClient) -> None:
    await thief.write("/data/report.txt", b"encrypted")
    await thief.rename("/data/report.txt", "/data/report.txt.locked")
    await thief.remove("/data", recursive=True)
    await thief.write("/data/deep/README", b"pay us", parents=True)


async def attack_as_writer(thief: GatewayClient) -> None:
    await thief.write("/data/report.txt", b"encrypted", metadata={"mode": "0o100000"})
    await thief.remove("/data/report.txt")
    history = await thief.history.list("/data/report.txt")
    await thief.history.delete("/data/report.txt", [one.revision for one in history.versions])
    await thief.remove("/data", recursive=True)
    await thief.write("/data/report.txt/README", b"pay us", parents=True)
    await thief.set_metadata("/data", {"owner": "thief"})
    await thief.admin.lifecycle.set("/data", [LifecycleRule(id="wipe", expire_s=3600, noncurrent_s=1)])
    await thief.shares.create("/data")
    await thief.shares.create("/data", public=True)
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::data/*"}
    await thief.buckets.set_policy("data", json.dumps({"Statement": statement}))
    for snapshot in await thief.snapshots.list():
        with suppress(Forbidden, ObjectLocked):
            await thief.snapshots.delete(snapshot.name)


async def attack_as_admin(thief: GatewayClient) -> None:
    await attack_as_writer(thief)
    await thief.admin.cluster.set_settings({"history_age_s": 0, "history_versions": 0, "snapshot_every_s": 0})
    (snapshot,) = await thief.snapshots.list()
    for locked in (True, False):
        with pytest.raises(ObjectLocked):
            await thief.snapshots.create(snapshot.name, revision=snapshot.revision, expires_s=1, locked=locked)
    await thief.snapshots.create("auto-19990101T000000Z", expires_s=86400, locked=True)
    await thief.admin.cluster.set_settings({"snapshot_keep_s": 1, "snapshot_locked": 0})
    await thief.admin.retention.enable("/data", "compliance", days=1)
    await thief.write("/data/deep/locked", b"pay us", parents=True)
    await thief.admin.cluster.set_settings({"retention_days_max": 0})
    await thief.admin.quotas.set("/data", bytes_max=1)
    await thief.admin.cluster.set_cors(["*"])
    await thief.admin.bindings.create("backdoor", "company", "sub", "thief", ["admin:/"])
    await thief.admin.tokens.revoke("owner")
    await thief.admin.tokens.create("backdoor", ["admin:/"], s3=True)
    async with AsyncClient(
        thief.options.endpoints, token=await thief.admin.tokens.create("gone", ["admin:/"])
    ) as helper:
        await helper.shares.create("/")
    await thief.admin.tokens.revoke("gone")
    takeover = Transaction()
    takeover.marker = MarkerChange(if_match=0, marker=Marker(source="thief", paths=["/"], revision=1), is_hidden=True)
    await thief._commit(takeover)


@pytest.fixture
def reader(examples: Callable[[], ExampleRunner]) -> Iterator[ExampleRunner]:
    runner = examples()
    with runner.local_cluster("drill", "--auth --nodes 1"):
        yield runner


@pytest.mark.deep
def test_files_are_recovered_after_a_writer_and_then_an_admin_token_was_stolen(reader: ExampleRunner) -> None:
    reader.run(between("# Recovering", "## Revoke access"), NAME)
    url, root = ClusterLayout.load(reader.folder / "drill").url, f"@{reader.folder}/drill/token"

    async def steal(file: str, grant: str, attack: Callable[[GatewayClient], Awaitable[None]]) -> None:
        token = (reader.folder / file).read_text().strip()
        (reader.folder / file).unlink()
        async with AsyncClient(url, token=root) as owner, GatewayClient(url, token=token) as thief:
            await owner.admin.tokens.create("owner", ["admin:/"], replace=True)
            await owner.admin.tokens.create("app", [grant], token=token, replace=True)
            await attack(thief)

    async def remains() -> tuple[object, ...]:
        async with AsyncClient(url, token=root) as owner:
            files = [one.path async for one in owner.list("/", recursive=True)]
            tokens = {one.name for one in await owner.admin.tokens.list()} - {"owner", "dev"}
            added = [*await owner.shares.list(), *await owner.admin.lifecycle.list(), *await owner.admin.cluster.cors()]
            added += await owner.admin.bindings.list()
            return files, tokens, added, (await owner.admin.cluster.settings()).snapshot_locked

    def roll_back_and_verify() -> None:
        reader.run(between("## Find the last", "## What is not protected"), NAME)
        assert asyncio.run(remains()) == (["/data", "/data/report.txt"], {"app"}, [], 1)

    reader.run(between("## Undo the token", "## Find the last"), NAME)
    reader.run_command("echo 43 | raftfs put - /data/report.txt && cp app.token first.token", "...", NAME)
    asyncio.run(steal("first.token", "writer:/data", attack_without_purging))
    undo = "raftfs undo app --since 5"  # the revision of the put above
    reader.run_command(f"{undo} </dev/null || true", "...pass --yes to confirm...", NAME)
    reader.run_command(f"{undo} --dry-run", "...\nwould restore /data/report.txt\n...", NAME)
    reader.run_command(f"{undo} --yes", "undid the changes by app: 1 path restored, 2 removed, 0 moved back\n...", NAME)
    reader.run_command("raftfs cat /data/report.txt", "43", NAME)

    asyncio.run(steal("app.token", "writer:/data", attack_as_writer))
    reader.run(between("## Revoke access", "### If an admin"), NAME)
    roll_back_and_verify()

    asyncio.run(steal("new-app.token", "admin:/", attack_as_admin))
    reader.run(between("## Revoke access", "## Undo the token"), NAME)
    for remedy in re.findall(r"`(raftfs [^`]*(?:promote [^`]*|none|--off))` \|$", PAGE, re.MULTILINE):
        reader.run_command(remedy, "...", NAME)
    roll_back_and_verify()
