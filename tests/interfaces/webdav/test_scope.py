"""Calls every method with a directory-scoped token and with a revoked one, and tests empty path components."""

from collections.abc import Iterator

from raftfs.interfaces.webdav.reading import METHODS
from tests.interfaces.webdav.conftest import LOCK, DavClient, DavCluster, DavResponse

SECRET = "planted"
PATCH = '<propertyupdate xmlns="DAV:"><set><prop><a xmlns="urn:a">1</a></prop></set></propertyupdate>'
BODIES = {"LOCK": LOCK.format(scope="shared"), "PROPPATCH": PATCH, "PUT": "new"}


def call_every_method(drive: DavClient, path: str, destination: str) -> Iterator[tuple[str, DavResponse]]:
    for method in METHODS:
        depth = {"Depth": "1"} if method == "PROPFIND" else {}
        token = "<opaquelocktoken:00000000-0000-0000-0000-000000000000>"
        yield method, drive(method, path, BODIES.get(method), Destination=destination, Lock_Token=token, **depth)


def test_responses_name_nothing_outside_the_scope(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    for name in (SECRET, f"other/{SECRET}", "other/k", "mine/k"):
        cluster.fs.write(f"{folder}/{name}", b"" if name == "mine/k" else SECRET.encode(), parents=True)
    shared = LOCK.format(scope="shared").replace(">me<", f">{SECRET}<")
    for path in (f"{folder}/other/{SECRET}", folder):
        drive.lock(path, shared)
    scoped = DavClient(drive.url, cluster.fs.admin.tokens.create(f"scoped{folder[7:]}", [f"writer:{folder}/mine"]))
    assert scoped("PROPFIND", f"{folder}/mine", Depth="1").status == 207
    for path in ("/", folder, f"{folder}/other", f"{folder}/other/k", f"{folder}/mine", f"{folder}/mine/k"):
        for destination in (f"{folder}/mine/copy", f"{folder}/other"):
            for method, response in call_every_method(scoped, path, destination):
                assert SECRET not in f"{response.headers}{response.body!r}", (method, path)


def test_a_revoked_token_is_rejected_by_every_method(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    name = f"revoked{folder[7:]}"
    revoked = DavClient(drive.url, cluster.fs.admin.tokens.create(name, ["writer:/"]))
    assert revoked("PUT", f"{folder}/k", "kept").status == 201
    cluster.fs.admin.tokens.revoke(name)
    statuses = {
        method: response.status for method, response in call_every_method(revoked, f"{folder}/k", f"{folder}/copy")
    }
    del statuses["OPTIONS"]  # needs no token
    assert statuses == dict.fromkeys(statuses, 401)


def test_an_empty_component_does_not_name_the_parent(cluster: DavCluster, drive: DavClient, folder: str) -> None:
    cluster.fs.write(f"{folder}/users/1", b"kept", parents=True)
    cluster.fs.write(f"{folder}/k", b"other")
    for path in (f"{folder}/users//", f"{folder}/users/%2F", f"{folder}/users/./", f"{folder}//users"):
        assert drive("DELETE", path).status == 400
        assert drive("MOVE", f"{folder}/k", Destination=path).status == 400
    assert cluster.fs.read(f"{folder}/users/1") == b"kept"
