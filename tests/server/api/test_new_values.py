"""New values that can never work are rejected. Those that a cluster has stored remain usable, and are copied."""

from contextlib import closing
from pathlib import Path

import pytest

from raftfs import CorsRule, LifecycleRule, NotificationRule, errors
from raftfs.client.http.request import IS_EXACT_COPY
from raftfs.copying import backup
from raftfs.copying.portable.configuration_reader import read_configuration
from raftfs.copying.portable.configuration_writer import write_configuration
from raftfs.copying.portable.omissions import Omissions
from tests.copying.portable.conftest import Clusters, clusters
from tests.server.api.calls import ApiDriver

__all__ = ["clusters"]


def cors(*origins: str) -> list[CorsRule]:
    return [CorsRule(origins=list(origins), methods=["GET"])]


def rules(*prefixes: str) -> list[LifecycleRule]:
    return [LifecycleRule(id=prefix, prefix=prefix, expire_s=86_400) for prefix in prefixes]


async def test_new_mistakes_are_rejected_on_every_route(clusters: Clusters) -> None:
    fs = await clusters.start("a")
    await fs.write("/site/app/file", b"", parents=True)
    with pytest.raises(errors.InvalidRequest, match="never matches"):
        await fs.buckets.create("new", cors=cors("example.org"))
    with pytest.raises(errors.InvalidRequest, match="never matches"):
        await fs.buckets.set("site", cors=cors("*", "https://example.org/"))
    with pytest.raises(errors.InvalidRequest, match="never matches"):
        async with fs.transaction() as tx:
            tx.configure_bucket("site", cors=cors("example.org"))
    with pytest.raises(errors.InvalidRequest, match="default port"):
        await fs.admin.cluster.set_cors(["https://example.org:443"])
    with pytest.raises(errors.InvalidRequest, match="not the name of a header"):
        await fs.buckets.set("site", cors=[CorsRule(origins=["*"], methods=["GET"], headers=["Range, If-Match"])])
    hook = NotificationRule(id="1", arn="arn:raftfs:sqs::hook:webhook", events=["s3:ObjectCreated:*"], prefix="/app/")
    with pytest.raises(errors.InvalidRequest, match="never matches"):
        await fs.buckets.set("site", notifications=[hook])

    for prefix in ("/app/", "./app", "app//", "app/*", "*.log", " app", "app /", "app\\", "app/file/*"):
        for method in (fs.admin.lifecycle.set, fs.admin.lifecycle.preview):
            with pytest.raises(errors.InvalidRequest, match="the prefix"):
                await method("/site", rules(prefix))
    for path in ("/site ", "/ site", "/site/*", "/site /app", "/site\u200b", "/site/app/file/*"):
        with pytest.raises(errors.InvalidRequest, match="create it first"):
            await fs.admin.tokens.create("t", [f"reader:{path}"])
    with pytest.raises(errors.InvalidRequest, match="create it first"):
        await fs.admin.bindings.create("staff", "idp", "groups", "staff", ["reader:/site "])
    for name in (" ", "monday ", "\u00a0monday", "a\nb"):
        with pytest.raises(errors.InvalidRequest, match="cannot be named"):
            await fs.snapshots.create(name)


async def test_unusual_names_that_exist_can_be_used(clusters: Clusters) -> None:
    fs = await clusters.start("a")
    await fs.write("/team /app/*.log", b"data", parents=True)
    reader = await clusters.connect(fs, await fs.admin.tokens.create("t", ["reader:/team ", "reader:/team /later"]))
    assert await reader.read("/team /app/*.log") == b"data"
    await fs.admin.lifecycle.set("/team ", rules("app/*"))
    await fs.admin.lifecycle.set("/", rules("team /later"))

    for path in ("/team ", "/missing "):  # the response does not reveal which of them exists
        outsider = await clusters.connect(fs, await fs.admin.tokens.create(path.strip("/ "), ["admin:/other"]))
        with pytest.raises(errors.Forbidden):
            await outsider.admin.tokens.create("spy", [f"reader:{path}"])


async def test_stored_mistakes_are_written_back_copied_and_restored(clusters: Clusters, tmp_path: Path) -> None:
    fs = await clusters.start("a")
    await fs.mkdir("/site")
    with IS_EXACT_COPY.set(True):  # stores them as earlier releases did
        await fs.buckets.set("site", cors=cors("example.org"))
        await fs.admin.cluster.set_cors(["https://example.org:443"])
        await fs.admin.lifecycle.set("/site", rules("/app/", "app/*"))
        token = await fs.admin.tokens.create("old", ["admin:/team "])
        await fs.admin.bindings.create("staff", "idp", "groups", "staff", ["reader:/staff "])

    await fs.buckets.set("site", cors=cors("example.org", "https://example.org"))
    await fs.admin.cluster.set_cors(["https://example.org:443", "https://example.org"])
    await fs.admin.lifecycle.set("/site", rules("/app/", "app/*", "app/"))
    await fs.admin.lifecycle.preview("/site", rules("/app/"))
    await (await clusters.connect(fs, token)).admin.tokens.create("child", ["reader:/team "])
    await fs.admin.tokens.create("old", ["admin:/team ", "reader:/site"], replace=True)
    await fs.admin.bindings.create("staff", "idp", "groups", "staff", ["reader:/staff ", "reader:/site"])
    with pytest.raises(errors.InvalidRequest, match=r"'example\.com' never matches"):
        await fs.buckets.set("site", cors=cors("example.org", "example.com"))

    standby = await clusters.start("b")
    omissions = Omissions()
    configuration = await read_configuration(fs, omissions)
    await write_configuration(standby, configuration, omissions, replace=True)
    assert not omissions
    assert (await standby.buckets.show("site")).cors == cors("example.org", "https://example.org")

    await backup.create(fs, tmp_path / "backup", secrets=False)
    restored = await clusters.start("c")
    with closing(backup.open_source(tmp_path / "backup")) as source:
        await backup.restore_paths(restored, source, ["/site"])
    assert (await restored.buckets.show("site")).cors == cors("example.org", "https://example.org")
    assert [rule.prefix for rule in (await restored.admin.lifecycle.show("/site")).rules] == ["/app/", "app/*", "app/"]


async def test_snapshot_with_an_existing_name_keeps_its_expiry(api: ApiDriver) -> None:
    status, created = await api("POST", "snapshots", {"name": "s", "expires_s": 7200}, Idempotency_Key="first")
    assert status == 201
    assert await api("POST", "snapshots", {"name": "s", "expires_s": 7200}, Idempotency_Key="first") == (201, created)
    revision = created["revision"]
    for again in (
        {},
        {"expires_s": 9000},
        {"expires_s": 9000, "locked": True},
        {"expires_s": 60, "revision": revision},
    ):
        assert (await api("POST", "snapshots", {"name": "s", **again}))[0] == 409
    assert (await api("GET", "snapshots"))[1]["snapshots"] == [created]

    status, extended = await api("POST", "snapshots", {"name": "s", "revision": revision})
    assert (status, extended["expires_ms"]) == (200, None)
    assert (await api("POST", "snapshots", {"name": "s", "revision": revision, "expires_s": 9000}))[0] == 409
