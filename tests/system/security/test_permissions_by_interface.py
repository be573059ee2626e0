"""Every interface enforces the same permission rule, checked for each operation and each kind of token."""

import itertools
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest
import urllib3

from raftfs import Client, limits
from raftfs.common import paths
from raftfs_cli.main import run
from tests.interfaces.mount.conftest import skip_unless_mountable
from tests.system.security.interface_callers import (
    FILES,
    GRANTS,
    INTERFACES,
    Api,
    Http,
    Interface,
    Key,
    Mount,
    Rejected,
    Servers,
    enter,
    servers,
)
from tests.system.security.token_requests import ROOT

__all__ = ["enter", "servers"]  # fixtures

ROLES = ("reader", "writer", "admin")
INVALID_TOKENS = ("expired", "revoked")
_numbers = itertools.count(1)


def is_allowed(kind: str, role: str, path: str) -> bool:
    """The reference rule that all interfaces must follow."""
    grants = [] if kind in INVALID_TOKENS else [grant.split(":") for grant in GRANTS[kind]]
    return any(ROLES.index(has) >= ROLES.index(role) and paths.is_inside(path, top) for has, top in grants)


def visible_names(kind: str, path: str) -> set[str] | None:
    """Return the names that are readable or lead to something readable, or None if the listing must be rejected."""
    prefix = "/" if path == "/" else f"{path}/"
    found = {file.removeprefix(prefix).partition("/")[0]: file for file in FILES if file.startswith(prefix)}
    tops = [] if kind in INVALID_TOKENS else [grant.split(":")[1] for grant in GRANTS[kind]]
    seen = {name for name in found for top in tops if _overlaps(prefix + name, top)}
    return seen or None


def _overlaps(one: str, other: str) -> bool:
    return paths.is_inside(one, other) or paths.is_inside(other, one)


@pytest.mark.parametrize("way", INTERFACES)
def test_every_interface_enforces_the_permission_rule(way: str, enter: Callable[[str, str], Interface]) -> None:
    _assert_follows_rule({right: enter(way, right) for right in GRANTS})


@pytest.mark.parametrize("way", ["frontend", "s3", "webdav", "command"])
@pytest.mark.parametrize("actions", ["get", "put", "get,list,put", "get,list,put,delete"])
def test_every_interface_enforces_actions(
    way: str, actions: str, servers: Servers, enter: Callable[[str, str], Interface]
) -> None:
    name = f"actions-{next(_numbers)}"
    with Client(servers.node, token=ROOT) as fs:
        servers.keys[name] = Key(name, fs.admin.tokens.create(name, [f"{actions}:/a"], s3=True))
        assert _allowed_actions(enter(way, name), fs) == actions


def test_gateway_that_does_not_know_actions_gets_no_secret_of_a_restricted_key(servers: Servers) -> None:
    with Client(servers.frontend, token=ROOT) as fs:
        secret = fs.admin.tokens.create("restricted", ["get:/a"], s3=True)
        assert fs.admin.tokens.s3_secret("restricted") == secret
    for name, status in (("restricted", 404), ("reader", 200)):
        url = f"{servers.frontend}/v1/tokens/{name}/s3"
        assert urllib3.request("GET", url, headers={"Authorization": f"Bearer {ROOT}"}).status == status


def _allowed_actions(caller: Interface, fs: Client) -> str:
    old, new = f"/a/b/old-{next(_numbers)}", f"/a/b/new-{next(_numbers)}"
    fs.write(old, b"old")
    results = {
        "get": _result_or_none(caller.read, old) == b"old",
        "list": _result_or_none(caller.names, "/a/b") is not None,
        "put": _succeeds(caller.write, new),
        "delete": _succeeds(caller.remove, old),
    }
    for path, exists in ((new, results["put"]), (old, not results["delete"])):
        assert fs.exists(path) == exists
        if exists:
            fs.remove(path)
    return ",".join(action for action, is_allowed in results.items() if is_allowed)


@pytest.mark.cluster
@pytest.mark.deep
def test_mount_enforces_actions(servers: Servers, tmp_path: Path) -> None:
    skip_unless_mountable()
    with Client(servers.node, token=ROOT) as fs:
        mount = Mount(
            servers.node, Key("keeper", fs.admin.tokens.create("keeper", ["get,list,put:/a"], s3=True)), tmp_path
        )
        try:
            assert _allowed_actions(mount, fs) == "get,list,put"
        finally:
            mount.unmount()


def test_upload_only_token_replaces_a_large_file_with_the_command(servers: Servers, tmp_path: Path) -> None:
    local = tmp_path / "large"
    local.write_bytes(bytes(limits.CLIENT_COMPARED_BYTES_MIN))  # from this size, an upload first reads the old file
    with Client(servers.node, token=ROOT) as fs:
        token = fs.admin.tokens.create("uploader", ["put:/a"])
        fs.write("/a/b/large", b"old")
        assert run(["--endpoint", servers.node, "--token", token, "put", str(local), "/a/b/large"]) == 0
        assert fs.stat("/a/b/large").size == limits.CLIENT_COMPARED_BYTES_MIN
        fs.remove("/a/b/large")


@pytest.mark.cluster
def test_mount_enforces_the_permission_rule(servers: Servers, tmp_path: Path) -> None:
    """Checks fewer kinds of token, because each needs its own mount."""
    skip_unless_mountable()
    mounts = {
        right: Mount(servers.node, servers.keys[right], tmp_path) for right in ("writer of a part", "reader", "revoked")
    }
    try:
        _assert_follows_rule(mounts)
    finally:
        for mount in mounts.values():
            mount.unmount()


def _assert_follows_rule(callers: Mapping[str, Interface]) -> None:
    """Compare what each caller can do with what the rule allows."""
    wrong = []
    for kind, caller in callers.items():
        for path in ("/", "/a", "/a/b", "/a/c"):
            found = _result_or_none(caller.names, path)
            if found != visible_names(kind, path):
                wrong.append(f"{kind}: in {path} it sees {found}, not {visible_names(kind, path)}")
        for path in FILES:
            new = f"{paths.split(path)[0]}/new-{next(_numbers)}"
            expected = [is_allowed(kind, "reader", path), *[is_allowed(kind, "writer", path)] * 2]
            did = [_result_or_none(caller.read, path) == path.encode(), _succeeds(caller.write, new)]
            did.append(_succeeds(caller.remove, new if did[1] else path))
            if did != expected:
                wrong.append(f"{kind}: it could read, write and remove {path}: {did}, not {expected}")
    assert not wrong, "\n".join(wrong)


def _result_or_none(call: Callable[[str], Any], path: str) -> Any:
    """Return None if the call is rejected."""
    try:
        return call(path)
    except Rejected:
        return None


def _succeeds(call: Callable[[str], None], path: str) -> bool:
    try:
        call(path)
    except Rejected:
        return False
    return True


@pytest.fixture
def unlisted(servers: Servers) -> Iterator[None]:
    """Make /a public without listing."""
    with Client(servers.node, token=ROOT) as fs:
        fs.shares.create("/a", public=True, listing=False)
        yield
        fs.shares.delete("/a")


@pytest.mark.usefixtures("unlisted")
@pytest.mark.parametrize("way", INTERFACES)
def test_a_share_without_listing_reveals_no_names(way: str, enter: Callable[[str, str], Interface]) -> None:
    stranger, neighbor = enter(way, "none"), enter(way, "reader of a part")
    assert stranger.read("/a/c/f") == neighbor.read("/a/c/f") == b"/a/c/f"
    assert [_result_or_none(stranger.names, path) for path in ("/", "/a")] == [None, None]
    assert (neighbor.names("/a"), neighbor.names("/a/b")) == ({"b"}, {"f"})


@pytest.mark.usefixtures("unlisted")
def test_anonymous_clients_get_only_single_files_from_a_share_without_listing(servers: Servers) -> None:
    def respond(url: str, method: str, target: str) -> tuple[int, bytes]:
        response = urllib3.request(method, url + target, retries=False)
        return response.status, response.data

    routes = ("dirs/{}", "dirs/{}?recursive", "dirs/{}?glob=*", "dirs/{}?order=keys&prefix=f", "archive/{}")
    routes += ("archive/{}?names=f", "history/{}", "quotas/{}", "watch?path=/{}", "export?path=/{}", "thumbnails/{}")
    for url in (servers.node, servers.frontend):
        assert respond(url, "GET", "/v1/files/a/c/f") == (200, b"/a/c/f")
        for route, path in itertools.product(routes, ("a", "a/c", "a/missing")):
            assert respond(url, "GET", f"/v1/{route.format(path)}")[0] == 401
        for method, query in itertools.product(("GET", "HEAD"), ("", "?revision=1")):
            directory, missing = (respond(url, method, f"/v1/files/a/{name}{query}") for name in ("c", "x"))
            assert directory == (404, missing[1].replace(b"/a/x", b"/a/c"))
    assert respond(servers.s3, "GET", "/a/c/f") == (200, b"/a/c/f")
    for target in ("/a", "/a?list-type=2&prefix=c/", "/a?versions", "/a?uploads"):
        assert respond(servers.s3, "GET", target)[0] == 403
    for method in ("GET", "PROPFIND"):
        statuses = [respond(servers.webdav, method, path)[0] for path in ("/a", "/a/c", "/a/missing")]
        assert (statuses[0] in (401, 403), statuses[1:]) == (True, [404, 404])


def test_frontend_and_node_metrics_require_a_valid_token(servers: Servers) -> None:
    for url in (servers.node, servers.frontend):
        with pytest.raises(Rejected):
            Http(url).send("GET", "/metrics")
        for right in GRANTS:
            if right in INVALID_TOKENS:
                with pytest.raises(Rejected):
                    Api(url, servers.keys[right]).send("GET", "/metrics")
            else:
                assert b"raftfs_http" in Api(url, servers.keys[right]).send("GET", "/metrics")
