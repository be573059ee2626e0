"""A listing of any length is streamed as one JSON document."""

import json
from collections.abc import Iterator

import pytest
from aiohttp import web

from raftfs.client.blocking.loop_thread import EventLoopThread
from raftfs_cli.main import run
from raftfs_cli.terminal import exit_codes
from tests.support.scripted_server import ENTRY, ScriptedServer, Step, problem


@pytest.fixture
def server() -> Iterator[ScriptedServer]:
    thread = EventLoopThread()
    server = thread.run(ScriptedServer().start())
    yield server
    thread.run(server.stop())
    thread.stop()


def page_response(*names: str, following: str | None) -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        entries = [{**ENTRY, "path": f"/{name}", "name": name} for name in names]
        return web.json_response({"entries": entries, "next": following, "revision": 7})

    return step


@pytest.mark.parametrize("command", [["ls", "-r"], ["tree"]])
def test_listing_pages_are_merged_into_one_json_document(
    server: ScriptedServer, capfd: pytest.CaptureFixture[str], command: list[str]
) -> None:
    words = [*command, "--json", "--endpoint", server.url]
    for pages, names in (
        (
            [page_response("a", "ä", following="1"), page_response(following="2"), page_response("c", following=None)],
            ["a", "ä", "c"],
        ),
        ([page_response(following=None)], []),
    ):
        server.play(*pages)
        assert run(words) == 0
        out = capfd.readouterr().out
        entries = [{**ENTRY, "path": f"/{name}", "name": name} for name in names]
        assert out == json.dumps({"entries": entries, "next": None, "revision": 7}) + "\n"


def test_json_listing_is_printed_as_pages_arrive(server: ScriptedServer, capfd: pytest.CaptureFixture[str]) -> None:
    server.play(page_response("a", following="1"), problem(410, "pruned"))
    assert run(["ls", "-r", "--json", "--endpoint", server.url]) == exit_codes.NOT_FOUND
    out, err = capfd.readouterr()
    assert out.startswith('{"entries": [{"path": "/a"')
    assert json.loads(err)["code"] == "pruned"
    server.play(problem(404, "not_found"))
    assert run(["ls", "-r", "--json", "--endpoint", server.url]) == exit_codes.NOT_FOUND
    assert capfd.readouterr().out == ""
