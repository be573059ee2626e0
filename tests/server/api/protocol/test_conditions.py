"""Conditional requests: the matrix of RFC 9110, section 13."""

from __future__ import annotations

import re
from email.utils import formatdate
from itertools import product

import aiohttp
import pytest

from raftfs.errors import InvalidRequest, PreconditionFailed
from raftfs.http.header_names import WRITES
from raftfs.server.api.protocol.conditions import matches, parse_tags, write_if_match
from raftfs.server.api.protocol.operations import operations
from tests.server.api.calls import Api

OTHER, WEAK_OTHER, FOREIGN = '"r999999"', 'W/"r999999"', '"abc"'


async def put(api: Api, data: bytes = b"0123456789", **headers: str) -> tuple[int, str]:
    answer = await api.ask("PUT", "/v1/files/a", data, **headers)
    return answer.status, answer.headers.get("ETag", answer.headers.get("Raftfs-Error", ""))


async def test_reads(api: Api) -> None:
    _, tag = await put(api)
    past, future = formatdate(0, usegmt=True), formatdate(4e9, usegmt=True)
    matrix = [
        ({}, 200),
        ({"If-Match": tag}, 200),
        ({"If-Match": "*"}, 200),
        ({"If-Match": f"{OTHER}, {tag}"}, 200),
        ({"If-Match": OTHER}, 412),
        ({"If-Match": f"W/{tag}"}, 412),
        ({"If-Match": "nonsense"}, 400),
        ({"If-None-Match": tag}, 304),
        ({"If-None-Match": f"W/{tag}"}, 304),
        ({"If-None-Match": "*"}, 304),
        ({"If-None-Match": f"{WEAK_OTHER},{FOREIGN} , {tag}"}, 304),
        ({"If-None-Match": OTHER}, 200),
        ({"If-None-Match": f", {OTHER},,{tag},"}, 304),
        ({"If-None-Match": ""}, 200),
        ({"If-Match": OTHER, "If-None-Match": tag}, 412),
        ({"If-Match": tag, "If-None-Match": tag}, 304),
        ({"If-Modified-Since": future}, 304),
        ({"If-Modified-Since": past}, 200),
        ({"If-Modified-Since": "yesterday"}, 200),
        ({"If-None-Match": OTHER, "If-Modified-Since": future}, 200),
        ({"If-Unmodified-Since": past}, 412),
        ({"If-Unmodified-Since": future}, 200),
        ({"If-Match": tag, "If-Unmodified-Since": past}, 200),
    ]
    for method in ("GET", "HEAD"):
        for headers, status in matrix:
            answer = await api.ask(method, "/v1/files/a", **headers)
            assert (answer.status, method, headers) == (status, method, headers)
            if status == 304:
                assert (answer.headers["ETag"], answer.body) == (tag, b"")


async def test_lists_on_several_lines(api: Api, url: str, http: aiohttp.ClientSession) -> None:
    _, tag = await put(api)
    for name, status in (("If-None-Match", 304), ("If-Match", 200)):
        for lines in ([OTHER, tag], [tag, OTHER], ["", tag]):
            async with http.get(f"{url}/v1/files/a", headers=[(name, line) for line in lines]) as answer:
                assert (answer.status, name, lines) == (status, name, lines)
    for lines in ([tag, OTHER], ["*", tag]):
        async with http.delete(f"{url}/v1/files/a", headers=[("If-Match", line) for line in lines]) as answer:
            assert (answer.status, answer.headers["Raftfs-Error"]) == (400, "invalid_request")


async def test_dates_that_mean_nothing_to_a_write(api: Api) -> None:
    past = formatdate(0, usegmt=True)
    status, tag = await put(api, If_Modified_Since=past)
    assert status == 201
    status, newer = await put(api, If_Match=tag, If_Unmodified_Since=past, If_Modified_Since=past)
    assert status == 200
    assert await put(api, If_Match=tag, If_Unmodified_Since=past) == (412, "precondition_failed")
    assert await put(api, If_None_Match="*", If_Unmodified_Since=past) == (400, "invalid_request")
    assert (await api("DELETE", "files/a", If_Match=newer, If_Unmodified_Since=past))[0] == 204


async def test_if_range(api: Api) -> None:
    _, tag = await put(api)
    modified = (await api.ask("HEAD", "/v1/files/a")).headers["Last-Modified"]
    for validator, status in ((tag, 206), (OTHER, 200), (f"W/{tag}", 200), (modified, 200)):
        content = b"234" if status == 206 else b"0123456789"
        assert await api("GET", "files/a", Range="bytes=2-4", If_Range=validator) == (status, content)


async def test_writes(api: Api) -> None:
    assert await put(api, If_Match='"r1"') == (412, "precondition_failed")
    status, first = await put(api, If_None_Match="*")
    assert status == 201
    assert (await put(api, If_None_Match="*"))[0] == 412
    assert await put(api, If_Match=OTHER) == (412, "precondition_failed")
    assert await put(api, If_Match=f"W/{first}") == (412, "precondition_failed")
    assert await put(api, If_Match=FOREIGN) == (412, "precondition_failed")
    status, second = await put(api, If_Match=f"{FOREIGN}, {first}")
    assert status == 200
    assert await put(api, If_Match=first) == (412, "precondition_failed")
    assert await put(api, data=b"x" * 100_000, If_Match=first) == (412, "precondition_failed")
    for refused in ({"If_Match": "*"}, {"If_Match": f"{first}, {second}"}, {"If_None_Match": second},
                    {"If_Unmodified_Since": formatdate(usegmt=True)}, {"If_Match": "r1"}):  # fmt: skip
        assert await put(api, b"x", **refused) == (400, "invalid_request")
    assert (await api.ask("HEAD", "/v1/files/a")).headers["ETag"] == second


async def test_removal_and_patches(api: Api) -> None:
    assert (await api("DELETE", "files/a", If_Match="*"))[0] == 412
    _, tag = await put(api)
    patch = {"metadata": {"a": "b"}}
    assert (await api("PATCH", "files/a", patch, If_Match=OTHER))[0] == 412
    answer = await api.ask("PATCH", "/v1/files/a", patch, If_Match=tag)
    newer = answer.headers["ETag"]
    assert (answer.status, newer != tag) == (200, True)
    for headers, status in (({"If-Match": tag}, 412), ({"If-None-Match": "*"}, 400), ({"If-Match": newer}, 204)):
        assert (await api("DELETE", "files/a", **headers))[0] == status, headers


async def test_making_a_directory_that_must_be_new(api: Api) -> None:
    for status in (201, 412):
        assert (await api("PUT", "dirs/d", If_None_Match="*"))[0] == status


def test_lists_of_tags() -> None:
    assert parse_tags("If-Match", " * ") is None
    assert parse_tags("If-Match", 'W/"a" , "", "b,c"') == [(True, '"a"'), (False, '""'), (False, '"b,c"')]
    assert parse_tags("If-Match", "") == []
    assert parse_tags("If-Match", ' , "a",, "b" ,') == [(False, '"a"'), (False, '"b"')]
    for wrong in ("r1", '"a" "b"', '*, "a"', 'w/"a"', '"a', '"a", b'):
        with pytest.raises(InvalidRequest):
            parse_tags("If-Match", wrong)
    assert not matches("If-None-Match", '"r12"', '"r1"', weakly=True)


def test_if_match_of_writes() -> None:
    assert write_if_match({}) == (False, None)
    assert write_if_match({"If-Match": "*"}) == (True, None)
    assert write_if_match({"If-Match": '"r7", W/"r8", "x"'}) == (True, 7)
    with pytest.raises(PreconditionFailed):
        write_if_match({"If-Match": '"r07"'})


async def test_a_condition_that_a_write_would_ignore_is_refused(api: Api) -> None:
    """The routes that support conditions are tested above."""
    knows = {("files", "PUT"), ("files", "PATCH"), ("files", "DELETE"), ("dirs", "PUT"), ("dirs", "DELETE")}
    knows |= {("uploads", "POST"), ("upload", "PATCH"), ("upload", "DELETE")}
    others = [one for one in operations() if one.method in WRITES and (one.route, one.method) not in knows]
    assert len(others) > 10
    for one, header in product(others, ("If-Match", "If-None-Match", "If-Unmodified-Since")):
        answer = await api.ask(one.method, re.sub(r"{\w+}", 32 * "a", one.path), **{header: formatdate(0)})
        assert (answer.status, answer.problem["outcome"]) == (400, "not_applied"), one.path
        assert answer.problem["detail"].startswith(f"{header} is not supported"), one.path
