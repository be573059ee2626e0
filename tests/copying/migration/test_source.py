"""The requests of an import to a store that fails, or that lists differently from MinIO."""

import pytest
from aiohttp import web

from raftfs import errors
from raftfs.copying.migration import S3Source
from raftfs.copying.migration.listing import list_buckets, list_keys
from raftfs.copying.migration.source import SourceError
from raftfs.testing.ports import free_ports
from tests.support.scripted_server import ScriptedServer, Step, content, drop, never_respond

DATA = bytes(range(256)) * 100


def respond(body: str, status: int = 200) -> Step:
    async def step(request: web.BaseRequest) -> web.StreamResponse:
        return web.Response(status=status, text=body)

    return step


def source_at(url: str, **options: float) -> S3Source:
    return S3Source(url, access_key="key", secret="secret", **options)


def entry(kind: str, version_id: str, second: int, *, is_latest: bool = False) -> str:
    return (
        f"<{kind}><Key>k</Key><VersionId>{version_id}</VersionId><IsLatest>{str(is_latest).lower()}</IsLatest>"
        f"<LastModified>2024-01-01T00:00:{second:02}.000Z</LastModified><Size>1</Size></{kind}>"
    )


def page(*entries: str, next_id: str | None = None) -> Step:
    end = "<IsTruncated>false</IsTruncated>"
    if next_id is not None:
        end = "<IsTruncated>true</IsTruncated><NextKeyMarker>k</NextKeyMarker>"
        end += f"<NextVersionIdMarker>{next_id}</NextVersionIdMarker>"
    return respond(f"<ListVersionsResult>{''.join(entries)}{end}</ListVersionsResult>")


async def listed_ids(*steps: Step) -> list[list[str | None]]:
    async with ScriptedServer(list(steps)) as server, source_at(server.url) as source:
        return [[one.id for one in key] async for key in list_keys(source, "bucket", is_versioned=True)]


async def test_transient_failures_are_retried() -> None:
    steps = [respond("<Error><Code>SlowDown</Code></Error>", 503), drop, never_respond, respond("done")]
    async with ScriptedServer(steps) as server, source_at(server.url, timeout_s=0.5) as source:
        assert (await source.request("GET", "/bucket/key", {})).body == b"done"


@pytest.mark.parametrize(
    ("status", "code"), [(400, "RequestTimeout"), (409, "OperationAborted"), (200, "InternalError")]
)
async def test_errors_are_retried_and_logged(status: int, code: str, caplog: pytest.LogCaptureFixture) -> None:
    failure = respond(f" \n<?xml version='1.0'?><Error><Code>{code}</Code></Error>", status)
    async with ScriptedServer([failure, respond("done")]) as server, source_at(server.url) as source:
        assert (await source.request("GET", "/bucket", {"versioning": ""})).body == b"done"
        server.play(failure, content(DATA, etag='"e"'))
        assert b"".join([piece async for piece in source.stream("/bucket/key", {}, "e", len(DATA))]) == DATA
    assert [code in message for message in caplog.messages if "retrying" in message] == [True, True]


async def test_object_may_contain_an_error_document() -> None:
    document = b"<Error><Code>InternalError</Code></Error>"
    async with ScriptedServer([content(document, etag='"e"')]) as server, source_at(server.url) as source:
        assert (await source.request("GET", "/bucket/key", {"versionId": "1"})).body == document


async def test_requests_use_the_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    (closed_port,) = free_ports(1)
    async with ScriptedServer([respond("done"), respond("", 407)]) as proxy:
        for name in ("http_proxy", "https_proxy"):
            monkeypatch.setenv(name, proxy.url.replace("//", "//ann:hush@"))
        monkeypatch.setenv("no_proxy", "")
        async with source_at(f"http://127.0.0.1:{closed_port}") as source:
            assert (await source.request("GET", "/bucket/key", {})).body == b"done"
        async with source_at(f"https://127.0.0.1:{closed_port}") as source:
            with pytest.raises(errors.Unavailable, match="the proxy responds with status 407") as caught:
                await list_buckets(source)
    assert "hush" not in str(caught.value)


async def test_interrupted_download_continues_at_its_offset() -> None:
    steps = [content(DATA, etag='"e"', cut=1000), content(DATA, etag='"e"')]
    async with ScriptedServer(steps) as server, source_at(server.url) as source:
        assert b"".join([piece async for piece in source.stream("/bucket/key", {}, "e", len(DATA))]) == DATA


async def test_download_never_mixes_two_objects() -> None:
    steps = [content(DATA, etag='"e"', cut=1000), content(DATA[::-1], etag='"other"')]
    async with ScriptedServer(steps) as server, source_at(server.url) as source:
        with pytest.raises(SourceError, match="PreconditionFailed"):
            _ = [piece async for piece in source.stream("/bucket/key", {}, "e", len(DATA))]


async def test_wrong_address_is_an_error() -> None:
    (port,) = free_ports(1)
    async with source_at(f"http://127.0.0.1:{port}") as source:
        with pytest.raises(errors.Unavailable, match="cannot read from the source"):
            await list_buckets(source)
    async with ScriptedServer([respond("<html>console</html>")]) as server, source_at(server.url) as source:
        with pytest.raises(SourceError, match="not valid in S3"):
            await list_buckets(source)


@pytest.mark.parametrize("url", ["127.0.0.1:9000", "s3://bucket", "http://127.0.0.1/b", "http://a:hush@127.0.0.1"])
def test_source_must_be_an_endpoint(url: str) -> None:
    with pytest.raises(errors.ConfigError, match="must be a URL such as") as caught:
        source_at(url)
    assert "hush" not in str(caught.value)


async def test_versions_keep_the_listed_order_across_pages() -> None:
    first = page(entry("Version", "c", 1, is_latest=True), entry("DeleteMarker", "b", 5), next_id="b")
    assert await listed_ids(first, page(entry("Version", "a", 5))) == [["a", "b", "c"]]


async def test_markers_that_are_listed_apart_are_merged_by_time() -> None:
    versions = [entry("Version", "c", 3), entry("Version", "a", 1)]
    markers = [entry("DeleteMarker", "d", 4, is_latest=True), entry("DeleteMarker", "b", 2)]
    assert await listed_ids(page(*versions, *markers)) == [["a", "b", "c", "d"]]


async def test_listing_that_does_not_advance_is_an_error() -> None:
    with pytest.raises(SourceError, match="does not advance"):
        await listed_ids(page(entry("Version", "a", 1), next_id="a"))
