"""Every interface records its caller as the author, and only callers who may read a path learn its authors."""

import json
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import urllib3

from raftfs import Client, errors, limits
from raftfs.common.protocol.headers import AUTHOR, WANTS_AUTHORS
from raftfs.models import Author
from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.system.security.interface_callers import INTERFACES, S3, Api, Cli, Interface, Key, Mount, Servers, Webdav
from tests.system.security.interface_callers import enter as enter
from tests.system.security.interface_callers import servers as servers
from tests.system.security.token_requests import ROOT

WRITER, ADMINISTRATOR = Author(type="token", name="writer"), Author(type="token", name="administrator")
PERSON = Author(type="person", name='Ü "%41"', provider="sso", subject="a:1")


@pytest.fixture
def fs(servers: Servers) -> Iterator[Client]:
    with Client(servers.frontend, token=servers.keys["writer"].token) as client:
        yield client


def write_as(servers: Servers, path: str, author: Author, token: str = ROOT) -> None:
    with Client(servers.node, token=token) as client, client.transaction() as changes:
        changes.write(path, b"x", parents=True)
        changes.authors[0] = author


@pytest.mark.parametrize("way", INTERFACES)
def test_every_interface_records_its_caller(way: str, enter: Callable[[str, str], Interface], fs: Client) -> None:
    enter(way, "writer").write(path := f"/d/{way}")
    enter(way, "administrator").remove(path)
    found = fs.history.list(path)
    assert [(one.author, one.ended_by) for one in found.versions] == [(WRITER, ADMINISTRATOR)]
    assert [one.author for one in found.removals] == [ADMINISTRATOR]


def test_concurrent_callers_of_one_gateway_are_never_confused(servers: Servers, fs: Client) -> None:
    def change_everything(key: Key) -> None:
        s3, dav, api = S3(servers.s3, key)._client, Webdav(servers.webdav, key), Api(servers.frontend, key)
        bucket, top = {"Bucket": "mixed"}, f"/mixed/{key.name}"
        for number in range(2):
            name = f"{key.name}/{number}"
            s3.put_object(**bucket, Key=f"{name}/put", Body=b"x")
            s3.copy_object(**bucket, Key=f"{name}/copy", CopySource=f"mixed/{name}/put")
            s3.put_object_tagging(**bucket, Key=f"{name}/copy", Tagging={"TagSet": [{"Key": "k", "Value": "v"}]})
            upload = {**bucket, "Key": f"{name}/parts"}
            upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
            part = {"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"x")["ETag"]}
            s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})
            s3.delete_objects(**bucket, Delete={"Objects": [{"Key": f"{name}/{one}"} for one in ("put", "copy")]})
            s3.delete_object(**bucket, Key=f"{name}/parts")
            dav.send("MKCOL", f"{top}-{number}")
            dav.write(f"{top}-{number}/put")
            dav.send("COPY", f"{top}-{number}/put", Destination=f"{top}-{number}/copy")
            dav.send("MOVE", f"{top}-{number}/copy", Destination=f"{top}-{number}/put")
            api.write(f"{top}-{number}/api")
            dav.remove(f"{top}-{number}")

    since = fs.mkdir("/mixed").revision
    with ThreadPoolExecutor() as pool:
        list(pool.map(change_everything, (servers.keys["writer"], servers.keys["administrator"])))
    last, authors = fs.revision(), set[str]()
    for event in fs.watch("/", since=since):
        for change in event.changes:
            assert change.author is not None
            assert change.author.name in change.path
            authors.add(change.author.name)
        if event.revision >= last:
            break
    assert authors == {"writer", "administrator"}


@pytest.mark.cluster
def test_mount_records_its_token(servers: Servers, fs: Client, tmp_path: Path) -> None:
    skip_unless_mountable()
    mount = Mount(servers.node, servers.keys["writer"], tmp_path)
    try:
        mount.write("/d/mounted")
    finally:
        mount.unmount()
    assert fs.stat("/d/mounted", author=True).author == WRITER


def test_every_kind_of_write_has_an_author(servers: Servers, fs: Client) -> None:
    since = fs.mkdir("/kinds").revision
    for size in (1, limits.INLINE_FILE_BYTES_MAX + 1, limits.CHUNK_BYTES + 1):
        fs.write("/kinds/f", bytes(size))
    fs.append("/kinds/f", b"x")
    fs.set_metadata("/kinds/f", {"k": "v"})
    fs.copy("/kinds/f", "/kinds/g")
    with Client(servers.node, token=ROOT) as root:
        root.rename("/kinds/g", "/kinds/h")
    fs.remove("/kinds", recursive=True)
    fs.trash.restore("/kinds")
    events, seen = fs.watch("/kinds", since=since), list[str]()
    while len(seen) < 9:
        seen += [str(change.author) for change in next(events).changes]
    assert seen == [*["writer"] * 6, "root token", "writer", "writer"]
    moved = fs.history.list("/kinds/h").versions[-1]
    assert (moved.author, str(moved.moved_by), moved.ended_by) == (WRITER, "root token", WRITER)
    assert fs.stat("/kinds", author=True).author == WRITER


def test_a_presigned_url_writes_as_its_signer_and_reveals_no_author(servers: Servers, fs: Client) -> None:
    sign, where = S3(servers.s3, servers.keys["writer"])._client.generate_presigned_url, {"Bucket": "d", "Key": "p"}
    assert urllib3.request("PUT", sign("put_object", where), body=b"x").status == 200
    assert fs.stat("/d/p", author=True).author == WRITER
    response = urllib3.request("HEAD", sign("head_object", where), headers={WANTS_AUTHORS: "true"})
    assert (response.status, "writer" in str(response.headers)) == (200, False)


def test_only_an_administrator_can_give_an_author(servers: Servers, fs: Client) -> None:
    write_as(servers, "/d/given", PERSON)
    assert fs.stat("/d/given", author=True).author == PERSON
    with pytest.raises(errors.Forbidden):
        write_as(servers, "/d/given", ADMINISTRATOR, servers.keys["writer"].token)


def test_authors_are_hidden_from_visitors_and_above_readable_paths(servers: Servers) -> None:
    def revealed(url: str, key: Key | None = None, method: str = "GET") -> int:
        headers = {WANTS_AUTHORS: "true"} | ({"Authorization": f"Bearer {key.token}"} if key else {})
        response = urllib3.request(method, url, headers=headers)
        assert response.status == 200, url
        return response.data.count(b'"author"') + (AUTHOR in response.headers)

    api, reader, neighbor = f"{servers.frontend}/v1", servers.keys["reader"], servers.keys["reader of a part"]
    assert [revealed(f"{api}/dirs/a", key, "HEAD") for key in (reader, neighbor)] == [1, 0]
    assert [revealed(f"{api}/dirs/{path}", neighbor) for path in ("", "a")] == [0, 1]
    write_as(servers, "/shared/f", PERSON)
    with Client(servers.node, token=ROOT) as root:
        link = root.shares.create("/shared")
        root.shares.create("/shared", public=True)
    for method, target in (("HEAD", "files/shared/f"), ("HEAD", "dirs/shared"), ("GET", "dirs/shared")):
        assert [revealed(f"{api}/{target}", key, method) for key in (reader, neighbor, None)] == [1, 0, 0]
    assert revealed(link) == revealed(f"{link.rstrip('/')}/f", method="HEAD") == 0
    assert b"a:1" not in urllib3.request("GET", link).data


def test_commands_show_authors(
    servers: Servers, fs: Client, capfd: pytest.CaptureFixture[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    raftfs = Cli(servers.frontend, servers.keys["reader"], capfd)._run
    watch = ("watch", "/shown", "--since", str(fs.revision()), "--count", "2")
    write_as(servers, "/shown/f", PERSON)
    assert ["author", *str(PERSON).split()] in map(str.split, raftfs("stat", "/shown/f").splitlines())
    fs.remove("/shown/f")
    heading, version = raftfs("history", "list", "/shown/f").splitlines()
    assert (version.index('Ü "%41" (sso:a:1)'), version.endswith("deleted by writer")) == (
        heading.index("AUTHOR"),
        True,
    )
    assert [line.split()[-2] for line in raftfs("trash", "list", "/shown").splitlines()] == ["BY", "writer"]
    assert [line.split("  ")[-1] for line in raftfs(*watch).splitlines()] == [f"by {PERSON}", "by writer"]
    assert json.loads(raftfs(*watch, "--json").splitlines()[0])["changes"][0]["author"] == PERSON.model_dump()
    assert raftfs(*watch, "--exec", 'echo "$RAFTFS_AUTHOR"').splitlines() == ["person:sso:a:1", "writer"]
