"""Writes under network and cluster faults: each is applied at most once, and its outcome is reported correctly."""

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import pytest
from aiohttp import web

from raftfs import AsyncClient, errors, limits
from raftfs.client.progress import Progress
from tests.support.ports import free_address
from tests.support.scripted_server import (
    ScriptedServer,
    Step,
    content,
    drop,
    drop_early,
    entry,
    never_respond,
    problem,
    raw,
    read_body,
    upload_offset,
)

BIG = bytes(range(256)) * 8192  # 2 MiB


@pytest.fixture
async def hasty(scripted: ScriptedServer) -> AsyncIterator[AsyncClient]:
    """A client with very short timeouts."""
    async with AsyncClient(scripted.url, deadline_s=0.5, attempt_s=0.2) as client:
        yield client


def unused_url() -> str:
    return f"http://{free_address()}"


@pytest.mark.parametrize(
    "trouble",
    [
        drop,
        drop_early,
        problem(503, "unavailable", "not_applied"),
        problem(503, "overloaded", "not_applied"),
        problem(504, "unknown_outcome", "unknown"),
        problem(504, "deadline_exceeded", "unknown"),
        raw(b"HTTP/1.1 200 OK\r\nContent-Length: 500\r\n\r\n{"),
    ],
)
async def test_write_is_retried_with_the_same_idempotency_key(
    scripted: ScriptedServer, quick: AsyncClient, trouble: object
) -> None:
    for call in (quick.write, quick.append):
        scripted.play(trouble, trouble, entry(201))  # type: ignore[arg-type]
        assert (await call("/f", b"x")).revision == 7
        assert len(scripted.seen) == 3
        assert len({seen.key for seen in scripted.seen}) == 1
        assert scripted.seen[-1].body == b"x"


async def test_each_call_has_its_own_idempotency_key(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(entry(200))
    await quick.write("/f", b"x")
    await quick.write("/f", b"x")
    await quick.mkdir("/d")
    await quick.rename("/f", "/g")
    await quick.set_metadata("/g", {"a": "b"})
    assert len({seen.key for seen in scripted.seen}) == 5


async def test_write_is_retried_when_the_server_is_silent(scripted: ScriptedServer) -> None:
    scripted.play(never_respond, entry(201))
    async with AsyncClient(scripted.url, attempt_s=1) as fs:
        await fs.write("/f", b"x")
    assert len({seen.key for seen in scripted.seen}) == 1


async def test_client_fails_over_to_the_next_endpoint_and_stays_there(scripted: ScriptedServer) -> None:
    scripted.play(entry(201))
    async with AsyncClient([unused_url(), scripted.url]) as fs:
        await fs.write("/f", b"x")
        await fs.write("/f", b"x")
    assert len(scripted.seen) == 2


async def test_large_upload_resumes_from_the_durable_offset(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path
) -> None:
    async def drop_midway(request: web.BaseRequest) -> web.StreamResponse:
        await request.content.readexactly(100_000)
        return await drop_early(request)

    (tmp_path / "big").write_bytes(BIG)
    with (tmp_path / "big").open("rb") as file:
        file.seek(1000)
        for source, expected in ((BIG, BIG), (file, BIG[1000:])):
            scripted.play(drop_midway, upload_offset(None), drop_midway, drop, upload_offset(70_000), entry(201))
            await quick.write("/f", source)
            assert [seen.method for seen in scripted.seen] == ["PUT", "HEAD", "PUT", "HEAD", "HEAD", "PUT"]
            assert scripted.seen[-1].body == expected[70_000:]
            puts = [seen for seen in scripted.seen if seen.method == "PUT"]
            assert len({seen.key for seen in puts}) == 1
            (name,) = {seen.target.rpartition("/")[2] for seen in scripted.seen if seen.method == "HEAD"}
            assert [seen.target for seen in puts] == [f"/v1/files/f?upload={name}&offset={at}" for at in (0, 0, 70_000)]
    scripted.play(drop_midway, upload_offset(len(BIG)), entry(201))
    await quick.put(tmp_path / "big", "/f")
    assert (scripted.seen[-1].body, scripted.seen[-1].headers["Content-Length"]) == (b"", "0")


async def test_put_resumes_the_unfinished_upload_of_an_earlier_process(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Here the earlier upload merely fails; tests/system kills a real process."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    path = tmp_path / "big"
    path.write_bytes(BIG)
    reports: list[Progress] = []

    async def put(remote: str, *steps: Step) -> str:
        """Upload the file and return the upload name that was used."""
        scripted.play(*steps)
        await quick.put(path, remote, progress=reports.append)
        return scripted.seen[-1].target.partition("upload=")[2].partition("&")[0]

    with pytest.raises(errors.StorageFull):
        await put("/f", problem(507, "storage_full", "not_applied"))
    broken = scripted.seen[-1].target
    with path.open("rb") as file:  # simulate another process that holds the record's lock
        (record,) = (tmp_path / "state" / "raftfs" / "uploads").iterdir()
        with record.open() as lock:
            import fcntl  # the other tests also run on Windows

            fcntl.flock(lock, fcntl.LOCK_EX)
            assert await put("/f", entry(201)) not in broken
        assert file.read() == BIG
    assert await put("/g", entry(201)) not in broken, "another path of the store is another upload"
    assert {report.resumed_bytes for report in reports} == {0}
    assert await put("/f", upload_offset(1_500_000), entry(201)) in broken
    assert scripted.seen[-1].body == BIG[1_500_000:]
    assert {report.resumed_bytes for report in reports[-2:]} == {1_500_000}
    assert await put("/f", entry(201)) not in broken, "it had ended"
    with pytest.raises(errors.StorageFull):
        await put("/f", problem(507, "storage_full", "not_applied"))
    broken = scripted.seen[-1].target
    path.write_bytes(BIG[::-1])
    assert await put("/f", entry(201)) not in broken, "the file has changed"


async def test_a_stream_is_retried(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def short() -> AsyncIterator[bytes]:
        yield b"one "
        yield b"two"

    scripted.play(drop, entry(201))
    await quick.write("/f", short())
    assert [seen.body for seen in scripted.seen] == [b"one two", b"one two"]

    def long() -> Iterator[bytes]:
        for _ in range(8):
            yield BIG[: 256 * 1024]

    scripted.play(drop, entry(201))
    await quick.write("/f", long())
    first, second = (seen for seen in scripted.seen if seen.method == "PUT")
    assert first.body == second.body == BIG[: 256 * 1024] * 8
    assert first.headers["Idempotency-Key"] == second.headers["Idempotency-Key"]


async def test_timeout_aborts_a_call_whose_producer_hangs(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def stuck() -> AsyncIterator[bytes]:
        yield b"start"
        await asyncio.Event().wait()

    scripted.play(entry(201))
    with pytest.raises(errors.DeadlineExceeded) as caught:
        await quick.write("/f", stuck(), timeout=0.3)
    assert caught.value.outcome == "not_applied"


async def test_sent_write_has_an_unknown_outcome_at_the_deadline(scripted: ScriptedServer, hasty: AsyncClient) -> None:
    for number, trouble in enumerate((drop, never_respond, problem(504, "unknown_outcome", "unknown"))):
        scripted.play(trouble)
        with pytest.raises(errors.UnknownOutcome) as caught:
            await hasty.write(f"/f{number}", b"x")
        assert caught.value.outcome == "unknown"
        # An attempt of the previous call may arrive late.
        mine = [seen for seen in scripted.seen if seen.target.startswith(f"/v1/files/f{number}")]
        assert len({seen.key for seen in mine}) == 1


async def test_rejected_retry_does_not_clear_an_unknown_outcome(scripted: ScriptedServer, hasty: AsyncClient) -> None:
    scripted.play(drop, problem(503, "unavailable", "not_applied"))
    with pytest.raises(errors.UnknownOutcome):
        await hasty.write("/f", b"x")


async def test_rejected_write_is_reported_as_not_applied(scripted: ScriptedServer) -> None:
    # Retry-After exceeds the deadline, because a last attempt cut off by the deadline would have an unknown outcome.
    scripted.play(problem(503, "unavailable", "not_applied", retry_after="60"))
    async with AsyncClient(scripted.url, deadline_s=30) as client:
        with pytest.raises(errors.Unavailable) as caught:
            await client.write("/f", b"x")
    assert caught.value.outcome == "not_applied"
    assert caught.value.detail == "detail of unavailable"


async def test_write_that_reached_no_server_is_not_applied() -> None:
    url = unused_url()
    async with AsyncClient(url, deadline_s=3) as fs:
        with pytest.raises(errors.Unavailable, match="cannot reach") as caught:
            await fs.write("/f", b"x")
        assert caught.value.outcome == "not_applied"
        with pytest.raises(ConnectionError) as read:
            await fs.read("/f")
    assert isinstance(read.value, errors.Unavailable)
    assert read.value.outcome is None


@pytest.mark.parametrize("body", ["small", "large", "streamed"])
async def test_transfer_to_an_unreachable_server_times_out(body: str) -> None:
    """A transfer may run while it makes progress, and this one makes none. A regression makes this test hang."""

    async def stream() -> AsyncIterator[bytes]:
        yield b"x"

    data = {"small": b"x", "large": b"x" * 3_000_000, "streamed": stream()}[body]
    async with AsyncClient(unused_url(), deadline_s=0.5) as fs:
        # Unavailable if the deadline passes between attempts, DeadlineExceeded if it passes during one.
        with pytest.raises((errors.Unavailable, errors.DeadlineExceeded, errors.UnknownOutcome)) as caught:
            await fs.write("/a", data)
        # A small body is handed over with its request, so an attempt that is interrupted may have sent it.
        is_interrupted = body == "small" and isinstance(caught.value.__cause__, TimeoutError)
        assert caught.value.outcome == ("unknown" if is_interrupted else "not_applied")


async def test_a_retry_after_past_the_deadline_is_not_waited_for(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(problem(503, "unavailable", "not_applied", retry_after="3600"))
    with pytest.raises(errors.Unavailable) as caught:
        await quick.write("/f", b"x")
    assert caught.value.retry_after_s == 3600
    assert len(scripted.seen) == 1


@pytest.mark.parametrize(
    ("status", "code"), [(412, "precondition_failed"), (409, "conflict"), (507, "storage_full"), (500, "internal")]
)
async def test_definitive_errors_are_not_retried(
    scripted: ScriptedServer, quick: AsyncClient, status: int, code: str
) -> None:
    scripted.play(problem(status, code, "not_applied"), entry(201))
    with pytest.raises(errors.BY_CODE[code]) as caught:
        await quick.write("/f", b"x")
    assert caught.value.outcome == "not_applied"
    assert len(scripted.seen) == 1


async def test_early_rejection_of_a_large_body_is_reported(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def reject_early(request: web.BaseRequest) -> web.StreamResponse:
        response = await send_problem(request)
        await request.content.read()  # linger, as servers do, so that the response is not lost
        return response

    async def send_problem(request: web.BaseRequest) -> web.StreamResponse:
        body = b'{"type":"","title":"","status":412,"detail":"no","code":"precondition_failed","outcome":"not_applied"}'
        response = web.StreamResponse(status=412, headers={"Content-Length": str(len(body))})
        await response.prepare(request)
        await response.write(body)
        await response.write_eof()
        return response

    scripted.play(reject_early)
    with pytest.raises(errors.PreconditionFailed):
        await quick.write("/f", BIG * 4, if_match=3)
    assert [seen.method for seen in scripted.seen] == ["PUT", "DELETE"]


async def test_upload_fails_if_the_local_file_is_modified(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path
) -> None:
    path = tmp_path / "f"
    path.write_bytes(bytes(3 * 1024 * 1024))

    async def modify_and_drop(request: web.BaseRequest) -> web.StreamResponse:
        path.write_bytes(b"other" * 1024 * 1024)
        return await drop_early(request)

    scripted.play(modify_and_drop, upload_offset(None), entry(201))
    with pytest.raises(errors.InvalidRequest, match="modified during the upload"):
        await quick.put(path, "/f")
    assert not any(seen.is_complete for seen in scripted.seen if seen.method == "PUT")
    assert scripted.seen[-1].method == "DELETE", "no later put can resume the upload of a file that has changed"


async def test_outcome_stays_unknown_if_the_file_changes_before_the_retry(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path
) -> None:
    path = tmp_path / "f"
    path.write_bytes(bytes(10_000))

    async def apply_and_drop(request: web.BaseRequest) -> web.StreamResponse:
        await request.read()
        path.write_bytes(bytes(20))
        return await drop(request)

    scripted.play(apply_and_drop, entry(201))
    with pytest.raises(errors.UnknownOutcome) as caught:
        await quick.put(path, "/f")
    assert caught.value.outcome == "unknown"


async def test_producer_errors_propagate_and_abort_the_upload(scripted: ScriptedServer, quick: AsyncClient) -> None:
    async def failing() -> AsyncIterator[bytes]:
        yield b"x" * 70_000
        raise ZeroDivisionError

    def not_bytes() -> Iterator[bytes]:
        yield b"x"
        yield None  # type: ignore[misc]

    scripted.play(entry(201))
    with pytest.raises(ZeroDivisionError):
        await quick.write("/f", failing())
    with pytest.raises(TypeError, match="must be bytes"):
        await quick.write("/f", not_bytes())
    assert not any(seen.is_complete for seen in scripted.seen)


async def test_text_is_rejected_before_anything_is_sent(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path
) -> None:
    (tmp_path / "t").write_text("x")
    with pytest.raises(TypeError, match="not str"):
        await quick.write("/f", "text")  # type: ignore[arg-type]
    with (tmp_path / "t").open() as file, pytest.raises(TypeError, match="TextIOWrapper"):
        await quick.write("/f", file)  # type: ignore[arg-type]
    assert scripted.seen == []


async def test_a_pipe_is_streamed(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(entry(201))
    reader, writer = os.pipe()
    with os.fdopen(reader, "rb") as out, os.fdopen(writer, "wb") as into:
        task = asyncio.create_task(quick.put(out, "/f"))
        for _ in range(3):
            await asyncio.to_thread(into.write, b"piece ")
            await asyncio.to_thread(into.flush)
        into.close()
        await task
    assert scripted.seen[0].body == b"piece piece piece "


async def test_cancelling_an_upload_aborts_the_request(scripted: ScriptedServer, quick: AsyncClient) -> None:
    arrived, cancelled, ended = asyncio.Event(), asyncio.Event(), asyncio.Event()

    async def watch(request: web.BaseRequest) -> web.StreamResponse:
        if request.method == "DELETE":
            return web.Response(status=204)
        await request.content.readexactly(5)
        arrived.set()
        try:
            await cancelled.wait()
            await read_body(request)
        finally:
            ended.set()
        return web.Response()

    async def stuck() -> AsyncIterator[bytes]:
        yield bytes(limits.WRITTEN_PART_BYTES + 1)
        await asyncio.Event().wait()

    scripted.play(watch)
    task = asyncio.create_task(quick.write("/f", stuck()))
    await arrived.wait()
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    cancelled.set()
    await ended.wait()
    assert not scripted.seen[0].is_complete


# Request encoding


async def test_invalid_and_traversing_paths_are_rejected_before_sending(
    scripted: ScriptedServer, quick: AsyncClient
) -> None:
    for path in ("/a/../b", "/./b", "//b", "/a\0b", "/" + "x" * 256, "/\ud800"):
        for call in (quick.read(path), quick.write(path, b""), quick.mkdir(path), quick.rename("/a", path)):
            with pytest.raises(errors.InvalidPath):
                await call
    assert scripted.seen == []


async def test_special_characters_in_names_are_percent_encoded(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(entry(201))
    await quick.write("/a b/%2e%2e/x?y#z;ü/+&=", b"")
    assert scripted.seen[0].target == "/v1/files/a%20b/%252e%252e/x%3Fy%23z%3B%C3%BC/%2B%26%3D"


async def test_glob_without_wildcards_sends_a_single_head_request(scripted: ScriptedServer, quick: AsyncClient) -> None:
    scripted.play(content(b"x", **{"Raftfs-Created-Ms": "1", "Raftfs-Modified-Ms": "2"}))
    assert [entry.path async for entry in quick.glob("/d/f")] == ["/d/f"]
    assert [(seen.method, seen.target) for seen in scripted.seen] == [("HEAD", "/v1/files/d/f")]


async def test_preconditions_and_options_become_headers_and_parameters(
    scripted: ScriptedServer, quick: AsyncClient
) -> None:
    scripted.play(entry(201))
    await quick.write("/f", b"abc", if_match=12, parents=True, ack="all", checksum=True, timeout=4)
    seen = scripted.seen[0]
    assert seen.target == "/v1/files/f?parents=true&ack=all"
    assert seen.headers["If-Match"] == '"r12"'
    assert seen.headers["Repr-Digest"] == "sha-256=:ungWv48Bz+pBQUDeXa4iI7ADYaOWF3qctBD/YfIAFa0=:"
    assert 0 < float(seen.headers["Raftfs-Timeout"]) < 4
    scripted.play(content(b"x"))
    await quick.read("/f", consistency="bounded", max_staleness=2.5)
    assert scripted.seen[0].target == "/v1/files/f?consistency=bounded&max_staleness=2.5"


async def test_invalid_arguments_are_rejected_before_sending(scripted: ScriptedServer, quick: AsyncClient) -> None:
    for call in (
        quick.write("/f", b"", if_absent=True, if_match=1),
        quick.read("/f", max_staleness=1),
        quick.read("/f", consistency="eventual"),  # type: ignore[arg-type]
        quick.write("/f", b"", metadata={"": "x"}),
        quick.write("/f", b"", timeout=0),
        quick.read("/f", timeout=-1),
        quick.write("/f", b"", content_type="a\r\nb"),
        quick.rename("/f", "/g", if_match=-1),
        quick.trash.restore("/f", revision=-1),
        quick.snapshots.create("s", expires_s=-1),
        quick.admin.quotas.set("/d", files_max=-1),
        quick.leases.acquire("/l", holder="x" * 256),
        quick.leases.renew("/l", 0),
        quick.admin.cluster.transfer(5),  # type: ignore[arg-type]
    ):
        with pytest.raises(errors.InvalidRequest):
            await call
    with pytest.raises(errors.RangeNotSatisfiable):
        await quick.read("/f", start=3, stop=2)
    with pytest.raises(ValueError, match="mode must be one of"):
        quick.open("/f", "a+b")  # type: ignore[call-overload]
    assert scripted.seen == []


async def test_progress_does_not_count_resent_bytes_twice(
    scripted: ScriptedServer, quick: AsyncClient, tmp_path: Path
) -> None:
    async def drop_midway(request: web.BaseRequest) -> web.StreamResponse:
        await request.content.readexactly(1_500_000)
        return await drop_early(request)

    (tmp_path / "big").write_bytes(BIG)
    scripted.play(drop_midway, entry(201))
    reports: list[Progress] = []
    await quick.put(tmp_path / "big", "/f", progress=reports.append)
    assert reports[-1] == Progress("/f", len(BIG), len(BIG), 1, 1)
    assert all(0 <= report.done_bytes <= len(BIG) for report in reports)
