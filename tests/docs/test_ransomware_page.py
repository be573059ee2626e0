"""The commands of "Recovering from ransomware" recover the files after the worst that a stolen token can do."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable

import pytest

from raftfs import AsyncClient, Transaction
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


async def attack_as_writer(thief: AsyncClient) -> None:
    await thief.write("/data/report.txt", b"encrypted", metadata={"mode": "0o100000"})
    await thief.remove("/data/report.txt")
    history = await thief.history("/data/report.txt")
    await thief.forget("/data/report.txt", [one.revision for one in history.versions])
    await thief.remove("/data", recursive=True)
    await thief.write("/data/report.txt/README", b"pay us", parents=True)
    await thief.set_metadata("/data", {"owner": "thief"})
    await thief.set_lifecycle("/data", [LifecycleRule(id="wipe", expire_s=3600, noncurrent_s=1)])
    await thief.share("/data")
    await thief.share("/data", public=True)
    for snapshot in await thief.snapshot_list():
        with pytest.raises((Forbidden, ObjectLocked)):
            await thief.snapshot_delete(snapshot.name)


async def attack_as_admin(thief: AsyncClient) -> None:
    await attack_as_writer(thief)
    await thief.cluster_configure({"history_age_s": 0, "history_versions": 0, "snapshot_every_s": 0})
    (snapshot,) = await thief.snapshot_list()
    for locked in (True, False):
        with pytest.raises(ObjectLocked):
            await thief.snapshot_create(snapshot.name, revision=snapshot.revision, expires_s=1, locked=locked)
    await thief.snapshot_create("auto-19990101T000000Z", expires_s=86400, locked=True)
    await thief.cluster_configure({"snapshot_keep_s": 1, "snapshot_locked": 0})
    await thief.set_object_lock_config("/data", "compliance", days=1)
    await thief.write("/data/deep/locked", b"pay us", parents=True)
    await thief.cluster_configure({"retention_days_max": 0})
    await thief.set_quota("/data", bytes_max=1)
    await thief.token_revoke("owner")
    await thief.token_create("backdoor", ["admin:/"], s3=True)
    async with AsyncClient(thief.options.endpoints, token=await thief.token_create("gone", ["admin:/"])) as helper:
        await helper.share("/")
    await thief.token_revoke("gone")
    takeover = Transaction()
    takeover.marker = MarkerChange(if_match=0, marker=Marker(source="thief", paths=["/"], revision=1), is_hidden=True)
    await thief.commit(takeover)


@pytest.mark.parametrize("role", [pytest.param("writer", marks=pytest.mark.deep), "admin"])
def test_files_are_recovered_after_a_token_was_stolen(role: str, examples: Callable[[], ExampleRunner]) -> None:
    reader = examples()
    reader.run(between("# Recovering", "## Detect"), NAME)
    url, root = ClusterLayout.load(reader.folder / "drill").url, f"@{reader.folder}/drill/token"

    async def attack() -> None:
        token = (reader.folder / "app.token").read_text().strip()
        async with AsyncClient(url, token=root) as owner, AsyncClient(url, token=token) as thief:
            await owner.token_create("owner", ["admin:/"])
            if role == "admin":
                await owner.token_create("app", ["admin:/"], token=token, replace=True)
            await (attack_as_admin if role == "admin" else attack_as_writer)(thief)

    async def remains() -> tuple[object, ...]:
        async with AsyncClient(url, token=root) as owner:
            files = [one.path async for one in owner.list("/", recursive=True)]
            tokens = {one.name for one in await owner.token_list()} - {"owner", "dev"}
            settings = await owner.cluster_settings()
            return files, tokens, await owner.shares(), await owner.lifecycle_list(), settings.snapshot_locked

    if role == "writer":
        reader.run(between("## Detect", "## Revoke access"), NAME)
    asyncio.run(attack())
    reader.run(between("## Revoke access", "### If an admin"), NAME)
    if role == "admin":
        section = between("### If an admin", "## Find the last")
        reader.run(section, NAME)
        for remedy in re.findall(r"`(raftfs [^`]*(?:--promote|none))` \|$", section, re.MULTILINE):
            reader.run_command(remedy, "...", NAME)
    reader.run(between("## Find the last", "Stop the example cluster"), NAME)
    assert asyncio.run(remains()) == (["/data", "/data/report.txt"], {"app"}, [], [], 1)
