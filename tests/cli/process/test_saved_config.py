"""A member adopts a changed configuration only while all other members are ready."""

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from raftfs.config import NodeConfig
from raftfs_cli.process.saved_config import keep_or_adopt, wait_until_safe_to_restart
from tests.support.ports import free_address

OLD = "chunk_grace_s = 600"
NEW = "chunk_grace_s = 700"


@dataclass
class Member:
    """The member n0. ``statuses`` are the next responses of the other members' readiness probes."""

    folder: Path
    others: list[str] = field(default_factory=list)
    statuses: list[int] = field(default_factory=list)

    async def start(self, setting: str, *statuses: int) -> NodeConfig | None:
        """Return the configuration that the member keeps instead of the one with ``setting``."""
        self.statuses = list(statuses)
        lines = ['cluster_id = "c"', f'data_dir = "{self.folder}/data"', setting]
        for number, url in enumerate(["http://127.0.0.1:1", *self.others]):
            lines += ["[[members]]", f'id = "n{number}"', f'peer = "127.0.0.1:{number + 2}"', f'url = "{url}"']
        (self.folder / "given.toml").write_text("\n".join(lines))
        kept = await asyncio.to_thread(keep_or_adopt, self.folder / "given.toml", self.folder / "saved.toml", "n0", 0)
        assert not self.statuses
        return kept

    @property
    def saved(self) -> str:
        return (self.folder / "saved.toml").read_text()


@pytest.fixture
async def member(tmp_path: Path) -> AsyncIterator[Member]:
    member = Member(tmp_path)

    async def respond(request: web.BaseRequest) -> web.Response:
        assert request.path_qs == "/readyz?complete"
        return web.Response(status=member.statuses.pop(0))

    async with RawTestServer(respond) as first, RawTestServer(respond) as second:
        member.others = [f"http://127.0.0.1:{server.port}" for server in (first, second)]
        assert await member.start(OLD) is None
        yield member


@pytest.mark.parametrize("setting", [NEW, "chunk_grace_s = -1", "host_names = [null]"])
async def test_a_change_waits_for_all_other_members(member: Member, setting: str) -> None:
    kept = await member.start(setting, 200, 503)
    assert kept is not None
    assert kept.chunk_grace_s == 600
    assert OLD in member.saved
    assert await member.start(setting, 200, 200) is None
    assert setting in member.saved


async def test_an_unreachable_member_is_not_ready(member: Member) -> None:
    member.others[0] = f"http://{free_address()}"
    assert await member.start(NEW) is not None


async def test_the_list_of_members_is_always_the_new_one(member: Member) -> None:
    member.others.pop()
    kept = await member.start(NEW, 503)
    assert kept is not None
    assert len(kept.members) == 2
    assert await member.start(OLD) is None
    member.others.pop()
    assert await member.start(NEW) is None  # a single member waits for nobody


async def test_an_invalid_configuration_is_not_kept(member: Member) -> None:
    assert await member.start("chunk_grace_s = -1", 200, 200) is None
    assert await member.start(OLD) is None
    assert OLD in member.saved


async def test_a_member_starts_although_it_cannot_save(member: Member) -> None:
    (member.folder / "saved.toml.new").mkdir()
    assert await member.start(NEW, 200, 200) is None
    assert OLD in member.saved


async def test_a_member_restarts_only_once_the_others_are_ready(member: Member) -> None:
    kept = await member.start(NEW, 503)
    assert kept is not None
    member.statuses = [200, 503, 200, 200]
    await wait_until_safe_to_restart(kept, stable_s=0)
    assert not member.statuses
