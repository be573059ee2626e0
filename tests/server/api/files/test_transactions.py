"""``POST /v1/transactions``: every kind of operation, and errors that identify the failing one."""

import codecs
from typing import Any

from raftfs import limits
from tests.server.api.calls import ApiDriver


async def test_transaction_applies_every_kind_of_operation(api: ApiDriver) -> None:
    await api("PUT", "files/lock", b"mine")
    await api("PUT", "files/log", b"one\n")
    name = 32 * "u"
    assert (await api("PUT", f"uploads?path=/big&upload={name}", bytes(100_000)))[0] == 204
    body = {
        "if": [{"path": "/lock", "revision": 1}, {"path": "/d", "exists": False}, {"path": "/log", "type": "file"}],
        "do": [
            {"op": "mkdir", "path": "/d"},
            {"op": "write", "path": "d/data", "data": "/+8=", "metadata": {"a": "b"}, "content_type": "x/y"},
            {"op": "write", "path": "/d/text", "text": "\u00fc"},
            {"op": "write", "path": "/d/big", "upload": name, "size": 100_000},
            {"op": "append", "path": "/log", "text": "two\n", "offset": 4},
            {"op": "rename", "from": "/log", "to": "/d/log"},
            {"op": "copy", "from": "/d/log", "to": "/log"},
            {"op": "metadata", "path": "/d/data", "metadata": {"a": None, "c": "d"}},
            {"op": "remove", "path": "/lock", "if_match": 1},
        ],
    }
    status, done = await api("POST", "transactions", body, **{"Idempotency-Key": "k"})
    assert (status, done["revision"], len(done["results"])) == (200, 11, 9)
    assert done["results"][4] == {"type": "file", "size": 8, "revision": 7}
    assert await api("POST", "transactions", body, **{"Idempotency-Key": "k"}) == (200, done)
    assert (await api("GET", "files/d/data"))[1] == b"\xff\xef"
    assert (await api("GET", "files/d/text"))[1] == "\u00fc".encode()
    assert (await api("GET", "files/d/big"))[1] == bytes(100_000)
    assert (await api("GET", "files/log"))[1] == b"one\ntwo\n"
    (found,) = (await api("GET", "dirs/d?glob=data"))[1]["entries"]
    assert (found["metadata"], found["content_type"]) == ({"c": "d"}, "x/y")
    assert (await api("GET", "files/lock"))[0] == 404


async def test_compose_builds_a_file_from_ranges_uploads_and_inline_data(api: ApiDriver) -> None:
    name = 32 * "u"
    revision = (await api("PUT", "files/a", b"0123456789"))[1]["revision"]
    await api("PUT", "files/a", b"abcdef")
    assert (await api("PUT", f"uploads?path=/big&upload={name}", bytes(100_000)))[0] == 204
    parts: list[dict[str, Any]] = [
        {"path": "/a", "offset": 1, "length": 2},
        {"path": "/a", "revision": revision, "offset": 8},
        {"text": "\u00fc"},
        {"data": "/+8="},
        {"upload": name},
    ]
    body = {"path": "/d/made", "parts": parts, "parents": True, "content_type": "x/y", "metadata": {"a": "b"}}
    status, created = await api("POST", "compose", body)
    assert (status, created["size"], created["content_type"], created["metadata"]) == (201, 100_008, "x/y", {"a": "b"})
    expected = b"bc89\xc3\xbc\xff\xef" + bytes(100_000)
    assert (await api("GET", "files/d/made"))[1] == expected
    again = {
        "op": "compose",
        "path": "/d/made",
        "parts": [{"path": "/d/made", "length": 8}],
        "if_match": created["revision"],
    }
    assert (await api("POST", "transactions", {"do": [again]}))[0] == 200
    assert (await api("GET", "files/d/made"))[1] == expected[:8]
    for wrong in ({}, {"path": "/a", "text": "b"}, {"text": "b", "offset": 1}, {"path": "/a", "offset": -1}):
        assert (await api("POST", "compose", {"path": "/x", "parts": [wrong]}))[0] == 400, wrong


async def test_json_body_with_a_bom_and_crlf_is_accepted(api: ApiDriver) -> None:
    body = codecs.BOM_UTF8 + b'{"do": [\r\n{"op": "write", "path": "/f", "text": "x"}]}\r\n'
    assert (await api("POST", "transactions", body, Content_Type="application/json"))[0] == 200
    assert (await api("GET", "files/f"))[1] == b"x"


async def test_one_body_can_stage_several_uploads(api: ApiDriver) -> None:
    name = 32 * "u"
    assert (await api("PUT", f"uploads?path=/x&upload={name}&sizes=1,2,3", b"abbccc"))[0] == 204
    body = {"do": [{"op": "write", "path": f"/{n}", "upload": f"{name}-{n}", "size": n + 1} for n in range(3)]}
    assert (await api("POST", "transactions", body))[0] == 200
    assert (await api("GET", "files/2"))[1] == b"ccc"
    for wrong, status in (
        ("sizes=1,2", 400),
        ("sizes=", 400),
        ("sizes=0,6", 400),
        ("sizes=-1,7", 400),
        ("sizes=6&offset=1", 400),
        ("sizes=" + ",".join(["1"] * (limits.UPLOADS_TOGETHER_MAX + 1)), 400),
    ):
        response = await api("PUT", f"uploads?path=/x&upload={name}&{wrong}", b"abbccc")
        assert (response[0], response[1]["outcome"]) == (status, "not_applied"), wrong
    assert (await api("PUT", f"uploads?path=/x&upload={64 * 'u'}&sizes=6", b"abbccc"))[0] == 400


FAILING_OPERATIONS: list[tuple[dict[str, Any], int, str, str]] = [
    ({"op": "remove", "path": "/no"}, 404, "not_found", "do[1]: /no does not exist"),
    ({"op": "mkdir", "path": "/a/../b"}, 400, "invalid_path", "do[1]: path '/a/../b' has the component '..'"),
    ({"op": "write", "path": "/f", "text": "", "if_match": 7}, 412, "precondition_failed", "do[1]: /f does not exist"),
    ({"op": "write", "path": "/f"}, 400, "invalid_request", "do.1.write: specify exactly one of data, text"),
    (
        {"op": "write", "path": "/f", "data": "a"},
        400,
        "invalid_request",
        "do.1.write.data: must be encoded as base64",
    ),
    ({"op": "write", "path": "/f", "upload": "x", "size": 1}, 400, "invalid_request", "do[1]: 'x' is not a valid"),
    ({"op": "write", "path": "/f", "upload": 32 * "x", "size": 1}, 404, "upload_not_found", "do[1]: there is no"),
    (
        {"op": "write", "path": "/f", "text": (limits.INLINE_FILE_BYTES_MAX + 1) * "x"},
        400,
        "invalid_request",
        "do[1]: size",
    ),
    ({"op": "fly", "path": "/f"}, 400, "invalid_request", "do.1: 'op' must be one of 'write'"),
    (
        {"op": "mkdir", "path": "/f", "colour": "red"},
        400,
        "invalid_request",
        "do.1.mkdir.colour: unknown field",
    ),
    ({"op": "copy", "from": "/d", "to": "/d/e"}, 400, "invalid_request", "do[1]: /d/e is inside /d"),
    ({"op": "remove", "path": "/d", "if_match": 2**64}, 400, "invalid_request", "do.1.remove.if_match: "),
    ({"op": "metadata", "path": "/d", "content_type": "x/y"}, 400, "invalid_request", "do[1]: /d is a directory"),
]


async def test_failing_operation_is_identified_and_nothing_is_applied(api: ApiDriver) -> None:
    for wrong, status, code, detail in FAILING_OPERATIONS:
        actual, problem = await api("POST", "transactions", {"do": [{"op": "mkdir", "path": "/d"}, wrong]})
        assert (actual, problem["code"], problem["outcome"]) == (status, code, "not_applied"), wrong
        assert detail in problem["detail"]
        assert (await api("GET", "dirs/"))[1]["entries"] == [], wrong


async def test_transaction_checks_its_conditions_and_size_limits(api: ApiDriver) -> None:
    for wrong, status, detail in (
        ({"if": [{"path": "/"}, {"path": "/f"}]}, 412, "if[1]: /f does not exist"),
        (
            {"if": [{"path": "/f", "exists": False, "revision": 1}]},
            400,
            "if.0: revision, type and unchanged_since cannot",
        ),
        ({"do": [{"op": "mkdir", "path": "/d"}] * 1001}, 400, "do: must have at most 1000 items"),
    ):
        response = await api("POST", "transactions", wrong)
        assert (response[0], detail in response[1]["detail"]) == (status, True), response
    long = bytes(limits.TRANSACTION_BODY_BYTES_MAX + 1)
    together = f"uploads?path=/x&upload={32 * 'u'}&sizes={len(long)}"
    for method, target in (("POST", "transactions"), ("PUT", together)):
        assert (await api(method, target, long))[0] == 413, target
    assert (await api("POST", "transactions", {})) == (200, {"revision": 0, "results": []})
