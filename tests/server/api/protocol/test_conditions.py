"""Conditional requests: the matrix of RFC 9110, section 13."""

import re
from email.utils import formatdate
from itertools import product

import aiohttp
import pytest

from raftfs.common.http.conditions import etag_matches, parse_etags
from raftfs.common.http.header_names import WRITE_METHODS
from raftfs.errors import InvalidRequest, PreconditionFailed
from raftfs.server.api.protocol.conditions import parse_write_if_match
from raftfs.server.api.protocol.operations import all_operations
from tests.server.api.calls import ApiDriver

OTHER, WEAK_OTHER, FOREIGN = '"r999999"', 'W/"r999999"', '"abc"'


async def put(api: ApiDriver, data: bytes = b"0123456789", **headers: str) -> tuple[int, str]:
    response = await api.send("PUT", "/v1/files/a", data, **headers)
    return response.status, response.headers.get("ETag", response.headers.get("Raftfs-Error", ""))


async def test_read_conditions_follow_rfc_9110(api: ApiDriver) -> None:
    _, tag = await put(api)
    past, future = formatdate(0, usegmt=True), formatdate(4e9, usegmt=True)
    modified = (await api.send("HEAD", "/v1/files/a")).headers["Last-Modified"]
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
        ({"If-Modified-Since": modified}, 304),
        ({"If-Modified-Since": future}, 200),  # the date of a newer file that this one has replaced by a rename
        ({"If-Modified-Since": past}, 200),
        ({"If-Modified-Since": "yesterday"}, 200),
        ({"If-None-Match": OTHER, "If-Modified-Since": modified}, 200),
        ({"If-Unmodified-Since": past}, 412),
        ({"If-Unmodified-Since": future}, 200),
        ({"If-Match": tag, "If-Unmodified-Since": past}, 200),
    ]
    for method in ("GET", "HEAD"):
        for headers, status in matrix:
            response = await api.send(method, "/v1/files/a", **headers)
            assert (response.status, method, headers) == (status, method, headers)
            if status == 304:
                assert (response.headers["ETag"], response.body) == (tag, b"")


async def test_etag_list_may_span_several_header_lines(api: ApiDriver, url: str, http: aiohttp.ClientSession) -> None:
    _, tag = await put(api)
    for name, status in (("If-None-Match", 304), ("If-Match", 200)):
        for lines in ([OTHER, tag], [tag, OTHER], ["", tag]):
            async with http.get(f"{url}/v1/files/a", headers=[(name, line) for line in lines]) as response:
                assert (response.status, name, lines) == (status, name, lines)
    for lines in ([tag, OTHER], ["*", tag]):
        async with http.delete(f"{url}/v1/files/a", headers=[("If-Match", line) for line in lines]) as response:
            assert (response.status, response.headers["Raftfs-Error"]) == (400, "invalid_request")


async def test_write_ignores_date_conditions_only_where_the_rfc_says_so(api: ApiDriver) -> None:
    past = formatdate(0, usegmt=True)
    status, tag = await put(api, If_Modified_Since=past)
    assert status == 201
    status, newer = await put(api, If_Match=tag, If_Unmodified_Since=past, If_Modified_Since=past)
    assert status == 200
    assert await put(api, If_Match=tag, If_Unmodified_Since=past) == (412, "precondition_failed")
    assert await put(api, If_None_Match="*", If_Unmodified_Since=past) == (400, "invalid_request")
    assert (await api("DELETE", "files/a", If_Match=newer, If_Unmodified_Since=past))[0] == 204


async def test_if_range_matches_only_the_current_strong_etag(api: ApiDriver) -> None:
    _, tag = await put(api)
    modified = (await api.send("HEAD", "/v1/files/a")).headers["Last-Modified"]
    for validator, status in ((tag, 206), (OTHER, 200), (f"W/{tag}", 200), (modified, 200)):
        content = b"234" if status == 206 else b"0123456789"
        assert await api("GET", "files/a", Range="bytes=2-4", If_Range=validator) == (status, content)


async def test_put_checks_if_match_and_if_none_match(api: ApiDriver) -> None:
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
    for rejected in (
        {"If_Match": "*"},
        {"If_Match": f"{first}, {second}"},
        {"If_None_Match": second},
        {"If_Unmodified_Since": formatdate(usegmt=True)},
        {"If_Match": "r1"},
    ):
        assert await put(api, b"x", **rejected) == (400, "invalid_request")
    assert (await api.send("HEAD", "/v1/files/a")).headers["ETag"] == second


async def test_delete_and_patch_check_if_match(api: ApiDriver) -> None:
    assert (await api("DELETE", "files/a", If_Match="*"))[0] == 412
    _, tag = await put(api)
    patch = {"metadata": {"a": "b"}}
    assert (await api("PATCH", "files/a", patch, If_Match=OTHER))[0] == 412
    response = await api.send("PATCH", "/v1/files/a", patch, If_Match=tag)
    newer = response.headers["ETag"]
    assert (response.status, newer != tag) == (200, True)
    for headers, status in (({"If-Match": tag}, 412), ({"If-None-Match": "*"}, 400), ({"If-Match": newer}, 204)):
        assert (await api("DELETE", "files/a", **headers))[0] == status, headers


async def test_mkdir_with_if_none_match_fails_if_the_directory_exists(api: ApiDriver) -> None:
    for status in (201, 412):
        assert (await api("PUT", "dirs/d", If_None_Match="*"))[0] == status


def test_etag_lists_are_parsed_strictly() -> None:
    assert parse_etags("If-Match", " * ") is None
    assert parse_etags("If-Match", 'W/"a" , "", "b,c"') == [(True, '"a"'), (False, '""'), (False, '"b,c"')]
    assert parse_etags("If-Match", "") == []
    assert parse_etags("If-Match", ' , "a",, "b" ,') == [(False, '"a"'), (False, '"b"')]
    for wrong in ("r1", '"a" "b"', '*, "a"', 'w/"a"', '"a', '"a", b'):
        with pytest.raises(InvalidRequest):
            parse_etags("If-Match", wrong)
    assert not etag_matches("If-None-Match", '"r12"', '"r1"')


def test_if_match_of_a_write_is_parsed_into_a_revision() -> None:
    assert parse_write_if_match({}) == (False, None)
    assert parse_write_if_match({"If-Match": "*"}) == (True, None)
    assert parse_write_if_match({"If-Match": '"r7", W/"r8", "x"'}) == (True, 7)
    with pytest.raises(PreconditionFailed):
        parse_write_if_match({"If-Match": '"r07"'})


async def test_write_without_support_for_conditions_rejects_them(api: ApiDriver) -> None:
    """The routes that support conditions are tested above."""
    supported = {("files", "PUT"), ("files", "PATCH"), ("files", "DELETE"), ("dirs", "PUT"), ("dirs", "DELETE")}
    supported |= {("uploads", "POST"), ("upload", "PATCH"), ("upload", "DELETE")}
    others = [
        one for one in all_operations() if one.method in WRITE_METHODS and (one.route, one.method) not in supported
    ]
    assert len(others) > 10
    for one, header in product(others, ("If-Match", "If-None-Match", "If-Unmodified-Since")):
        response = await api.send(one.method, re.sub(r"{\w+}", 32 * "a", one.path), **{header: formatdate(0)})
        assert (response.status, response.problem["outcome"]) == (400, "not_applied"), one.path
        assert response.problem["detail"].startswith(f"{header} is not supported"), one.path
